"""How the results of checks become the state of a service."""

from __future__ import annotations

from math import inf
from random import Random

import pytest

from gossipd.core.services.service_health import CALM_S, CONFIRM_S, REASON_INTERVAL_S, ServiceHealth


@pytest.mark.parametrize("reason", ["refused", "stopped"])
def test_a_conclusive_failure_counts_immediately(reason):
    health = ServiceHealth("")
    health.record(reason, 0.0)
    assert health.reason == reason


@pytest.mark.parametrize("reason", ["timeout", "network", "not-http", "http-503", "exit-1"])
def test_another_failure_counts_only_if_the_next_check_confirms_it(reason):
    health = ServiceHealth("")
    for now in (0.0, 1.0):
        health.record(reason, now)
        assert (health.reason, health.recheck_at) == ("", now + CONFIRM_S)
        health.record("", now + CONFIRM_S)
        assert (health.reason, health.recheck_at) == ("", inf)
    health.record(reason, 2.0)
    health.record(reason, 2.1)
    assert health.reason == reason


def test_the_first_result_replaces_starting_and_one_pass_brings_the_service_up():
    health = ServiceHealth("starting")
    health.record("timeout", 0.0)
    assert health.reason == "timeout"
    health.record("", 0.1)
    assert health.reason == ""


def fail_and_recover(health, now):
    """Fail once at `now`, pass from a second later on, and return for how long the service had to pass."""
    health.record("refused", now)
    health.record("", now + 1)
    if not health.reason:
        return 0.0
    end = health.recheck_at
    health.record("", end - 0.01)
    assert health.reason
    health.record("", end)
    assert not health.reason
    return end - now - 1


def test_the_hold_down_doubles_up_to_its_limit_and_ends_after_a_calm_time():
    health = ServiceHealth("")
    assert [fail_and_recover(health, 40.0 * turn) for turn in range(7)] == [0, 2, 4, 8, 16, 30, 30]
    returned_at = 40.0 * 6 + 31
    assert fail_and_recover(health, returned_at + CALM_S) == 0
    assert fail_and_recover(health, returned_at + CALM_S + 10) == 2


def test_a_failure_during_the_hold_down_starts_it_again():
    health = ServiceHealth("")
    fail_and_recover(health, 0.0)
    for now, reason in ((10.0, "refused"), (11.0, ""), (12.0, "timeout"), (13.0, ""), (14.9, "")):
        health.record(reason, now)
    assert (health.reason, health.recheck_at) == ("refused", 15.0)


def test_planned_stops_cause_no_hold_down():
    health = ServiceHealth("")
    for turn in range(10):
        health.record("stopped", 6.0 * turn)
        health.forget_failures()
        health.record("refused", 6.0 * turn + 5)
        health.record("", 6.0 * turn + 5.1)
        assert health.reason == ""


def test_the_reason_alone_changes_rarely_and_says_when_the_service_is_held_down():
    health = ServiceHealth("")
    for turn in range(5):
        fail_and_recover(health, 40.0 * turn)
    health.record("refused", 200.0)
    health.record("timeout", 200.0 + REASON_INTERVAL_S - 0.1)
    assert health.reason == "refused"
    health.record("", 200.0 + REASON_INTERVAL_S)
    assert health.reason == "flapping"


@pytest.mark.parametrize("seed", range(1, 11))
def test_a_service_that_flaps_at_random_changes_at_most_seven_times_a_minute(seed):
    rng = Random(seed)
    health = ServiceHealth("")
    longest_s = rng.choice([1, 5, 35])
    changes = 0
    result, result_until = "", 0.0
    for tick in range(7200):
        now = tick / 10
        if now >= result_until:
            result = "" if result else rng.choice(["refused", "timeout", "http-500"])
            result_until = now + rng.uniform(0.1, longest_s if not result else 1)
        before = health.reason
        health.record(result, now)
        changes += now >= CALM_S and health.reason != before
    assert changes <= 7 * 10


def test_a_planned_stop_ends_the_hold_down_of_a_flapping_service():
    health = ServiceHealth("")
    fail_and_recover(health, 0.0)
    health.record("stopped", 10.0)
    health.forget_failures()
    health.record("", 11.0)
    assert health.reason == ""
    assert fail_and_recover(health, 20.0) == 0


def test_a_result_that_changes_nothing_does_not_restart_the_calm_time():
    health = ServiceHealth("")
    fail_and_recover(health, 0.0)
    health.record("", CALM_S)
    assert fail_and_recover(health, CALM_S + 1) == 0


