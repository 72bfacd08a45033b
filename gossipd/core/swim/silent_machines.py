"""Decides when a silent machine may be declared dead before its suspicion timeout has expired.

The suspicion timeout protects processes that are slow or stopped, and their kernel still accepts the TCP ping. A
machine that has lost its power or its link does not. So if a probe fails and the connection gets no response at all,
`silence_checks` further probes follow at once. Such a *follow-up* lasts a little over half a probe interval, uses
helpers and TCP from its start, and repeats its direct ping, which carries the suspicion. If all follow-ups find the
machine silent, the member is declared dead. With the default settings:

    0 s     first ping             1 s     the member is suspect, and the first follow-up begins
    3.06 s  last ping              3.2 s   the fourth follow-up ends, and the member is dead

A link may therefore be down for 3 s. A follow-up counts only if helpers respond, because their nacks show that this
node's own link works. In a cluster of two there are no helpers, and it does not matter which end of the link failed.

Machines often fail together. If some helpers respond to a follow-up and others do not, the fault is with the latter, so
they are probed at once. The more machines are lost, the more follow-ups run, and the sooner the rest are found.

The follow-ups end, and leave the decision to the suspicion timeout, as soon as there is a reason for doubt:

* The member shows a sign of life, such as a ping or a late ack, or its kernel refuses a packet.
* The member has had to refute a claim recently, which suggests a bad link.
* This process has stalled, or cannot send.
* The member has announced a restart.
"""

from __future__ import annotations

from enum import Enum, auto

from gossipd.core.swim.config import SwimConfig
from gossipd.core.swim.probe import Probe
from gossipd.core.swim.state import MemberStates

FOLLOW_UP_MARGIN = 1.1
"""A follow-up lasts this many times as long as a helper that runs Serf waits before it sends its nack."""
PINGS_PER_FOLLOW_UP = 4
"""The direct pings in one follow-up. They are evenly spaced, to notice a link that returns shortly before the end."""
NACKS_NEEDED = 2
"""A follow-up counts if this many helpers sent a nack, or as many as the cluster has and `indirect_checks` allows."""
ATTEMPTS_PER_FOLLOW_UP = 2
"""Follow-ups that got too few nacks are repeated, until this many times `silence_checks` have been made in all."""


class SilenceResult(Enum):
    """The consequence of a failed probe."""

    WAIT = auto()
    """The suspicion timeout decides."""
    FOLLOW_UP = auto()
    """The machine is silent so far, and needs a follow-up."""
    DEAD = auto()
    """The machine was silent in all follow-ups."""


def follow_up_duration_s(config: SwimConfig) -> float:
    """Return the duration of one follow-up. A short probe timeout, as in the `local` profile, does not shorten it."""
    return FOLLOW_UP_MARGIN * max(config.probe_timeout_s, config.probe_interval_s / 2)


def judge(probe: Probe, states: MemberStates, now: float) -> tuple[SilenceResult, int]:
    """Return what follows from a failed probe, and the number of follow-ups that have counted so far."""
    config = states.config
    possible_helpers = states.members.up_count() - 2
    nacks = len(probe.nacked_by)
    if config.silence_checks < 1 or (possible_helpers and not nacks) or _is_in_doubt(probe, states, now):
        return SilenceResult.WAIT, 0
    counted = probe.follow_ups_counted
    if probe.is_follow_up and nacks >= min(NACKS_NEEDED, config.indirect_checks, possible_helpers):
        counted += 1
    if counted >= config.silence_checks:
        return SilenceResult.DEAD, counted
    if len(probe.follows) >= ATTEMPTS_PER_FOLLOW_UP * config.silence_checks:
        return SilenceResult.WAIT, counted
    return SilenceResult.FOLLOW_UP, counted


def _is_in_doubt(probe: Probe, states: MemberStates, now: float) -> bool:
    """Return True unless the probe found the machine silent and nothing suggests another explanation."""
    member = probe.member
    suspicion = states.suspicions.get(member.name)
    history = states.probe_history
    return (
        suspicion is None
        or suspicion.acked
        or probe.incarnation != member.incarnation
        or not probe.found_silence
        or history.has_refuted_recently(member.name, now)
        or history.has_just_stalled(now)
        or now < member.back_by
    )
