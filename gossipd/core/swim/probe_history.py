"""The results of recent probes, from which the cause of a member's death follows, and recent outages and stalls.

A member's history starts with its first probe that is not acknowledged directly and in time. The history is discarded
once `HISTORY_LENGTH` probes in a row have been acknowledged, so a healthy cluster has none.
"""

from __future__ import annotations

from collections import OrderedDict, deque
from enum import Enum
from math import inf

from gossipd.core.swim.causes import Cause

HISTORY_LENGTH = 6
"""The number of probe results that are kept for one member."""
OUTAGES_KEPT = 16
OUTAGE_MEMBERS_MAX = 256
"""The number of outages that are kept for one member, and the most members for which any are kept."""
OUTAGE_GAP_S = 2.0
"""Suspicions that begin within this time of each other belong to the same outage."""
BEHIND_S = 0.05
BEHIND_TIMERS = 3
LATE_TIMERS_MAX = 8
"""This process is behind if `BEHIND_TIMERS` more probe timers were over `BEHIND_S` late than were not. The count stops
at `LATE_TIMERS_MAX`, so that the state ends soon after its cause."""
STALL_WINDOW_S = 60.0
"""This process is stalling if it has stalled twice within this time."""
STALL_S = 0.5
"""A probe timer that fires later than this shows that this process was stalled."""
LONG_STALL_S = 5.0
"""A single stall of this length is a trouble, and may have hidden the start of others."""
AFTER_STALL_S = 2.0
"""For this long after a stall, failed probes are blamed on this node and are not recorded."""
REFUTATION_MEMORY_S = 300.0
"""For this long after a member has refuted a suspicion or its death, its link counts as unreliable."""


class ProbeResult(Enum):
    """The way in which a probe ended."""

    ACKED = "acked"
    """The member acknowledged the ping in time."""
    LATE = "late"
    """The member acknowledged the ping after the probe timeout."""
    RELAYED = "relayed"
    """The member acknowledged a helper's ping, but not this node's."""
    TCP_ONLY = "tcp only"
    """The member acknowledged only the TCP ping."""
    UDP_REFUSED = "udp refused"
    """The member acknowledged the TCP ping, although its UDP port was refused."""
    STUCK = "stuck"
    """The host accepted the TCP connection, but the daemon did not reply."""
    KEY_MISMATCH = "key mismatch"
    """The TCP ping failed because the encryption keys differ."""
    REFUSED = "refused"
    """The port was refused, but too few other nodes saw the same for an early suspicion."""
    BLOCKED = "blocked"
    """The local firewall did not let the ping leave this machine."""
    NO_EVIDENCE = "no evidence"
    """The probe failed, and has nothing to add to the diagnosis."""


_CAUSES = {
    ProbeResult.LATE: Cause.OVERLOADED,
    ProbeResult.STUCK: Cause.OVERLOADED,
    ProbeResult.KEY_MISMATCH: Cause.KEY_MISMATCH,
    ProbeResult.REFUSED: Cause.PORT_REFUSED,
}