def test_an_unconfirmed_failure_does_not_hold_down_a_service_that_has_flapped():
    health = ServiceHealth("")
    fail_and_recover(health, 0.0)
    fail_and_recover(health, 10.0)
    health.record("timeout", 30.0)
    health.record("", 30.1)
    assert (health.reason, health.recheck_at) == ("", inf)


def test_a_failure_within_two_minutes_of_the_return_counts_as_flapping():
    for calm_s, hold_s in ((119.5, 2), (120.0, 0)):
        health = ServiceHealth("")
        fail_and_recover(health, 0.0)
        assert fail_and_recover(health, 1.0 + calm_s) == hold_s


def test_a_failure_is_checked_again_after_a_tenth_of_a_second_and_its_reason_may_change_after_ten():
    health = ServiceHealth("")
    health.record("timeout", 0.0)
    assert health.recheck_at == 0.1
    reasons = []
    for reason, now in (("timeout", 1.0), ("refused", 10.9), ("refused", 11.0)):
        health.record(reason, now)
        reasons.append(health.reason)
    assert reasons == ["timeout", "timeout", "refused"]


def test_the_first_failure_after_the_start_is_not_flapping_and_an_adopted_reason_may_change_at_once():
    health = ServiceHealth("refused")
    health.record("timeout", 0.0)
    assert health.reason == "timeout"
    health.record("", 1.0)
    assert fail_and_recover(health, 2.0) == 0


@pytest.mark.parametrize(
    ("fall", "rise", "results", "states"),
    [
        (3, 1, "rr.trt.", ".....t."),
        (1, 1, "t.", "t."),
        (3, 1, "s", "s"),
        (2, 3, "tt..t...t.", ".tttttt..."),
    ],
)
def test_fall_and_rise_count_the_results_in_a_row(fall, rise, results, states):
    reasons = {".": "", "r": "refused", "t": "timeout", "s": "stopped"}
    health = ServiceHealth("")
    for now, (result, state) in enumerate(zip(results, states, strict=True)):
        health.record(reasons[result], now, fall=fall, rise=rise)
        assert (health.reason, health.recheck_at) == (reasons[state], inf)


def test_the_passes_for_rise_count_towards_the_hold_down():
    health = ServiceHealth("")
    fail_and_recover(health, 0.0)
    health.record("refused", 10.0)
    for now, held_for in ((11.0, "rising"), (12.0, "flapping"), (13.0, "")):
        health.record("", now, rise=2)
        assert (health.held_for, bool(health.reason)) == (held_for, bool(held_for))


def changes_of(results, interval_s=1.0):
    """Return the time and the new reason of each change that these results cause in a service that starts."""
    health = ServiceHealth("starting")
    changes = []
    for turn, result in enumerate(results):
        before = health.reason
        health.record(result, turn * interval_s, rise=3)
        if health.reason != before:
            changes.append((turn * interval_s, health.reason))
    return changes


@pytest.mark.parametrize("other", ["network", "http-502", "stopped", ""])
def test_results_that_alternate_keep_the_first_reason(other):
    assert changes_of(["timeout", other, other] * 200) == [(0, "timeout")]


@pytest.mark.parametrize(("interval_s", "run"), [(1, 59), (10, 5), (300, 1), (300, 4)])
def test_a_host_that_is_off_keeps_its_reason_even_if_the_results_alternate_slowly(interval_s, run):
    assert changes_of((["timeout"] * run + ["network"] * run) * 20, interval_s) == [(0, "timeout")]


def test_a_lasting_new_reason_shows_ten_seconds_after_the_last_check_with_the_old_one():
    assert changes_of(["network", "timeout"] * 50 + ["refused"] * 20) == [(0, "network"), (98 + 10, "refused")]


@pytest.mark.parametrize(("interval_s", "after_s"), [(1, 60), (100, 500)])
def test_a_timeout_replaces_a_network_error_after_a_minute_and_five_checks(interval_s, after_s):
    assert changes_of(["network"] + ["timeout"] * 70, interval_s) == [(0, "network"), (after_s, "timeout")]


def test_any_other_earlier_reason_returns_after_ten_seconds():
    changes = changes_of(["refused"] + ["http-503"] * 20 + ["refused"] * 20)
    assert changes == [(0, "refused"), (10, "http-503"), (30, "refused")]
