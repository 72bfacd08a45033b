"""Decides whether a path loses too many pings, with sequential tests that need few pings if it loses none.

Two hypotheses are compared: the path loses `NORMAL_LOSS` of the round trips, or it loses `BAD_LOSS`. The *evidence* is
the logarithm of the ratio of their likelihoods. Each lost ping raises it, and each ack lowers it a little.

* The path passes once the evidence of the current run is low enough (Wald's sequential probability ratio test).
* It fails once the evidence of any stretch of pings is high enough (Page's CUSUM). On a network that loses 1 % of all
  packets, a lost ping starts such a stretch about once in 25 million times.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from math import inf, log

from gossipd.core.diagnosis.paths.path import Trial

NORMAL_LOSS = 0.025
BAD_LOSS = 0.12
FAILS_AT = 14.0
"""The evidence at which a path fails. It takes about 65 pings with 10 % loss in each direction."""
RUN_COUNTED_MAX = 2
"""A run of lost pings counts as at most this many, because a long run is an outage such as a restart."""
REPAIRED_AFTER = 64
"""A path that has failed passes again after this many acks in a row."""

_LOST = log(BAD_LOSS / NORMAL_LOSS)
_ACKED = log((1 - BAD_LOSS) / (1 - NORMAL_LOSS))


@dataclass(slots=True)
class Loss:
    """A summary of a path's pings."""

    evidence: float = 0.0  # The evidence of the current stretch.
    has_failed: bool = False
    since: float = inf  # The start of the current stretch, and its numbers of pings and of lost pings.
    sent: int = 0
    lost: int = 0
    fresh_evidence: float = 0.0  # The same three values for the current run of tests.
    fresh_sent: int = 0
    fresh_lost: int = 0


def evidence_of_acks(count: int) -> float:
    """Return the evidence of `count` acks without a lost ping. A small margin allows for rounding."""
    return (count - 0.5) * _ACKED


def summarize(pings: Iterable[Trial], since: float, lost_by: float) -> Loss:
    """Summarize the pings that were sent by `lost_by` or acknowledged. The current run began at `since`."""
    loss = Loss()
    lost_in_a_row = 0
    acked_in_a_row = 0
    for ping in pings:
        is_acked = ping.ended < inf
        if not is_acked and ping.sent > lost_by:
            # Later acks are left out too: they are known sooner than losses, and would bias the evidence.
            break
        lost_in_a_row = 0 if is_acked else lost_in_a_row + 1
        acked_in_a_row = acked_in_a_row + 1 if is_acked else 0
        step = _ACKED if is_acked else _LOST if lost_in_a_row <= RUN_COUNTED_MAX else 0.0
        if ping.sent >= since:
            loss.fresh_evidence += step
            loss.fresh_sent += 1
            loss.fresh_lost += 0 if is_acked else 1
        loss.evidence += step
        loss.since = min(loss.since, ping.sent)
        loss.sent += 1
        loss.lost += 0 if is_acked else 1
        loss.has_failed = loss.has_failed or loss.evidence >= FAILS_AT
        if loss.evidence <= 0 or acked_in_a_row >= REPAIRED_AFTER:
            loss.evidence = 0.0
            loss.has_failed = False
            loss.since = inf
            loss.sent = 0
            loss.lost = 0
    return loss