class ProbeHistory:
    """The recent probes of all members that do not respond normally, recent refutations, and this process's stalls."""

    def __init__(self) -> None:
        self.recent: dict[str, deque[ProbeResult]] = {}  # The latest results by the member's name, oldest first.
        # The times at which the last two stalls ended, oldest first, in monotonic seconds.
        self.stall_ends: deque[float] = deque((-inf, -inf), maxlen=2)
        self.last_stall_s = 0.0
        self.stalled_s = 0.0  # The sum of all stalls.
        self.absent_until = -inf  # The end of the last long stall or isolation.
        self.late_timers = 0  # Each late timer raises this number, and each other one lowers it.
        self.outages: dict[str, deque[float]] = {}  # The start times by name. This node's outages are its isolations.
        self.last_ping_received = -inf  # The time at which any member last pinged this node.
        self._refuted_at: OrderedDict[str, float] = OrderedDict()  # The oldest comes first.

    def note_timer_delay(self, late_s: float, now: float) -> None:
        """Record a stall of this process if a timer that fired `late_s` seconds late indicates one."""
        if late_s >= 0:
            self.late_timers = min(max(0, self.late_timers + (1 if late_s > BEHIND_S else -1)), LATE_TIMERS_MAX)
        if late_s > STALL_S:
            self.stall_ends.append(now)
            self.last_stall_s = late_s
            self.stalled_s += late_s
        if late_s >= LONG_STALL_S:
            self.absent_until = now

    @property
    def is_behind(self) -> bool:
        """True while this process runs its timers late, and must be spared any extra work."""
        return self.late_timers >= BEHIND_TIMERS

    def is_stalling(self, now: float) -> bool:
        """Return True if this process has stalled twice within the last `STALL_WINDOW_S`."""
        return self.stall_ends[0] > now - STALL_WINDOW_S

    def has_just_stalled(self, now: float) -> bool:
        """Return True if a stall of this process ended less than `AFTER_STALL_S` ago."""
        return now < self.stall_ends[-1] + AFTER_STALL_S

    def is_short_of_cpu(self, now: float) -> bool:
        """Return True if responses may be waiting to be read, so that a timeout says nothing about the network."""
        return self.is_behind or self.has_just_stalled(now)

    def add(self, name: str, result: ProbeResult, now: float) -> None:
        """Record the result of a probe of the member `name`. Failures shortly after a stall are ignored."""
        recent = self.recent.get(name)
        if result is not ProbeResult.ACKED and self.has_just_stalled(now):
            return
        if recent is None:
            if result is ProbeResult.ACKED:
                return  # This is the usual case.
            recent = self.recent[name] = deque(maxlen=HISTORY_LENGTH)
        recent.append(result)
        if recent.count(ProbeResult.ACKED) == HISTORY_LENGTH:
            del self.recent[name]

    def note_outage(self, name: str, began: float) -> None:
        """Record that the node `name` stopped responding at the time `began`."""
        outages = self.outages.pop(name, None) or deque(maxlen=OUTAGES_KEPT)
        if not outages or began >= outages[-1] + OUTAGE_GAP_S:
            outages.append(began)
        self.outages[name] = outages
        if len(self.outages) > OUTAGE_MEMBERS_MAX:
            del self.outages[next(iter(self.outages))]

    def note_refutation(self, name: str, now: float) -> None:
        """Record that a member refuted a suspicion or its death.

        A history that ends with a refused port is discarded, because the refutation shows that the member restarted.
        """
        if self._last_result(name) is ProbeResult.REFUSED:
            del self.recent[name]
        self._refuted_at[name] = now
        self._refuted_at.move_to_end(name)
        while next(iter(self._refuted_at.values())) <= now - REFUTATION_MEMORY_S:
            self._refuted_at.popitem(last=False)

    def has_refuted_recently(self, name: str, now: float, within_s: float = REFUTATION_MEMORY_S) -> bool:
        """Return True if the member `name` refuted a suspicion or its death less than `within_s` ago."""
        return now < self._refuted_at.get(name, -inf) + within_s

    def refuses_only_udp(self, name: str) -> bool:
        """Return True if the last probe of the member `name` found it running behind a refused UDP port."""
        return self._last_result(name) is ProbeResult.UDP_REFUSED

    def forget(self, name: str) -> None:
        """Discard the history of the member `name`, if there is one."""
        self.recent.pop(name, None)

    def cause_of_death(self, name: str) -> Cause | None:
        """Return the cause of death that the last probe of the member `name` indicates, or None.

        All other nodes receive this cause, so it must hold for them too, which rules out the local firewall. Blocked
        UDP is never reported either: the TCP ping would have succeeded.
        """
        return _CAUSES.get(self._last_result(name))

    def _last_result(self, name: str) -> ProbeResult:
        return self.recent[name][-1] if name in self.recent else ProbeResult.ACKED
