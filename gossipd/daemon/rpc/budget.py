"""Limits the share of the event loop's time that one user's RPC requests take, over all of that user's connections.

Two limits apply. Work is cut into short time slices, between which all other tasks run, so that a stream of requests
cannot delay probes. Expensive requests also draw on a token bucket, which limits them to half of the time in the long
run. Cheap requests do not draw on the bucket.
"""

from __future__ import annotations

import types
from collections.abc import Callable, Coroutine, Generator
from typing import Any

import trio

SLICE_S = 0.01
"""The length of a time slice: after this much work for one user, other tasks run."""
EXPENSIVE_S = 0.002
"""A request that takes longer than this is expensive. It ends the time slice and draws on the token bucket."""
BURST_S = 1.0
"""The capacity of the token bucket: the seconds of expensive work that a user may cause before being throttled."""
USERS_KEPT = 64
"""When there are this many budgets, the full ones are dropped, as a new budget would be the same."""


class Budget:
    """One user's time slice and token bucket, both in seconds of work. They recover while other tasks run.

    A request is charged after it has been handled, because its cost is not known in advance.
    """

    def __init__(self, clock: Callable[[], float]) -> None:
        self._clock = clock
        self._slice_used_s = 0.0
        self._tokens_s = BURST_S  # negative after a request that cost more than was left
        self._updated_at = clock()
        self._waiters = trio.Lock()  # Trio's locks are fair, so connections continue in order of arrival.
        self.long_reply_lock = trio.Lock()  # A user's long replies are built one at a time, which bounds their memory.

    @property
    def has_room(self) -> bool:
        """True if the next request may be handled now. Otherwise its connection must call `wait_for_room`."""
        return self._slice_used_s < SLICE_S and self._tokens_s > 0

    @types.coroutine
    def charge_for(self, work: Coroutine[Any, Any, None]) -> Generator[Any, Any, None]:
        """Await `work`, and charge the time for which it runs, but not the time for which it waits.

        This relays the messages between `work` and trio, which delivers even a cancellation with `send`.
        """
        message = None
        while True:
            self.refill()
            try:
                message = work.send(message)
            except StopIteration:
                return
            finally:
                self.charge()
            message = yield message

    async def wait_for_room(self) -> None:
        """Wait until the bucket holds enough for a time slice, and start a new slice.

        Waiting connections continue one at a time, and all other tasks can run between two of them.
        """
        async with self._waiters:
            await trio.sleep(max(0.0, SLICE_S - self._tokens_s))
            self.refill()
            self._slice_used_s = 0.0

    def refill(self) -> None:
        """Credit the time since the last `refill` or `charge`. Call this before handling requests."""
        elapsed_s = self._take_elapsed_s()
        self._slice_used_s = max(0.0, self._slice_used_s - elapsed_s)
        self._tokens_s = min(BURST_S, self._tokens_s + elapsed_s)

    def charge(self) -> None:
        """Charge the time since the last `refill` or `charge` to the time slice. Call this after each request.

        An expensive request also ends the time slice and draws its cost from the token bucket.
        """
        cost_s = self._take_elapsed_s()
        self._slice_used_s += cost_s
        if cost_s > EXPENSIVE_S:
            self._slice_used_s = SLICE_S
            self._tokens_s -= cost_s

    @property
    def is_full(self) -> bool:
        """True if the bucket is full after a refill and no connection is waiting."""
        self.refill()
        return self._tokens_s == BURST_S and not self._waiters.locked()

    def _take_elapsed_s(self) -> float:
        """Return the seconds since the previous call, and restart the measurement."""
        now = self._clock()
        elapsed_s = now - self._updated_at
        self._updated_at = now
        return elapsed_s


class Budgets:
    """The budgets of all users. A local user is identified by the user ID, and a TCP client by its host."""

    def __init__(self, clock: Callable[[], float]) -> None:
        self._clock = clock
        self._by_user: dict[str, Budget] = {}

    def for_user(self, user: str) -> Budget:
        """Return the budget that all connections of `user` share, creating it if necessary.

        A budget outlives the connections, so that reconnecting does not refill it.
        """
        if user not in self._by_user:
            if len(self._by_user) >= USERS_KEPT:
                self._by_user = {other: budget for other, budget in self._by_user.items() if not budget.is_full}
            self._by_user[user] = Budget(self._clock)
        return self._by_user[user]
