"""Runs the scenarios about events, queries, keys, snapshots and name conflicts."""

from __future__ import annotations

from dataclasses import replace

import pytest

from tests.sim.real import real_world
from tests.sim.recorders import EventRecorder
from tests.sim.run import Settings
from tests.sim.scenarios import play
from tests.sim.test_scenarios import number, passing_run
from tests.sim.world import World
from tests.support.slow import seeds, sized, slow

# User events


@pytest.mark.slow
@pytest.mark.parametrize("seed", sized([1], [1, 2, 3]))
def test_every_node_hears_every_event_once_though_packets_are_lost_and_doubled(seed: int) -> None:
    run = passing_run("events", seed=seed)
    assert number(run, "median_s") < 0.3  # At ten events a second, each hop waits for a shared packet.
    assert number(run, "missed_by_gossip") <= 2  # There are 2000 deliveries. Push/pulls make up for those missed.


@pytest.mark.slow
@pytest.mark.parametrize(
    "nodes, loss, packets", [(5, 0.0, 2.0), (8, 0.05, 6.0), *sized([], [(5, 0.05, 2.0), (20, 0.0, 10.5)])]
)
def test_steady_events_share_packets_and_the_first_after_a_pause_leaves_at_once(nodes, loss, packets):
    run = passing_run("steady-events", nodes=nodes, loss=loss)
    assert number(run, "median_s_at_1") < 0.01
    for rate in (50, 200):
        assert number(run, f"median_s_at_{rate}") < 0.2 and number(run, f"packets_at_{rate}") < packets


