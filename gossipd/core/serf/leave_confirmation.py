"""Has one member confirm that it knows of this node's leave.

Gossip may spend all copies of a leave on members that are unreachable or have moved. A leaving node therefore pings a
few members, and pushes its state to the first that responds. The reply is the confirmation. That state also has the
events and departures that only this node may know.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from gossipd.core.addresses import Address
from gossipd.core.effects import WARNING, Effect, Notice
from gossipd.core.serf.shared import Component, SharedState
from gossipd.core.swim.table import Status
from gossipd.core.wire.messages import PushPull

CONFIRMATION_MAX_S = 3.0
"""A leave is prolonged until it has lasted this long, or for half of `leave_timeout_s` if that is shorter."""

ROUND_S = 0.5
PINGS_PER_ROUND = 16


class LeaveConfirmation(Component):
    """Runs during the last step of a leave. `on_done` is called with (now, out) when that step is over."""

    def __init__(self, shared: SharedState, on_done: Callable[[float, list[Effect]], None]) -> None:
        super().__init__(shared)
        self._on_done = on_done
        self._earliest_end = 0.0
        self._may_push = False  # Each round pushes to one member.

    def start(self, leave_began_at: float, now: float) -> None:
        """Begin the step, which takes at least `leave_propagate_delay_s`."""
        self._earliest_end = now + self._config.leave_propagate_delay_s
        deadline = leave_began_at + min(CONFIRMATION_MAX_S, self._config.leave_timeout_s / 2)
        self._timers.set(now, self._ping_members)
        self._timers.set(max(deadline, self._earliest_end), self._finish)

    def _ping_members(self, now: float, out: list[Effect]) -> None:
        members = [member for member in self._table.values() if member.status is Status.ALIVE]
        if not members:
            self._stop_waiting()
            return
        self._timers.set(now + ROUND_S, self._ping_members)
        self._may_push = True
        for member in self._rng.sample(members, min(PINGS_PER_ROUND, len(members))):
            self._memberlist.ping(member.name, member.address, partial(self._on_ping, member.address), now, out)

    def _on_ping(self, address: Address, has_acked: bool, now: float, out: list[Effect]) -> None:
        if has_acked and self._may_push and self._is_waiting():
            self._may_push = False
            self._memberlist.push_pulls.push_state(address, self._on_reply, now, out)

    def _on_reply(self, reply: PushPull | None, now: float, out: list[Effect]) -> None:
        if reply is not None and self._is_waiting():
            self._stop_waiting()

    def _is_waiting(self) -> bool:
        return self._timers.is_set(self._ping_members)

    def _stop_waiting(self) -> None:
        self._timers.cancel(self._ping_members)
        self._timers.set(self._earliest_end, self._finish)

    def _finish(self, now: float, out: list[Effect]) -> None:
        if self._is_waiting():
            self._timers.cancel(self._ping_members)
            out.append(Notice(WARNING, "no member has confirmed the leave, so this node may be listed as failed"))
        self._on_done(now, out)
