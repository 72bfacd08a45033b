"""Decides when the machine of a departed member is lost, so that its address gets no more traffic.

Theory of operation
-------------------

A member that has failed, or has stopped only its daemon, may stay in DNS and in generated files, because its machine
may still serve. But the address of a machine that is gone is soon given to a stranger. This node therefore connects
to the gossip port of such members in turn. A running machine accepts or refuses the connection, and others are silent.
A machine that has been silent for LOST_AFTER_S is lost until its member returns, whatever responds at its address.

A response ends the silence, unless the member failed without a response and its machine has been silent from the first
connection on. Such a machine has stopped as a whole, and nothing tells its return from the arrival of a stranger.

The time does not count while this node is cut off: while its failures are doubtful (swim/isolation.py), and for
machines that fell silent together and outnumber the members that are up. In a cluster of two, the peer is blamed.
"""

from __future__ import annotations

from dataclasses import dataclass
from functools import partial
from math import inf

from gossipd.core.effects import INFO, Effect, Notice
from gossipd.core.events import MEMBER_FAILED, MEMBER_LEAVE
from gossipd.core.failures import ExchangeFailure
from gossipd.core.serf.members.roster import Change, Roster
from gossipd.core.serf.shared import Component, SharedState
from gossipd.core.serf.tags import decode_services
from gossipd.core.swim.causes import Cause
from gossipd.core.swim.table import Member, Status
from gossipd.core.wire.messages import Message
from gossipd.model.members.stops import StopKind
from gossipd.model.rendering.panic_threshold import group_by_time

LOST_AFTER_S = 300.0
"""A machine that has been silent for this long is lost. A reboot is usually over by then."""
REVIEW_S = 10.0
"""The time between two rounds of connections."""
CONNECTIONS_MAX = 8
"""The connections in one round. The members that have waited longest go first, and then those with services."""
CONNECT_TIMEOUT_S = 5.0
"""The time that a machine has to respond. The kernel sends three SYNs meanwhile."""


@dataclass(slots=True)
class _Watch:
    """What the connections have shown about the machine of one departed member."""

    member: Member
    silent_since: float | None = None
    counts_from: float = -inf  # When the silence began, or when this node was last found to be cut off.
    tried_at: float = -inf
    last_silent_at: float = -inf
    needs_member: bool = False  # Only the member's return ends the silence.

    @property
    def is_settled(self) -> bool:
        """True if no further connection could change the result."""
        return self.needs_member and self.last_silent_at > -inf


class LostMachines(Component):
    """Watches the machines of the departed members that could get traffic, and marks those that stay silent."""

    def __init__(self, shared: SharedState, roster: Roster) -> None:
        super().__init__(shared)
        self._roster = roster
        self._watches: dict[str, _Watch] = {}
        self._silent_before = {name for name, time in self._restored.times.items() if time.is_silent}

    def on_member_change(self, change: Change, now: float) -> None:
        """Begin to watch a member that has departed, and stop if it has returned or is reaped."""
        member = change.member
        self._watches.pop(member.name, None)
        # A member that has returned and failed again while this node was down has no incarnation.
        was_silent = member.name in self._silent_before and member.incarnation > 0
        self._silent_before.discard(member.name)
        if change.kind in (MEMBER_FAILED, MEMBER_LEAVE) and not (member.is_secondhand or member.is_lost):
            watch = self._watches[member.name] = _Watch(member)
            if member.status is Status.FAILED and (was_silent or member.cause is Cause.NO_RESPONSE):
                watch.silent_since = watch.counts_from = member.since
                watch.needs_member = True
                watch.last_silent_at = member.since if was_silent else -inf
                self._record(watch)
            self._timers.set_if_idle(now + REVIEW_S, self._review)

    def _review(self, now: float, out: list[Effect]) -> None:
        """Mark the machines that have been silent for long enough, and connect to some of the others."""
        if not self._watches or self._roster.leaving:
            return
        self._timers.set(now + REVIEW_S, self._review)
        watches = [watch for watch in self._watches.values() if self._could_serve(watch.member)]
        for watch in self._cut_off_from(watches, now):
            watch.counts_from = now
            watch.needs_member = False
            self._record(watch)
        unsettled = []
        for watch in watches:
            known_until = now if watch.is_settled else watch.last_silent_at
            if watch.silent_since is not None and known_until >= watch.counts_from + LOST_AFTER_S:
                self._mark_lost(watch.member, out)
            elif not watch.is_settled:
                unsettled.append(watch)
        unsettled.sort(key=lambda watch: (watch.tried_at, not decode_services(watch.member.meta)))
        for watch in unsettled[:CONNECTIONS_MAX]:
            watch.tried_at = now
            self._memberlist.connect(watch.member, now + CONNECT_TIMEOUT_S, partial(self._note_result, watch), out)

    def _could_serve(self, member: Member) -> bool:
        """Return False if a member has left with its machine, or a live one has its address."""
        may_run = member.status is Status.FAILED or member.stop == StopKind.DAEMON
        return may_run and not self._memberlist.members.is_up_at(member.address)

    def _cut_off_from(self, watches: list[_Watch], now: float) -> list[_Watch]:
        """Return the machines whose silence is probably due to this node's network."""
        if self._memberlist.doubts_any(self._roster.failed_members(), now):
            return watches
        groups = group_by_time({one.member.name: one.silent_since for one in watches if one.silent_since is not None})
        return [
            self._watches[name] for group in groups if len(group) > self._memberlist.up_count() for _, name in group
        ]

    def _mark_lost(self, member: Member, out: list[Effect]) -> None:
        del self._watches[member.name]
        self._roster.mark_lost(member)
        out.append(Notice(INFO, f"silent machine gets no traffic until its member returns name={member.name!r}"))

    def _note_result(
        self, watch: _Watch, reply: Message | None, failure: ExchangeFailure | None, now: float, out: list[Effect]
    ) -> None:
        if failure and failure.is_silence:
            watch.last_silent_at = now
            if watch.silent_since is None:
                watch.silent_since = watch.counts_from = watch.tried_at
        else:
            watch.silent_since = None
            watch.needs_member = False
        self._record(watch)

    def _record(self, watch: _Watch) -> None:
        """Let a silence that only the member can end outlast a restart, after which a stranger may respond."""
        if self._watches.get(watch.member.name) is watch:
            self._snapshot.record_machine(watch.member.name, is_silent=watch.is_settled)
