"""Detects isolation: the state in which no member responds to this node.

If neither the target of a probe nor its helpers respond, a search begins, which pings a few random members in each of
several rounds. If none of them acknowledges, this node is isolated. The first response from any member ends the search
or the isolation. A refused port does not count as a response, because the local firewall may be what refuses it.

Pings that arrive are no responses either: this node is just as isolated if only its outgoing packets are lost. They
prevent a search only while this process is overloaded, because the responses may then be waiting to be read.

An isolated node still suspects other members and declares them dead, because a cluster of two could otherwise never
replace a lost machine. However, with the default settings, isolation is detected before any member is declared dead.
Those failures are *doubtful* until the members have had time to return, and take no server out of DNS or a file.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable
from dataclasses import dataclass
from itertools import cycle, islice
from math import inf

from gossipd.core.effects import Effect
from gossipd.core.swim.pings import PingResult, Pings, SinglePing, Step
from gossipd.core.swim.state import MemberStates
from gossipd.core.swim.table import Member

ROUNDS = 4
"""The number of unanswered rounds, each one probe timeout long, that mean isolation. A shorter outage has no effect."""
PINGS_PER_ROUND = 4
"""The pings in one round, to different members if there are enough. That makes 16 pings in all: with 30 % packet loss,
all of them go unacknowledged once in 50,000 searches."""
RETURN_S = 30.0
"""The time that the members which failed during an isolation have to return. Further isolations do not count."""
DOUBTS_MAX = 16
"""The number of recent isolations whose failures can be doubtful."""


@dataclass(slots=True)
class _Doubt:
    """The failures between `start` and `end` are doubtful until `Isolation._connected_s` reaches `expires`."""

    start: float
    end: float
    expires: float


class Isolation:
    """The state machine that searches for a responding member, and reports isolation to the delegate.

    `on_found` is called with (now, out) when a response ends a search.
    """

    def __init__(self, states: MemberStates, pings: Pings, on_found: Step) -> None:
        self._on_found = on_found
        self._config = states.config
        self._states = states
        self._pings = pings
        self.isolated = False
        self.since = 0.0  # The start of the first probe that got no response, in monotonic seconds.
        self._last_response = -inf
        self._is_announced = False  # All other members had announced a stop when the isolation began.
        self._rounds = 0  # The rounds of pings in the current search.
        self._next_round = inf  # This is inf unless a search is in progress.
        self._isolated_s = 0.0  # The duration of all isolations that have ended.
        self._doubts: deque[_Doubt] = deque(maxlen=DOUBTS_MAX)

    def next_deadline(self) -> float:
        """Return the time of the next round of pings, or inf if no search is in progress."""
        return self._next_round

    def doubtful(self, failed: Iterable[Member], now: float) -> list[Member]:
        """Return those of the `failed` members that probably failed only because this node was cut off."""
        connected_s = self._connected_s(now)
        doubts = [doubt for doubt in self._doubts if connected_s < doubt.expires]
        if not doubts:
            return []
        return [
            member
            for member in failed
            if not (member.announced_stop or member.is_secondhand)
            and any(doubt.start <= member.changed <= doubt.end for doubt in doubts)
        ]

    def _connected_s(self, now: float) -> float:
        """Return the time on a clock that stands still during isolations, in which no member can return."""
        return (self.since if self.isolated else now) - self._isolated_s

    def on_response(self, now: float, out: list[Effect]) -> None:
        """End the search and any isolation, because a member responded to a ping or to an indirect ping request."""
        if self._next_round < inf:
            self._on_found(now, out)
        self._last_response = now
        self._next_round = inf
        if self.isolated:
            self.isolated = False
            self._isolated_s += now - self.since
            self._states.probe_history.absent_until = now
            for doubt in self._doubts:
                doubt.end = min(doubt.end, now)
            if not self._is_announced:
                self._states.probe_history.note_outage(self._config.name, self.since)
            self._states.delegate.on_isolation(False, now - self.since, now, out)

    def on_probe_failed(self, started: float, ping_was_sent: bool, now: float) -> None:
        """Begin a search if no member has responded since `started`, when the failed probe began."""
        history = self._states.probe_history
        is_overloaded = history.is_short_of_cpu(now) or history.is_stalling(now)
        if ping_was_sent and is_overloaded and history.last_ping_received >= started:
            return  # This node has probably not read the responses yet. More pings would make that worse.
        if self._last_response < started and self._next_round == inf:
            self.since = started
            self._rounds = 0
            self._next_round = now

    def advance(self, now: float, out: list[Effect]) -> None:
        """Send the next round of pings if it is due, and report isolation once `ROUNDS` rounds have gone unanswered."""
        if now < self._next_round:
            return
        self._next_round = now + (self._config.probe_interval_s if self.isolated else self._config.probe_timeout_s)
        if self._rounds == ROUNDS and not self.isolated:
            self.isolated = True
            local = self._states.local
            self._is_announced = all(member is local or member.announced_stop for member in self._states.members.up)
            if self._states.members.up_count() > 2:  # The silence of a single peer is more likely its own fault.
                self._doubts.append(_Doubt(self.since, inf, self._connected_s(now) + RETURN_S))
            self._states.delegate.on_isolation(True, now - self.since, now, out)
        self._rounds += 1
        if not self._ping_random_members(now, out) and not self.isolated:
            # No live member is left to ping, so silence is no evidence of isolation.
            self._next_round = inf

    def _ping_random_members(self, now: float, out: list[Effect]) -> bool:
        """Send one round of pings. Return False if no other member is up."""

        def on_result(result: PingResult, now: float, out: list[Effect]) -> None:
            if result is PingResult.ACKED:
                self.on_response(now, out)

        members = self._states.pick_up(PINGS_PER_ROUND)
        for member in islice(cycle(members), PINGS_PER_ROUND):
            ping = SinglePing(member.name, member.address, self._config.probe_interval_s, on_result)
            self._pings.send(ping, now, out)
        return bool(members)
