"""The order of scripts: what may run now. Both the daemon and gossipd-handlers.service ask here."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Hashable, Iterable
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from dataclasses import dataclass, field

import trio

from gossipd.config.handlers import Handler
from gossipd.daemon.handlers.process import SLOW_S


@dataclass(slots=True, eq=False)
class _Turn:
    """A run that waits or runs."""

    script: str
    keys: list[Hashable]
    blocked: int = 0  # in how many of its queues another run is ahead of it
    ready: trio.Event = field(default_factory=trio.Event)


class RunOrder:
    """Runs with something in common follow each other in the order of `take`. All others run at the same time.

    That is the script; for events also the queue of their handlers, or without one the member that they are about.
    Each of these keys has a queue, and a run starts when it is the first in all of its queues. So a run that is
    cancelled while it waits lets nobody overtake the runs ahead of it.
    """

    def __init__(self, waits: Callable[[str, str], None] = lambda script, slow: None) -> None:
        """`waits(script, slow)` is called when a run has waited for SLOW_S; the script `slow` runs."""
        self._queues: dict[Hashable, list[_Turn]] = {}  # by key
        self._waits = waits

    def enqueue(self, handler: Handler, members: Iterable[str] | None) -> AbstractAsyncContextManager[None]:
        """A place behind earlier runs; enter it, and run the script inside.

        `members`: the names in a member event; None for a query.
        """
        turn = _Turn(handler.script, [*dict.fromkeys(_keys(handler, members))])
        for key in turn.keys:
            queue = self._queues.setdefault(key, [])
            if queue:
                turn.blocked += 1
            queue.append(turn)
        return self._hold(turn)

    @asynccontextmanager
    async def _hold(self, turn: _Turn) -> AsyncIterator[None]:
        try:
            if turn.blocked:
                with trio.move_on_after(SLOW_S):
                    await turn.ready.wait()
            if turn.blocked:
                self._waits(turn.script, self._running_ahead_of(turn).script)
                await turn.ready.wait()
            yield
        finally:
            self._remove(turn)

    def _remove(self, turn: _Turn) -> None:
        for key in turn.keys:
            queue = self._queues[key]
            was_first = queue[0] is turn
            queue.remove(turn)
            if not queue:
                del self._queues[key]
            elif was_first:
                queue[0].blocked -= 1
                if not queue[0].blocked:
                    queue[0].ready.set()

    def _running_ahead_of(self, turn: _Turn) -> _Turn:
        while turn.blocked:
            turn = next(first for key in turn.keys if (first := self._queues[key][0]) is not turn)
        return turn


def _keys(handler: Handler, members: Iterable[str] | None) -> list[Hashable]:
    keys: list[Hashable] = [("script", handler.script)]
    if members is not None:
        keys += [("queue", handler.queue)] if handler.queue else [("member", name) for name in members]
    return keys
