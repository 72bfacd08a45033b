"""Why a member does not simply acknowledge our probes: how the last ones ended, and the cause that follows from it.

Kept only for members of which a probe has failed, until RECENT probes in a row were acknowledged.
"""

from __future__ import annotations

from collections import deque
from dataclasses import dataclass, field
from enum import Enum
from math import inf

RECENT = 6  # probes of a member
SLOW_MIN = 2  # of those with a late ack or a silent TCP connection: the member is overloaded
LOST_MIN = 3  # in a row, the last ones, without an ack by UDP, while others get one: UDP is blocked
STALL_S = 0.5  # a timer of ours that is later means that this process did not get to run ...
AFTER_STALL_S = 2.0  # ... and for so long, failed probes are our own fault


class ProbeResult(Enum):
    """How a probe ended."""

    ACKED = "acked"
    LATE = "late"  # acknowledged after the probe timeout
    RELAYED = "relayed"  # another member's ping was acknowledged, ours was not
    TCP = "tcp"  # only the TCP ping was acknowledged
    STUCK = "stuck"  # the host accepted our TCP connection, the daemon did not respond
    KEY = "key"  # the TCP ping met another key
    REFUSED = "refused"  # the port was refused, but too few others saw the same to be sure at once
    BLOCKED = "blocked"  # our ping could not leave this machine
    NONE = "none"


OTHER_KEY = "has another encryption key, or none"
OVERLOADED = "gossipd there responds late or not at all, but its machine does"
BLOCKED = "the firewall here drops what gossipd sends"
UDP_THERE = "UDP from here does not arrive there"
UDP_HERE = "UDP from there does not arrive here"
PORT_REFUSED = "port refused"
STOPPED = "gossipd there was stopped"
NO_RESPONSE = "no response"
SLOW = (ProbeResult.LATE, ProbeResult.STUCK)
LOST = (ProbeResult.RELAYED, ProbeResult.TCP)
SURE = {ProbeResult.KEY: OTHER_KEY, ProbeResult.BLOCKED: BLOCKED, ProbeResult.REFUSED: PORT_REFUSED}  # once is enough


@dataclass(slots=True)
class RecentProbes:
    """The last probes of one member."""

    since: float  # seconds, monotonic
    outcomes: deque[ProbeResult] = field(default_factory=lambda: deque(maxlen=RECENT))
    pings_us: bool = False  # it has pinged us since the first of them failed


class ProbeHistory:
    def __init__(self) -> None:
        self.recent: dict[str, RecentProbes] = {}  # by name
        self.stalls: deque[float] = deque((-inf, -inf), maxlen=2)  # when they ended: seconds, monotonic
        self.stalled_s = 0.0  # how long the last one lasted

    def woke(self, late_s: float, now: float) -> None:
        """A timer was late."""
        if late_s > STALL_S:
            self.stalls.append(now)
            self.stalled_s = late_s

    def add(self, name: str, outcome: ProbeResult, now: float) -> None:
        recent = self.recent.get(name)
        if outcome is not ProbeResult.ACKED and now < self.stalls[-1] + AFTER_STALL_S:
            return
        if recent is None:
            if outcome is ProbeResult.ACKED:
                return  # the usual case
            recent = self.recent[name] = RecentProbes(now)
        recent.outcomes.append(outcome)
        if recent.outcomes.count(ProbeResult.ACKED) == RECENT:
            del self.recent[name]

    def pinged(self, name: str) -> None:
        """This member pinged us."""
        if name in self.recent:
            self.recent[name].pings_us = True

    def refuted(self, name: str) -> None:
        """This member runs: if its port was refused, that was before it restarted."""
        if name in self.recent and self.recent[name].outcomes[-1] is ProbeResult.REFUSED:
            del self.recent[name]

    def cause(self, name: str, dead: bool = True) -> str:
        """Why `name` does not respond as it should, "" if that is unknown. `dead`: so it was declared."""
        recent = self.recent.get(name)
        return cause(list(recent.outcomes), recent.pings_us, dead) if recent is not None else ""


def cause(outcomes: list[ProbeResult], pings_us: bool, dead: bool) -> str:
    """Of a member that is up, single failed probes mean nothing: packets get lost. Of a dead one only the last probe
    counts, and only what is true for all others, who get it as the reason: nobody dies of blocked UDP."""
    last = outcomes[-1]
    if dead:
        return OVERLOADED if last in SLOW else SURE[last] if last in SURE and last is not ProbeResult.BLOCKED else ""
    if last in SURE:
        return SURE[last]
    if sum(map(SLOW.count, outcomes)) >= SLOW_MIN:
        return OVERLOADED
    if sum(map(LOST.count, outcomes[-LOST_MIN:])) == LOST_MIN:
        return UDP_THERE if pings_us else UDP_HERE
    return ""
