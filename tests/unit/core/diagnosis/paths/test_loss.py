"""The sequential tests for loss."""

from __future__ import annotations

from math import inf
from random import Random

import pytest

from gossipd.core.diagnosis.paths.loss import FAILS_AT, REPAIRED_AFTER, evidence_of_acks, summarize
from gossipd.core.diagnosis.paths.path import Trial


def pings(pattern: str) -> list[Trial]:
    """Return one ping a second: acknowledged for each ".", and lost for each "x"."""
    return [Trial(float(at), at + 0.001 if mark == "." else inf) for at, mark in enumerate(pattern)]


def random_pattern(rng: Random, loss: float, count: int) -> str:
    return "".join("x" if rng.random() < loss else "." for _ in range(count))


@pytest.mark.parametrize(("loss", "at_least", "at_most"), [(0.02, 0, 0), (0.10, 150, 200), (0.19, 200, 200)])
def test_how_many_of_200_runs_of_400_pings_fail(loss, at_least, at_most):
    runs = [summarize(pings(random_pattern(Random(seed), loss, 400)), 0.0, inf) for seed in range(1, 201)]
    assert at_least <= sum(run.has_failed for run in runs) <= at_most


def test_an_outage_is_not_loss():
    assert not summarize(pings("." * 10 + "x" * 300 + "." * 10), 0.0, inf).has_failed


def test_a_failure_lasts_until_enough_acks_in_a_row():
    lossy = "x.." * 20 + "x"
    assert summarize(pings(lossy + "." * (REPAIRED_AFTER - 1)), 0.0, inf).has_failed
    assert not summarize(pings(lossy + "." * REPAIRED_AFTER), 0.0, inf).has_failed


def test_acks_behind_a_ping_that_may_still_be_answered_do_not_count():
    loss = summarize(pings("..x" + "." * 50), 0.0, lost_by=1.0)
    assert loss.fresh_sent == 2 and evidence_of_acks(3) < loss.fresh_evidence <= evidence_of_acks(2)


def test_a_run_of_lost_pings_counts_as_two():
    one, two, three = (summarize(pings("x" * count), 0.0, inf).evidence for count in (1, 2, 3))
    assert two == three == 2 * one > 0


def test_a_failure_outlasts_a_drop_of_the_evidence():
    loss = summarize(pings("x." * 10 + "." * 20), 0.0, inf)
    assert loss.has_failed and loss.evidence < FAILS_AT


@pytest.mark.parametrize("pattern", ["...", "x." * 20 + "." * REPAIRED_AFTER])
def test_a_new_stretch_begins_when_the_old_one_has_ended_and_the_current_run_is_counted_apart(pattern):
    end = float(len(pattern))
    loss = summarize(pings(pattern + "x.x"), since=end + 1, lost_by=end + 2)
    assert (loss.since, loss.sent, loss.lost, loss.fresh_sent, loss.fresh_lost) == (end, 3, 2, 2, 1)