@pytest.mark.slow
def test_no_node_waits_for_fuller_packets_while_it_is_behind_with_a_flood() -> None:
    world = real_world(1, 20, acquainted=True, push_pull_interval_s=0.0)
    recorder = EventRecorder(world)
    for sent in range(2000):
        world.at(1.0 + sent / 2000, recorder.send, "n0", f"{sent:05}", bytes(32))
    world.run_until(2.2)
    delays = recorder.delays()
    assert delays[20 * 2000 * 99 // 100] < 0.08


@pytest.mark.parametrize("rate", [2, 50])
def test_copies_sent_to_just_failed_members_do_not_deprive_live_ones(rate: int) -> None:
    world = real_world(1, 9, acquainted=True, push_pull_interval_s=0.0)
    for name in ("n5", "n6", "n7", "n8"):
        world.crash(name)
    recorder = EventRecorder(world)
    for sent in range(40):
        world.at(8.0 + sent / rate, recorder.send, "n0", f"{sent:02}", bytes(32))
    world.run_until(30.0)
    assert [len(recorder.count(host.name)) for host in world.running()] == [40] * 5


@pytest.mark.slow
def test_events_reach_everybody_even_if_a_third_of_the_packets_is_lost() -> None:
    """At this loss, SWIM declares a living member dead now and then. That is allowed if the member misses no event."""
    run = play("events", Settings(loss=0.33, seconds=sized(40, 120)))
    assert [problem for problem in run.problems if "false failures" not in problem] == [], run.command_line


# Queries


@pytest.mark.parametrize("nodes", [1, 2, 20])
def test_all_ack_and_answer_a_query(nodes: int) -> None:
    passing_run("query", nodes=nodes)


@pytest.mark.slow
def test_relays_bring_answers_through_a_lossy_network() -> None:
    passing_run("query-relays")


# Keys


@pytest.mark.slow
@pytest.mark.parametrize("seed", sized([1], [1, 2, 3]))
def test_a_key_is_replaced_while_packets_are_lost_and_nobody_is_shut_out(seed: int) -> None:
    passing_run("rotation", seed=seed)


def test_a_node_with_an_old_key_cannot_join_until_it_has_the_new_one() -> None:
    passing_run("shut-out")


# Snapshots


@pytest.mark.parametrize("seed", seeds(2))
def test_old_events_are_not_heard_again_after_a_restart_from_a_snapshot(seed: int) -> None:
    passing_run("clocks-kept", seed=seed)


@pytest.mark.parametrize(("nodes", "seed"), [(2, 1), slow(20, 1), slow(20, 2), slow(50, 1)])
def test_a_cluster_that_went_down_as_one_comes_back_by_its_snapshots(nodes: int, seed: int) -> None:
    assert number(passing_run("all-down", nodes=nodes, seed=seed), "whole_again_after_s") < 5.0


@pytest.mark.slow
@pytest.mark.parametrize("seed", sized([1], [1, 2, 3]))
def test_a_cluster_that_was_shut_down_in_order_comes_back_by_its_snapshots(seed: int) -> None:
    passing_run("shut-down", seed=seed)


@pytest.mark.parametrize("seed", seeds(3))
def test_two_halves_that_had_seen_each_other_fail_come_back_as_one_cluster(seed: int) -> None:
    assert number(passing_run("split-down", seed=seed), "whole_again_after_s") < 20.0


# Name conflicts


@pytest.mark.slow
@pytest.mark.parametrize("seed", sized([1], [1, 2]))
def test_the_less_known_of_two_nodes_with_one_name_stops(seed: int) -> None:
    passing_run("namesakes-meet", seed=seed)


@pytest.mark.slow
def test_a_conflict_that_several_push_pulls_miss_is_decided_soon_after_it_is_noticed() -> None:
    run = passing_run("namesakes-meet", seed=334127065)
    assert number(run, "noticed_after_s") > 90.0, "the first three push/pulls no longer miss it with this seed"
    assert number(run, "decided_after_s") < 15.0


@pytest.mark.slow
@pytest.mark.parametrize("seed", sized([1], [1, 2, 3]))
def test_the_winner_of_a_name_makes_the_loser_vote_even_if_packets_are_lost(seed: int) -> None:
    passing_run("namesakes-told", seed=seed)


@pytest.mark.slow
def test_without_a_challenge_the_loser_would_keep_the_name(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("gossipd.core.serf.members.name_conflict.CHALLENGES_BURST", 0)
    # Packet loss can cause a push/pull, in which the loser would see the conflict by itself.
    assert play("namesakes-told", Settings(loss=0.0)).problems == ["the rival is still there"]


def test_forged_messages_do_not_end_a_namesake_in_another_cluster() -> None:
    passing_run("namesakes-apart")


@pytest.mark.parametrize("seed", seeds(2))
def test_one_of_two_lone_nodes_with_one_name_keeps_running(seed: int) -> None:
    assert passing_run("namesakes-alone", seed=seed).facts["still_there"] == ["n0"]


# The checkers themselves


def recorded_world() -> tuple[World, EventRecorder]:
    """Return a world of five idle nodes, and a recorder of their events."""
    world = real_world(1, 5)
    recorder = EventRecorder(world)
    world.run_until(5.0)
    return world, recorder


def test_an_event_that_somebody_missed_is_noticed() -> None:
    world, recorder = recorded_world()
    world.split(["n4"])
    recorder.send("n0", "one")
    world.run_for(0.5)
    assert recorder.problems() == ["never heard: 1: one at n4"]


def test_an_event_that_is_heard_again_or_out_of_nowhere_is_noticed() -> None:
    world, recorder = recorded_world()
    recorder.send("n0", "one")
    world.run_for(1.0)
    assert recorder.problems() == []
    recorder.deliveries["n4"].append(recorder.deliveries["n4"][0])
    recorder.deliveries["n3"].append(replace(recorder.deliveries["n3"][0], name="two"))
    assert recorder.problems() == ["heard again: 1: one at n4 2 times", "heard but never sent: 1: two at n3"]


def test_an_event_with_a_time_that_its_sender_knew_already_is_noticed() -> None:
    world, recorder = recorded_world()
    recorder.send("n0", "one")
    world.run_for(1.0)
    recorder.send("n1", "two")
    recorder.sent["two"].ltime = 1
    assert "sent with too early a time: 1: two of 1 after 1" in recorder.lamport_problems()


def test_events_that_overtake_are_counted() -> None:
    world, recorder = recorded_world()
    recorder.send("n0", "one")
    recorder.send("n0", "two")
    world.run_for(1.0)
    recorder.deliveries["n3"].reverse()
    assert recorder.overtakings() >= 1 and recorder.problems() == []
