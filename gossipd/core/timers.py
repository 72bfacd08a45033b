"""Timers and rate limits for state machines. None of them reads a clock: all times are given in monotonic seconds."""

from __future__ import annotations

from collections.abc import Callable, Hashable
from heapq import heappop, heappush
from math import inf
from typing import Generic, TypeAlias, TypeVar, TypeVarTuple

K = TypeVar("K", bound=Hashable)
E = TypeVar("E")
Subject = TypeVarTuple("Subject")

Handler: TypeAlias = Callable[[*Subject, float, list[E]], None]
"""Called with the timer's subject, if it has one, and then with `now` and `out`."""

STALE_ENTRIES_MAX = 64
"""The heap is rebuilt when it has more entries than twice the number of live timers plus this value."""


class TimerQueue(Generic[K]):
    """A set of timers, each identified by a key and with one deadline.

    Timers with equal deadlines expire in the order in which they were set, so that a simulation is reproducible.
    Cancelling or replacing a timer leaves a stale entry in the heap, which is discarded when it reaches the top.
    """

    __slots__ = ("_due", "_heap", "_count")

    def __init__(self) -> None:
        self._due: dict[K, tuple[float, int]] = {}  # The deadline and sequence number of each timer that is set.
        self._heap: list[tuple[float, int, K]] = []  # An entry is stale unless it agrees with `_due`.
        self._count = 0  # The last sequence number.

    def set(self, key: K, deadline: float) -> None:
        """Set the timer `key` to expire at `deadline`, replacing any deadline that it had."""
        self._count += 1
        self._due[key] = (deadline, self._count)
        heappush(self._heap, (deadline, self._count, key))
        if len(self._heap) > 2 * len(self._due) + STALE_ENTRIES_MAX:
            self._heap = sorted((at, count, k) for k, (at, count) in self._due.items())

    def cancel(self, key: K) -> None:
        """Cancel the timer `key`, if it is set."""
        self._due.pop(key, None)

    def __contains__(self, key: K) -> bool:
        return key in self._due

    def deadline(self, key: K) -> float:
        """Return the deadline of the timer `key`, or inf if it is not set."""
        return self._due.get(key, (inf, 0))[0]

    def next_deadline(self) -> float:
        """Return the earliest deadline, or inf if no timer is set."""
        heap = self._heap
        due = self._due
        while heap:
            at, count, key = heap[0]
            if due.get(key) == (at, count):
                return at
            heappop(heap)
        return inf

    def pop_due(self, now: float) -> K | None:
        """Remove the earliest timer that is due at `now` and return its key, or return None if none is due.

        Timers are returned one at a time, because handling one may set or cancel others.
        """
        if self.next_deadline() > now:
            return None
        key = heappop(self._heap)[2]
        del self._due[key]
        return key


class Timers(Generic[E]):
    """The calls that are due later, in a state machine whose effects have the type `E`.

    `timers.set(at, self._finish_prune, name)` leads to `self._finish_prune(name, now, out)`. The handler and its
    subject also identify the timer, so setting the same call again moves it. Subjects must therefore be hashable.
    """

    def __init__(self) -> None:
        self._queue: TimerQueue[tuple[Callable[..., None], tuple[object, ...]]] = TimerQueue()

    def set(self, at: float, handler: Handler[*Subject, E], *subject: *Subject) -> None:
        """Set a timer, and replace any deadline that it had."""
        self._queue.set((handler, subject), at)

    def set_if_idle(self, at: float, handler: Handler[*Subject, E], *subject: *Subject) -> None:
        """Set a timer, unless it is set already."""
        if (handler, subject) not in self._queue:
            self._queue.set((handler, subject), at)

    def cancel(self, handler: Handler[*Subject, E], *subject: *Subject) -> None:
        self._queue.cancel((handler, subject))

    def is_set(self, handler: Handler[*Subject, E], *subject: *Subject) -> bool:
        return (handler, subject) in self._queue

    def deadline(self, handler: Handler[*Subject, E], *subject: *Subject) -> float:
        """Return when a timer is due, or inf if it is not set."""
        return self._queue.deadline((handler, subject))

    def next_deadline(self) -> float:
        """Return the earliest deadline, or inf if no timer is set."""
        return self._queue.next_deadline()

    def advance(self, now: float, out: list[E]) -> None:
        """Make the calls that are due, earliest first."""
        while (timer := self._queue.pop_due(now)) is not None:
            handler, subject = timer
            handler(*subject, now, out)


class LogBackoff:
    """Limits how often a recurring log line is written.

    The first line is due immediately, and the second after `first_s`. The pause then doubles each time, up to `max_s`.
    """

    __slots__ = ("_next_due", "_pause_s", "_max_s")

    def __init__(self, first_s: float = 60.0, max_s: float = 3600.0) -> None:
        self._next_due = -inf
        self._pause_s = first_s
        self._max_s = max_s

    def is_due(self, now: float) -> bool:
        """Return True if the line should be written now, and in that case start the next pause."""
        if now < self._next_due:
            return False
        self._next_due = now + self._pause_s
        self._pause_s = min(2 * self._pause_s, self._max_s)
        return True


class TokenBucket:
    """A rate limit that allows `per_s` tokens a second on average, and up to `burst` at once. It starts full."""

    __slots__ = ("_per_s", "_burst", "_tokens", "_refilled_at")

    def __init__(self, per_s: float, burst: float) -> None:
        self._per_s = per_s
        self._burst = burst
        self._tokens = burst
        self._refilled_at = 0.0

    def take(self, now: float, count: int = 1) -> bool:
        """Take `count` tokens and return True. If fewer are available, take none and return False."""
        self._tokens = min(self._burst, self._tokens + max(0.0, now - self._refilled_at) * self._per_s)
        self._refilled_at = now
        if self._tokens < count:
            return False
        self._tokens -= count
        return True

    def spend(self, count: int) -> None:
        """Take `count` tokens unconditionally, for a cost that is known only after the work is done.

        The balance may become negative, in which case `take` fails until the bucket has refilled.
        """
        self._tokens -= count
