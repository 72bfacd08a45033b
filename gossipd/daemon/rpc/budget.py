"""Limits how much of the event loop's time the RPC requests of one user take, on all connections together."""

from __future__ import annotations

from collections.abc import Callable

import trio

TURN_S = 0.01
"""After this much work for one user, or one expensive request, other tasks get a turn."""
EXPENSIVE_S = 0.002
"""A request that takes longer is expensive."""
BURST_S = 1.0
"""Expensive work that a user gets at once. After it he gets half of the time; cheap requests are not limited."""
USERS_KEPT = 64
"""With more budgets than these, full ones are forgotten."""


class Budget:
    """A token bucket of work in seconds, which fills while other tasks run.

    Requests are charged when they are done, as their cost is not known before.
    """

    def __init__(self, clock: Callable[[], float]) -> None:
        self._clock = clock
        self._turn_s = 0.0  # work since other tasks had a turn
        self._left_s = BURST_S  # expensive work that may be done at once
        self._at = clock()  # when both were updated
        self._queue = trio.Lock()  # connections that wait, in order

    @property
    def has_room(self) -> bool:
        """True if the next request may be handled now; else its connection waits for `turn`."""
        return self._turn_s < TURN_S and self._left_s > 0

    async def turn(self) -> None:
        """Wait until there is room: one connection after the other, with a turn for all other tasks in between."""
        async with self._queue:
            await trio.sleep(max(0.0, TURN_S - self._left_s))
            self.refill()
            self._turn_s = 0.0

    def refill(self) -> None:
        """Add the time since the last `refill` or `charge`, in which other tasks ran."""
        now = self._clock()
        passed_s, self._at = now - self._at, now
        self._turn_s = max(0.0, self._turn_s - passed_s)
        self._left_s = min(BURST_S, self._left_s + passed_s)

    def charge(self) -> None:
        """Subtract the time since the last `refill` or `charge`, in which a request was handled."""
        now = self._clock()
        took_s, self._at = now - self._at, now
        self._turn_s += took_s
        if took_s > EXPENSIVE_S:
            self._turn_s = TURN_S
            self._left_s -= took_s

    @property
    def is_full(self) -> bool:
        self.refill()
        return self._left_s == BURST_S and not self._queue.locked()


class Budgets:
    """Of all users: local ones by number, others by host."""

    def __init__(self, clock: Callable[[], float]) -> None:
        self._clock = clock
        self._by_user: dict[str, Budget] = {}

    def of(self, user: str) -> Budget:
        """One for all connections of a user. It outlives them, so that a new connection brings no new budget."""
        if user not in self._by_user:
            if len(self._by_user) >= USERS_KEPT:
                self._by_user = {known: budget for known, budget in self._by_user.items() if not budget.is_full}
            self._by_user[user] = Budget(self._clock)
        return self._by_user[user]
