"""Runs the scenarios that compare gossipd's packets with memberlist's, at small sizes."""

from __future__ import annotations

import pytest

from gossipd.core.swim.config import PROFILES
from tests.sim.costs import stream_cost
from tests.sim.real import MEMBERLIST_RULES, real_world
from tests.sim.recorders import EventRecorder
from tests.sim.run import Run, Settings
from tests.sim.test_scenarios import passing_run
from tests.support.slow import sized


@pytest.mark.soak
def test_events_cost_a_small_cluster_at_most_half_more_packets_than_with_memberlist_at_any_rate() -> None:
    passing_run("event-rates", nodes=5)


@pytest.mark.slow
@pytest.mark.parametrize(
    "profile, rate, randomly",
    [("lan", 2, True), ("lan", 10, False), ("lan", 50, True), ("wan", 5, True), ("local", 10, True)],
)
def test_events_cost_twenty_nodes_at_most_half_more_packets_than_with_memberlist(
    profile: str, rate: int, randomly: bool
) -> None:
    run = Run("event-rates", Settings(seed=1), nodes=20, seconds=4.0, overrides=PROFILES[profile])
    theirs = stream_cost(run, rate, randomly, **MEMBERLIST_RULES)
    assert stream_cost(run, rate, randomly).packets_per_node_s <= 1.5 * theirs.packets_per_node_s


@pytest.mark.slow
def test_heavy_loss_costs_at_most_twice_as_many_packets_as_with_memberlist() -> None:
    passing_run("lossy-packets", nodes=60)


@pytest.mark.parametrize("seed", sized([1], [1, 2, 3]))
def test_events_a_third_of_a_second_apart_do_not_wait(seed: int) -> None:
    passing_run("single-events", seed=seed)


@pytest.mark.slow
def test_no_event_is_lost_when_far_more_are_sent_at_once_than_members_remember() -> None:
    world = real_world(1, 10, push_pull_interval_s=0.0)
    recorder = EventRecorder(world)
    for number in range(2000):
        world.at(1.0, recorder.send, "n0", f"{number:05}", bytes(32))
    world.run_until(5.0)
    assert len(recorder.delays()) == 10 * 2000
