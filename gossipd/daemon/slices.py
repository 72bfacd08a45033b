"""Divides work on a long member list into slices, between which the event loop runs other tasks."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from itertools import islice
from typing import TypeVar

import trio

MEMBERS_PER_SLICE = 256
"""The number of members that are filtered, copied or encoded at once. That takes a few milliseconds."""

T = TypeVar("T")
R = TypeVar("R")


def slices(members: Iterable[T]) -> Iterator[list[T]]:
    """Yield consecutive parts of `members`, each with at most MEMBERS_PER_SLICE of them."""
    remaining = iter(members)
    while part := list(islice(remaining, MEMBERS_PER_SLICE)):
        yield part


async def map_in_slices(work: Callable[[list[T]], R], members: list[T]) -> list[R]:
    """Return the result of `work` for each slice of `members`. A list that fits one slice causes no checkpoint."""
    results = []
    for part in slices(members):
        if len(members) > MEMBERS_PER_SLICE:
            await trio.lowlevel.checkpoint()
        results.append(work(part))
    return results
