"""Runs the daemon's async commands for tests, with or without trio."""

from __future__ import annotations

import types
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Any

from gossipd.daemon.engine import FailedWithResult
from gossipd.errors import CommandError


class InlineTasks:
    """Replaces `Tasks` without an event loop. A task starts at once, and can wait only with `called_back`."""

    def start(self, work: Callable[[], Any]) -> None:
        task = work()

        def resume() -> None:
            with suppress(StopIteration):
                task.send(None).append(resume)

        resume()


@types.coroutine
def called_back(start: Callable[..., object]) -> Any:
    """In one of `InlineTasks`, call `start(done)`, and wait for `done(result, error)` as `Engine.result_of` does."""
    outcomes, waiting = [], []

    def done(result: object = None, error: str = "") -> None:
        outcomes.append((result, error))
        if waiting:
            waiting.pop()()

    start(done)
    if not outcomes:
        yield waiting
    result, error = outcomes[0]
    if error:
        raise FailedWithResult(error, result)
    return result


async def outcome_of(command: Awaitable[object]) -> tuple[Any, str]:
    """Await a command, and return its result and its error, which is "" on success."""
    try:
        return await command, ""
    except CommandError as error:
        return getattr(error, "result", None), error.full
