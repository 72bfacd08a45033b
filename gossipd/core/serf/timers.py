"""The timers of the Serf layer, all of which are in one queue.

A timer is a call that is due later: `timers.set(at, self._finish_prune, name)` leads to
`self._finish_prune(name, now, out)`. The handler and its subject also identify the timer, so setting the same call
again moves it. Subjects must therefore be hashable.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TypeAlias, TypeVarTuple

from gossipd.core.effects import Effect
from gossipd.core.timers import TimerQueue

Subject = TypeVarTuple("Subject")

Handler: TypeAlias = Callable[[*Subject, float, list[Effect]], None]
"""Called with the timer's subject, if it has one, and then with `now` and `out`."""


class Timers:
    """The calls that are due later. Times are in monotonic seconds."""

    def __init__(self) -> None:
        self._queue: TimerQueue[tuple[Callable[..., None], tuple[object, ...]]] = TimerQueue()

    def set(self, at: float, handler: Handler[*Subject], *subject: *Subject) -> None:
        """Set a timer, and replace any deadline that it had."""
        self._queue.set((handler, subject), at)

    def set_if_idle(self, at: float, handler: Handler[*Subject], *subject: *Subject) -> None:
        """Set a timer, unless it is set already."""
        if (handler, subject) not in self._queue:
            self._queue.set((handler, subject), at)

    def cancel(self, handler: Handler[*Subject], *subject: *Subject) -> None:
        self._queue.cancel((handler, subject))

    def is_set(self, handler: Handler[*Subject], *subject: *Subject) -> bool:
        return (handler, subject) in self._queue

    def deadline(self, handler: Handler[*Subject], *subject: *Subject) -> float:
        """Return when a timer is due, or inf if it is not set."""
        return self._queue.deadline((handler, subject))

    def next_deadline(self) -> float:
        """Return the earliest deadline, or inf if no timer is set."""
        return self._queue.next_deadline()

    def advance(self, now: float, out: list[Effect]) -> None:
        """Make the calls that are due, earliest first."""
        while (timer := self._queue.pop_due(now)) is not None:
            handler, subject = timer
            handler(*subject, now, out)
