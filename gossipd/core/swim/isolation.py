"""Isolation: whether any member still responds to this node.

If nobody responds to a probe, neither its target nor the helpers, a few random members get pings, in several rounds. If
none of them acknowledges one, the node is isolated. The first response of any member ends this. A refused port is none:
our own firewall may refuse it.

While members still ping us, there is no search. So if only the packets that we send are lost on their way, the others
declare us dead first.

Other members are suspected and declared dead as always, since a cluster of two could not replace a lost machine
otherwise; but isolation is known before the shortest suspicion timeout expires.
"""

from __future__ import annotations

from math import inf

from gossipd.core.effects import Effect
from gossipd.core.swim.config import SwimConfig
from gossipd.core.swim.pings import PingResult, Pings
from gossipd.core.swim.state import MemberStates

ROUNDS = 4
"""Unanswered rounds, each as long as the probe timeout. The link may fail for as long without consequences."""
PINGS_A_ROUND = 4
"""To different members if there are so many. With the rounds, 16 pings: if 30 % of all packets are lost, all of them
remain without an ack once in 50 000 times."""


class Isolation:
    def __init__(self, config: SwimConfig, swim: MemberStates, pings: Pings) -> None:
        self._config, self._swim, self._pings = config, swim, pings
        self.isolated = False
        self.since = 0.0  # when the first probe without a response began: seconds, monotonic
        self._last_response = self._last_ping = -inf  # of any member
        self._rounds = 0  # of pings, since the last response
        self._next_round = inf

    def next_deadline(self) -> float:
        return self._next_round

    def pinged(self, now: float) -> None:
        """A member pinged us."""
        self._last_ping = now

    def responded(self, now: float, out: list[Effect]) -> None:
        """A member responded to a ping or a request for an indirect ping."""
        self._last_response, self._next_round = now, inf
        if self.isolated:
            self.isolated = False
            self._swim.delegate.on_isolation(False, now - self.since, now, out)

    def probe_failed(self, started: float, sent: bool, now: float) -> None:
        """A probe that began at `started` ended without an ack. `sent`: our ping could leave this machine."""
        if sent and self._last_ping >= started:
            return  # probably we are overloaded, and responses wait: more pings would make that worse
        if self._last_response < started and self._next_round == inf:
            self.since, self._rounds, self._next_round = started, 0, now

    def advance(self, now: float, out: list[Effect]) -> None:
        if now < self._next_round:
            return
        self._next_round = now + (self._config.probe_interval_s if self.isolated else self._config.probe_timeout_s)
        if self._rounds == ROUNDS and not self.isolated:
            self.isolated = True
            self._swim.delegate.on_isolation(True, now - self.since, now, out)
        self._rounds += 1
        if not self._ping_some(now, out) and not self.isolated:
            self._next_round = inf  # all were declared dead meanwhile: no response from nobody proves nothing

    def _ping_some(self, now: float, out: list[Effect]) -> bool:
        """False if no other member is up."""

        def done(result: PingResult, now: float, out: list[Effect]) -> None:
            if result is PingResult.ACKED:
                self.responded(now, out)

        local = self._swim.local
        members = self._swim.members.pick(PINGS_A_ROUND, lambda member: member.is_up and member is not local)
        for number in range(PINGS_A_ROUND if members else 0):
            member = members[number % len(members)]
            self._pings.send(member.name, member.address, self._config.probe_interval_s, done, now, out)
        return bool(members)
