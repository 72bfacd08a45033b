"""Runs the scenarios in which a dependency of all services fails."""

from __future__ import annotations

import pytest

from tests.sim.test_scenarios import number, passing_run


def test_a_small_cluster_knows_of_a_shared_failure_within_moments() -> None:
    run = passing_run("dependency-fails", nodes=10)
    assert number(run, "failure_known_after_s") < 2.0 and number(run, "return_known_after_s") < 2.0


@pytest.mark.slow
def test_in_a_larger_cluster_the_five_services_of_a_member_mostly_share_one_update() -> None:
    run = passing_run("dependency-fails", nodes=64)
    assert number(run, "failure_updates") < 2 * 64 and number(run, "peak_packets_per_node_s") < 150


@pytest.mark.slow
def test_a_dependency_that_flaps_stays_within_the_budget_of_updates() -> None:
    assert number(passing_run("dependency-flaps", nodes=12, seconds=60.0), "updates_per_s") < 10.0
