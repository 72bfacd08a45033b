"""Decides whether an age is exact, or only a lower bound that must be shown with "at least".

A start is exact if it was seen. What a node finds when it begins to watch a member, or after a stall or
isolation of its own, may have been so for any time.
"""

from __future__ import annotations

from gossipd.core.alerting.survey import SETTLE_S
from gossipd.core.node import Node
from gossipd.model.health.troubles import Trouble, traits_of


def may_be_older(node: Node, trouble: Trouble) -> bool:
    """Return True if a trouble may have begun before its `since`. The times of jobs are stored and shared."""
    return not trouble.job and not all(_is_start_known(node, trouble, name) for name in trouble.members or [node.name])


def _is_start_known(node: Node, trouble: Trouble, name: str) -> bool:
    traits = traits_of(trouble.cause)
    member = node.member(name)
    if member is None:
        entry = node.departures.get(name)
        return traits.may_be_gone and entry is not None and entry.incarnation > 0
    start = trouble.starts.get(name, trouble.since)
    watched_s = start - member.watched_since
    if trouble.verdicts:  # Their member stores the start. Without a state directory, that is its own start.
        return abs(watched_s) > SETTLE_S
    if abs(start - node.diagnosis.absent_until) <= SETTLE_S:
        return False
    if traits.concerns_service or name == node.name:
        return watched_s > SETTLE_S
    # The rest are failures, findings of occasional tests, and the faults of a member that may have restarted unnoticed.
    return member.incarnation > 0 and (traits.may_be_gone or not member.is_up)
