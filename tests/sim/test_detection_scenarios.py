"""Runs the scenarios about the limits of failure detection."""

from __future__ import annotations

from functools import partial
from statistics import mean

import pytest

from tests.sim import lifeguard
from tests.sim.run import Settings
from tests.sim.scenarios import play
from tests.sim.test_scenarios import number, passing_run
from tests.support.slow import sized


@pytest.mark.slow
@pytest.mark.parametrize("nodes", [2, 3])
def test_a_silent_machine_is_soon_known_to_all_in_the_smallest_clusters(nodes):
    assert number(passing_run("silence", nodes=nodes), "mean_s") <= 4.5


@pytest.mark.slow
def test_a_silent_machine_is_known_to_all():
    passing_run("silence")


@pytest.mark.soak
def test_a_silent_machine_is_known_to_all_within_4_5_s_on_average():
    """A trial takes 4.2 s with a standard deviation of 1 s, so the limit is three standard errors above 100 trials."""
    assert mean(number(passing_run("silence", seed=seed), "mean_s") for seed in range(1, 6)) <= 4.5


@pytest.mark.slow
@pytest.mark.parametrize(("nodes", "seed"), [(2, 1), (3, 1), (20, 1), *sized([], [(20, 2)])])
def test_a_link_may_be_down_for_3_s(nodes, seed):
    passing_run("short-outages", nodes=nodes, seed=seed)


def test_with_one_check_less_such_an_outage_would_be_a_failure():
    assert "failures" in play("short-outages", Settings(nodes=5), silence_checks=3).problems[0]


@pytest.mark.slow
@pytest.mark.parametrize("nodes", [2, 3, 20])
def test_a_member_behind_a_firewall_that_rejects_udp_stays_alive_at_little_cost(nodes):
    """About once a second, some node probes it, and it probes some node. Both need TCP."""
    assert number(passing_run("udp-firewall", nodes=nodes), "tcp_pings_per_s") < 3.0


@pytest.mark.parametrize("seed", sized([1], [1, 2, 3]))
def test_a_node_that_misses_a_refutation_reports_no_failure(seed):
    passing_run("missed-refutation", seed=seed)


@pytest.mark.slow
@pytest.mark.parametrize("mix", ["gossipd", "half of each"])
def test_a_process_that_is_stopped_for_longer_than_the_checks_take_does_not_fail(mix):
    fault = partial(lifeguard.stop, stopped_s=5.0, running_s=0.0, times=1)
    assert lifeguard.false_failures(fault, affected=2, mix=mix, nodes=20, seed=1) == (0, 0)


def test_the_lifeguard_experiments_count_the_failures_of_a_process_that_stays_stopped():
    fault = partial(lifeguard.stop, stopped_s=20.0, running_s=0.0, times=1)
    assert lifeguard.false_failures(fault, affected=1, mix="gossipd", nodes=20, seed=1) == (0, 19)
