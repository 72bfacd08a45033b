"""Runs the scenarios in which many machines or links fail together."""

from __future__ import annotations

from statistics import median

import pytest

from gossipd.core.swim.claim_verification import ClaimVerifier
from tests.sim.run import Settings
from tests.sim.scenarios import play
from tests.sim.test_scenarios import number, passing_run
from tests.support.slow import seeds, sized, slow


@pytest.mark.slow
@pytest.mark.parametrize(("nodes", "seed"), sized([(50, 1)], [(30, 1), (30, 2), (30, 3), (100, 1)]))
def test_a_healing_partition_fails_no_member_on_its_own_side(nodes, seed):
    passing_run("healing", nodes=nodes, seed=seed)


@pytest.mark.soak
def test_it_would_if_dead_messages_were_believed(monkeypatch):
    monkeypatch.setattr(ClaimVerifier, "_verify_death", lambda self, member, *claim: self._states.on_dead(*claim))
    monkeypatch.setattr(ClaimVerifier, "_was_just_unreachable", lambda self, name, now: False)
    assert "false failures" in play("healing", Settings(nodes=60)).problems[0]


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(1, sized(2, 5) + 1))
def test_a_machine_that_is_lost_while_verdicts_are_distrusted_is_known_within_two_suspicion_timeouts(seed):
    for run in passing_run("lost-while-healing", seed=seed), passing_run("lost-after-return", seed=seed):
        assert number(run, "all_know_after_s") <= 10.4


def median_of(fact, runs):
    return median(number(run, fact) for run in runs)


@pytest.mark.slow
def test_a_lost_rack_is_soon_known_to_all():
    assert number(passing_run("third-lost"), "all_know_after_s") <= 9.0


@pytest.mark.soak
def test_groups_of_any_size_are_soon_known_to_all():
    """The limits are the targets for 300 nodes, which take too long to simulate here."""
    fact = "all_know_after_s"
    nodes = 60
    assert median_of(fact, (passing_run("tenth-lost", nodes=nodes, seed=seed) for seed in range(1, 6))) <= 8.0
    assert median_of(fact, (passing_run("third-lost", nodes=nodes, seed=seed) for seed in range(1, 6))) <= 9.0
    assert median_of(fact, (passing_run("half-lost", nodes=nodes, seed=seed) for seed in range(1, 6))) <= 12.0


@pytest.mark.slow
def test_round_trips_of_150_ms_keep_the_quick_verdict():
    assert median_of("all_know_after_s", (passing_run("distant", seed=seed) for seed in range(1, 6))) <= 6.0


@pytest.mark.parametrize("seed", seeds(3))
def test_a_group_may_be_unreachable_for_3_s(seed):
    passing_run("group-outage", seed=seed)


@pytest.mark.slow
@pytest.mark.parametrize(("silence_checks", "fails"), [(4, True), (0, False)])
def test_a_longer_outage_fails_a_group_unless_the_checks_are_off(silence_checks, fails):
    run = play("group-outage", Settings(seconds=4.5), silence_checks=silence_checks)
    assert bool(run.problems) == fails


@pytest.mark.parametrize("seed", seeds(3))
def test_a_blackout_of_15_s_fails_no_member(seed):
    passing_run("blackout", seed=seed)


@pytest.mark.parametrize("seed", seeds(3))
def test_a_node_that_is_cut_off_for_15_s_reports_no_failure(seed):
    passing_run("unplugged", seed=seed)


@pytest.mark.slow
def test_a_node_that_received_nothing_for_a_minute_catches_up_within_seconds():
    assert (
        median_of("whole_again_after_s", (passing_run("deaf", nodes=sized(10, 20), seed=seed) for seed in range(1, 6)))
        <= 5.0
    )


@pytest.mark.slow
def test_changes_during_a_blackout_reach_all_nodes_within_seconds():
    assert median_of("all_know_after_s", (passing_run("missed-news", seed=seed) for seed in range(1, 6))) <= 5.0


@pytest.mark.parametrize("nodes", [3, 4, slow(20)])
def test_a_node_whose_packets_are_lost_knows_it_and_believes_no_failure(nodes):
    assert number(passing_run("mute", nodes=nodes), "isolated_after_s") <= 5.0
