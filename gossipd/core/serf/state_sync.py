"""Serf's state in a push/pull: clocks, status times, left members, recent user events."""

from __future__ import annotations

import math
from random import Random

from gossipd.core.addresses import Address, format_address
from gossipd.core.effects import INFO, Effect, Notice
from gossipd.core.serf.lamport import Clocks
from gossipd.core.serf.local_node import LocalNode
from gossipd.core.serf.messages import PushPullState, decode_push_pull, encode_push_pull
from gossipd.core.serf.queries.forget import Forgetter
from gossipd.core.serf.roster import Roster
from gossipd.core.serf.user_events import UserEvents
from gossipd.core.swim.memberlist import Memberlist

CATCH_UP_PAUSE_S = 10.0
"""Between two push/pulls caused by implausible times, which can be forged."""


class StateSync:
    """Encodes the state of this node and merges that of a peer."""

    def __init__(
        self,
        clocks: Clocks,
        lower: Memberlist,
        roster: Roster,
        local: LocalNode,
        events: UserEvents,
        forgetter: Forgetter,
        rng: Random,
    ) -> None:
        self._clocks, self._memberlist, self._roster, self._local = clocks, lower, roster, local
        self._events, self._forgetter, self._rng = events, forgetter, rng
        self._next = -math.inf  # time to catch up, not before this: seconds, monotonic

    def catch_up(self, source: Address, now: float, out: list[Effect]) -> None:
        """Push/pull with the member that sent a Lamport time too far ahead, as this node may have missed many messages.
        The response of a member that we dial cannot be forged. Other senders are ignored."""
        if now < self._next or self._roster.leaving:
            return
        at_host = [
            member.address
            for member in self._memberlist.members
            if member.address[0] == source[0] and member.is_up and member is not self._memberlist.local
        ]
        if not at_host:
            return
        partner = source if source in at_host else self._rng.choice(at_host)  # a stream comes from another port
        self._next = now + CATCH_UP_PAUSE_S
        out.append(Notice(INFO, f"Lamport time far ahead of ours, push/pull with={format_address(partner)}"))
        self._memberlist.join([partner], lambda reached, failures, now, out: None, now, out)

    def local_state(self) -> bytes:
        clocks, roster = self._clocks, self._roster
        return encode_push_pull(
            PushPullState(
                ltime=clocks.member.time,
                status_ltimes={name: member.ltime for name, member in roster.table.items()},
                left=list(roster.left),
                event_ltime=clocks.event.time,
                query_ltime=clocks.query.time,
                events=self._events.slots(),
            )
        )

    def merge(self, raw: bytes, join: bool, dialled_by: Address | None, now: float, out: list[Effect]) -> None:
        """Merge a peer's state. Implausible times are ignored. Raises WireError before any change."""
        state = decode_push_pull(raw)
        self._merge_clocks(state, dialled_by, now, out)
        self._merge_intents(state, now, out)
        self._events.replay(state, join and self._local.ignoring_old > 0, now, out)

    def _merge_clocks(self, state: PushPullState, dialled_by: Address | None, now: float, out: list[Effect]) -> None:
        clocks = self._clocks
        for clock, time in (
            (clocks.member, state.ltime),
            (clocks.event, state.event_ltime),
            (clocks.query, state.query_ltime),
        ):
            if time == 0:
                continue
            if dialled_by is None:
                clock.adopt(time - 1)  # the time itself is not used yet
            elif clock.near(time - 1):
                clock.witness(time - 1)
            else:
                self.catch_up(dialled_by, now, out)

    def _merge_intents(self, state: PushPullState, now: float, out: list[Effect]) -> None:
        clock, roster, times = self._clocks.member, self._roster, state.status_ltimes
        left = dict.fromkeys(state.left)
        self._forgetter.check_peer(times, left, now)
        for name in left:
            # One more than its status time, so that it is newer than the leave itself.
            ltime = times.get(name, 0) + 1
            if clock.near(ltime) and not roster.returned_lately(name, now):
                roster.leave_intent(name, ltime, False, now, out)
        for name, ltime in times.items():
            # Not the status time of this node: newer leave intents about it would look old.
            if name not in left and name != roster.local_name and clock.near(ltime):
                roster.join_intent(name, ltime, now)
