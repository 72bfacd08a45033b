"""Runs the scenarios about queries in large clusters and on lossy networks, and those about restarts during a query."""

from __future__ import annotations

import pytest

from gossipd.core.commands import ChangeKeys, KeyOutcome, StartQuery
from gossipd.core.serf.queries import answers
from tests.sim.real import real_world
from tests.sim.recorders import QueryResponders, restart_from_disk, send_query
from tests.sim.run import Settings
from tests.sim.scenarios import play
from tests.sim.test_scenarios import number, passing_run


@pytest.mark.slow
def test_a_flood_of_answers_fits_the_default_socket_buffer() -> None:
    run = passing_run("query-flood", nodes=150)
    assert number(run, "last_s") < 0.1 and number(run, "few_last_s") < 0.03


@pytest.mark.slow
def test_without_spreading_the_flood_overflows_the_buffer_and_requests_recover_it(monkeypatch) -> None:
    monkeypatch.setattr(answers, "PACKET_GAP_S", 0.0)
    run = play("query-flood", Settings(nodes=100))
    assert number(run, "relayed_responses") == 100
    assert number(run, "relayed_asked_again") + number(run, "large_asked_again") > 2


@pytest.mark.slow
@pytest.mark.parametrize("loss", [0.01, 0.05, 0.2])
def test_queries_are_complete_although_packets_are_lost(loss: float) -> None:
    assert number(passing_run("query-loss", nodes=20, seconds=5.0, loss=loss), "incomplete") == 0


@pytest.mark.parametrize("has_snapshot", [True, False])
@pytest.mark.parametrize("ack", [True, False])
def test_a_member_that_restarts_before_anything_has_arrived_does_not_run_its_script_again(has_snapshot, ack) -> None:
    world = real_world(1, 3)
    scripts = QueryResponders(world, lambda host, event: 0.01)
    world.network.cut("n2", "n0")
    asked = send_query(world, "n0", StartQuery("reboot", ack=ack, early=True, timeout_s=10.0))
    world.run_for(1.2)  # Gossip about the query is over, and the requests have begun.
    if has_snapshot:
        restart_from_disk(world, "n2")
    else:
        world.restart("n2")
    world.heal()
    world.run_for(0.3)
    world.join("n2", "n1")
    world.run_for(10.0)
    assert scripts.asked["n2"] == 1
    assert asked.outcome is not None and asked.outcome.silent == ["n2"]


@pytest.mark.parametrize("join", [("n4", "n1"), ("n1", "n4")])
@pytest.mark.parametrize("lead", [1, 3, 300])
def test_a_member_that_restarts_with_its_query_clock_ahead_answers_all_members(lead, join) -> None:
    world = real_world(1, 5, push_pull_interval_s=0.0, probe_interval_s=60.0)
    world.split(["n4"])
    for _ in range(lead):
        send_query(world, "n4", StartQuery("load", nodes=["n4"], timeout_s=0.1))
    world.run_for(3.0)
    restart_from_disk(world, "n4")
    world.run_for(0.1)
    world.heal()
    scripts = QueryResponders(world, lambda host, event: 0.01)
    world.join(*join)
    world.run_for(2.0)
    queries = [send_query(world, name, StartQuery("load", ack=True, timeout_s=2.0)) for name in world.hosts]
    world.run_for(3.0)
    assert [sorted(query.answers) for query in queries] == [list(world.hosts)] * 5
    assert scripts.asked == dict.fromkeys(world.hosts, 5)


def test_a_member_that_gossip_has_missed_gets_the_query_directly() -> None:
    world = real_world(1, 5, push_pull_interval_s=0.0, probe_interval_s=60.0)
    scripts = QueryResponders(world, lambda host, event: 0.01)
    world.split(["n4"])
    asked = send_query(world, "n0", StartQuery("load", ack=True, early=True, timeout_s=10.0))
    world.run_for(3.0)
    world.heal()
    world.run_for(2.0)
    assert asked.outcome is not None and sorted(asked.answers) == list(world.hosts)
    assert scripts.asked["n4"] == 1


def test_a_key_query_recovers_a_lost_response() -> None:
    world = real_world(1, 5, keys=(bytes(16),))
    world.network.cut("n4", "n0")
    id = world.command("n0", ChangeKeys("install", bytes(32)))
    world.run_for(0.3)
    world.heal()
    world.run_for(1.0)
    outcome = world.hosts["n0"].replies[id].result
    assert isinstance(outcome, KeyOutcome) and sorted(outcome.done) == list(world.hosts)


def test_a_node_that_stops_sends_the_ack_that_it_holds(monkeypatch) -> None:
    monkeypatch.setattr(answers, "PACKETS_AT_ONCE", -40_000)  # This spreads the answers of two nodes over 4 s.
    world = real_world(1, 2)
    asked = send_query(world, "n0", StartQuery("load", ack=True, timeout_s=10.0))
    world.run_for(0.005)
    assert [answer.source for _, answer in asked.arrivals] == ["n0"]
    world.apply_effects(world.hosts["n1"], world.hosts["n1"].core.stop())
    world.crash("n1")
    world.run_for(0.005)
    assert [answer.source for _, answer in asked.arrivals] == ["n0", "n1"]
