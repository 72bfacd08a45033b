"""Starts the daemon's tasks, so that an unexpected exception in one of them cannot end the daemon.

In a plain nursery, the exception of one task cancels all others. This is the only module that calls `start_soon`;
`tests/project/test_layers.py` enforces that.
"""

from __future__ import annotations

import logging
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import asynccontextmanager
from functools import partial
from typing import ParamSpec

import trio

from gossipd.core.guard import Guard

RESTART_PAUSE_S = 1.0  # A loop that has raised an exception is restarted after this pause.

P = ParamSpec("P")


class Tasks:
    """A nursery whose tasks report unexpected exceptions to `guard` instead of raising them."""

    def __init__(self, nursery: trio.Nursery, guard: Guard) -> None:
        self._nursery = nursery
        self._guard = guard

    @property
    def cancel_scope(self) -> trio.CancelScope:
        return self._nursery.cancel_scope

    def __len__(self) -> int:
        """Return the number of tasks that have not ended."""
        return len(self._nursery.child_tasks)

    def start(self, work: Callable[P, Awaitable[object]], *arguments: P.args, **options: P.kwargs) -> None:
        """Start one piece of work, such as a connection or a run of a script. An exception ends only this task."""
        self._nursery.start_soon(self._run, partial(work, *arguments, **options), name=work)

    def start_loop(self, loop: Callable[P, Awaitable[object]], *arguments: P.args, **options: P.kwargs) -> None:
        """Start a task that serves many inputs. After an exception, it is started again."""
        self._nursery.start_soon(self._repeat, partial(loop, *arguments, **options), name=loop)

    async def _repeat(self, loop: Callable[[], Awaitable[object]]) -> None:
        """Run `loop` until it returns normally, with a pause after each exception."""
        while not await self._run(loop):
            await trio.sleep(RESTART_PAUSE_S)

    async def _run(self, work: Callable[[], Awaitable[object]]) -> bool:
        """Run `work` and report its exceptions to the guard. Return True if there were none."""
        succeeded = False
        try:
            await work()
            succeeded = True
        except* Exception as group:  # A nursery inside the task may raise it together with a cancellation.
            for error in _leaves(group):
                self._guard.report(error)
        return succeeded


@asynccontextmanager
async def open_tasks(guard: Guard) -> AsyncIterator[Tasks]:
    """Open a nursery. The block ends when all of its tasks have ended."""
    async with trio.open_nursery() as nursery:
        yield Tasks(nursery, guard)


def start_detached(work: Callable[[], Awaitable[object]]) -> None:
    """Start cleanup for which no nursery may wait. It is cancelled when the program ends."""

    async def run() -> None:
        with Guard(lambda error: logging.getLogger("gossipd").error("internal error", exc_info=error)):
            await work()

    trio.lowlevel.spawn_system_task(run, name=work)


def _leaves(error: Exception) -> Iterator[Exception]:
    """Yield the individual exceptions in a nested group. Unlike the group, they record where they were raised."""
    if isinstance(error, ExceptionGroup):
        for inner in error.exceptions:
            yield from _leaves(inner)
    else:
        yield error
