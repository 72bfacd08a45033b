"""How the results of checks become the state of a service."""

from __future__ import annotations

from math import inf
from random import Random

import pytest

from gossipd.core.services.service_health import CALM_S, CONFIRM_S, REASON_INTERVAL_S, Verdict


@pytest.mark.parametrize("reason", ["refused", "stopped"])
def test_a_conclusive_failure_counts_immediately(reason):
    verdict = Verdict("")
    verdict.record(reason, 0.0)
    assert verdict.reason == reason


@pytest.mark.parametrize("reason", ["timeout", "network", "not-http", "http-503", "exit-1"])
def test_another_failure_counts_only_if_the_next_check_confirms_it(reason):
    verdict = Verdict("")
    for now in (0.0, 1.0):
        verdict.record(reason, now)
        assert (verdict.reason, verdict.recheck_at) == ("", now + CONFIRM_S)
        verdict.record("", now + CONFIRM_S)
        assert (verdict.reason, verdict.recheck_at) == ("", inf)
    verdict.record(reason, 2.0)
    verdict.record(reason, 2.1)
    assert verdict.reason == reason


def test_the_first_result_replaces_starting_and_one_pass_brings_the_service_up():
    verdict = Verdict("starting")
    verdict.record("timeout", 0.0)
    assert verdict.reason == "timeout"
    verdict.record("", 0.1)
    assert verdict.reason == ""


def fail_and_recover(verdict, now):
    """Fail once at `now`, pass from a second later on, and return for how long the service had to pass."""
    verdict.record("refused", now)
    verdict.record("", now + 1)
    if not verdict.reason:
        return 0.0
    end = verdict.recheck_at
    verdict.record("", end - 0.01)
    assert verdict.reason
    verdict.record("", end)
    assert not verdict.reason
    return end - now - 1


def test_the_hold_down_doubles_up_to_its_limit_and_ends_after_a_calm_time():
    verdict = Verdict("")
    assert [fail_and_recover(verdict, 40.0 * turn) for turn in range(7)] == [0, 2, 4, 8, 16, 30, 30]
    returned_at = 40.0 * 6 + 31
    assert fail_and_recover(verdict, returned_at + CALM_S) == 0
    assert fail_and_recover(verdict, returned_at + CALM_S + 10) == 2


def test_a_failure_during_the_hold_down_starts_it_again():
    verdict = Verdict("")
    fail_and_recover(verdict, 0.0)
    for now, reason in ((10.0, "refused"), (11.0, ""), (12.0, "timeout"), (13.0, ""), (14.9, "")):
        verdict.record(reason, now)
    assert (verdict.reason, verdict.recheck_at) == ("refused", 15.0)


def test_planned_stops_cause_no_hold_down():
    verdict = Verdict("")
    for turn in range(10):
        verdict.record("stopped", 6.0 * turn)
        verdict.forget_failures()
        verdict.record("refused", 6.0 * turn + 5)
        verdict.record("", 6.0 * turn + 5.1)
        assert verdict.reason == ""


def test_the_reason_alone_changes_rarely_and_says_when_the_service_is_held_down():
    verdict = Verdict("")
    for turn in range(5):
        fail_and_recover(verdict, 40.0 * turn)
    verdict.record("refused", 200.0)
    verdict.record("timeout", 200.0 + REASON_INTERVAL_S - 0.1)
    assert verdict.reason == "refused"
    verdict.record("", 200.0 + REASON_INTERVAL_S)
    assert verdict.reason == "flapping"


@pytest.mark.parametrize("seed", range(1, 11))
def test_a_service_that_flaps_at_random_changes_at_most_seven_times_a_minute(seed):
    rng = Random(seed)
    verdict = Verdict("")
    longest_s = rng.choice([1, 5, 35])
    changes = 0
    result, result_until = "", 0.0
    for tick in range(7200):
        now = tick / 10
        if now >= result_until:
            result = "" if result else rng.choice(["refused", "timeout", "http-500"])
            result_until = now + rng.uniform(0.1, longest_s if not result else 1)
        before = verdict.reason
        verdict.record(result, now)
        changes += now >= CALM_S and verdict.reason != before
    assert changes <= 7 * 10
