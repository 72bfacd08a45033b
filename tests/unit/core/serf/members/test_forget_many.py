"""Tests for forgetting many members at once, with real nodes in the simulator."""

from __future__ import annotations

from dataclasses import replace
from random import Random

import pytest

from gossipd.client.calls import FORGET_NAMES_MAX
from gossipd.core.commands import Forget, ForgetMany, ForgetManyOutcome
from gossipd.core.serf.members import forget_many
from gossipd.core.serf.members.departures import Departure, Stage
from gossipd.core.serf.members.forget_many import COMMANDS_MAX, NAMES_MAX
from gossipd.core.serf.messages import ACK_FLAG, PING, QueryMessage, encode_query
from gossipd.core.swim.table import ALIVE, DEAD, Member
from gossipd.core.wire.codec import NAME_MAX
from gossipd.errors import CommandError
from tests.sim.recorders import write_snapshot
from tests.sim.world import World
from tests.support.serf import SerfBench

NODES = ["n0", "n1", "n2", "n3"]


def fleet_names(count: int) -> list[str]:
    return [f"ip-10-0-{number // 200}-{number % 200}.eu-central-1.compute.internal" for number in range(count)]


def make_world(failed: list[str]) -> World:
    """Return a cluster of NODES, each of which lists these members as failed."""
    world = World(1)
    for node in NODES:
        world.add(node)
    for node in NODES[1:]:
        world.join(node, "n0")
    world.run_for(10.0)
    for host in world.hosts.values():
        for name in failed:
            member = Member(name, bytes([192, 0, 2, 1]), 7946, b"", bytes(6), world.now)
            member.state = DEAD
            host.core.serf.roster.add_departed(member, "", world.now, [])
    return world


def act_as_serf(world: World, node: str) -> None:
    """Make a node ignore the names in requests, as Serf's agents and earlier versions of gossipd do."""
    responder = world.hosts[node].core.serf.responder
    receive = responder.receive
    responder.receive = lambda query, now, out: receive(replace(query, forget=b""), now, out)


def finish(world: World, id: int, within_s: float) -> ForgetManyOutcome:
    replies = world.hosts["n0"].replies
    assert world.wait_for(lambda: id in replies, within_s) is not None
    outcome = replies[id].result
    assert isinstance(outcome, ForgetManyOutcome)
    outcome.confirmed.sort()
    return outcome


def forget(world: World, names: list[str], within_s: float) -> ForgetManyOutcome:
    return finish(world, world.command("n0", ForgetMany(names)), within_s)


def listed(world: World, node: str) -> set[str]:
    """Return the members other than NODES that a node lists."""
    return set(world.hosts[node].core.serf.roster.table) - set(NODES)


def test_a_thousand_members_are_forgotten_within_a_second_without_a_broadcast_for_each():
    names = fleet_names(NAMES_MAX)
    world = make_world([*names, "kept"])
    assert forget(world, names, 1.0) == ForgetManyOutcome(confirmed=NODES)
    for node in NODES:
        assert listed(world, node) == {"kept"}
        assert world.hosts[node].core.serf.stats()["intent_queue"] == "0"


def test_a_silent_node_costs_one_timeout_and_forgets_the_members_when_it_is_back():
    names = fleet_names(300)
    world = make_world(names)
    world.split(NODES[:3], NODES[3:])
    assert forget(world, names, 3.5) == ForgetManyOutcome(confirmed=NODES[:3], silent=["n3"])
    world.heal()
    assert world.wait_for(lambda: not any(listed(world, node) for node in NODES), 120.0, 1.0) is not None


def test_the_list_of_a_node_that_only_acknowledges_is_read_and_pruned(monkeypatch):
    monkeypatch.setattr(forget_many, "READS_AT_ONCE", 1)
    names = fleet_names(200)
    world = make_world(names)
    act_as_serf(world, "n2")
    act_as_serf(world, "n3")
    assert forget(world, names, 2.0) == ForgetManyOutcome(confirmed=NODES)
    assert not any(listed(world, node) for node in NODES)


def test_a_node_that_keeps_listing_a_member_is_unconfirmed():
    world = make_world(["gone"])
    act_as_serf(world, "n3")
    world.hosts["n3"].core.serf.roster.apply_leave_intent = lambda *arguments, **options: False
    within_s = forget_many.READS_MAX * forget_many.READ_PAUSE_S + 1.0
    assert forget(world, ["gone"], within_s) == ForgetManyOutcome(confirmed=NODES[:3], unconfirmed=["n3"])


def test_a_node_whose_list_is_not_read_in_time_is_unconfirmed_and_gets_broadcast_prunes(monkeypatch):
    monkeypatch.setattr(forget_many, "READING_MAX_S", -1.0)
    world = make_world(["gone"])
    act_as_serf(world, "n3")
    assert forget(world, ["gone"], 1.0).unconfirmed == ["n3"]
    world.run_for(1.0)
    assert not listed(world, "n3")


@pytest.mark.parametrize("names", [["n1"], ["n1", "gone", "unknown"]])
def test_a_live_member_is_kept(names: list[str]):
    world = make_world(["gone"])
    assert forget(world, names, 1.0) == ForgetManyOutcome(alive=["n1"], confirmed=NODES)
    assert all(host.core.serf.roster.is_active("n1") for host in world.hosts.values())


@pytest.mark.parametrize("is_serf", [False, True])
def test_a_member_that_is_alive_at_another_node_is_kept(is_serf: bool):
    world = make_world(["back", "gone"])
    if is_serf:
        act_as_serf(world, "n3")
    other = world.hosts["n3"].core.serf
    back = Member("back", bytes([192, 0, 2, 1]), 7946, b"", bytes([1, 5, 2, 2, 5, 4]), world.now)
    other._memberlist.members.insert(back)
    back.set_state(ALIVE, world.now, "joined")
    other.roster.on_join(back, world.now, [])
    assert forget(world, ["back", "gone"], 4.0).alive == ["back"]
    assert listed(world, "n0") == listed(world, "n3") == {"back"}


def test_a_member_that_returns_while_the_command_runs_is_kept():
    world = make_world([])
    world.crash("n1")
    assert world.wait_for(lambda: "n1" in world.hosts["n0"].core.failed(), 30.0) is not None
    world.split(NODES[:3], NODES[3:])
    id = world.command("n0", ForgetMany(["n1"]))
    world.run_for(0.5)
    world.restart("n1")
    world.join("n1", "n0")
    assert finish(world, id, 4.0).alive == ["n1"]
    world.run_for(10.0)
    assert all(world.hosts[node].core.serf.roster.is_active("n1") for node in NODES[:3])


@pytest.mark.parametrize("has_earlier_version", [False, True])
def test_a_missing_member_is_no_longer_searched_for(has_earlier_version: bool):
    world = make_world([])
    if has_earlier_version:
        act_as_serf(world, "n3")
    for host in world.hosts.values():
        host.core.serf.departures.put(Departure("missing", Stage.MISSING, ("192.0.2.1", 7946), b"", 0.0, 1e9))
    assert forget(world, ["missing"], 1.0) == ForgetManyOutcome(confirmed=NODES)
    world.run_for(0.1)
    assert not any(host.core.serf.departures.searched for host in world.hosts.values())


@pytest.mark.parametrize("command", [Forget("n3"), ForgetMany(["n3"])], ids=["one", "many"])
def test_a_member_that_is_forgotten_right_after_a_restart_stays_gone(command: Forget | ForgetMany):
    world = make_world([])
    for node in ("n0", "n1", "n3"):
        world.crash(node)
    world.run_for(20.0)
    for node in ("n0", "n1"):
        world.restart(node, snapshot=write_snapshot(world.hosts[node]))
    world.run_for(3.0)
    assert all("n3" in world.hosts[node].core.serf.departures.searched for node in ("n0", "n1"))
    world.command("n0", command)
    for _ in range(15):
        world.run_for(1.0)
        assert all(world.hosts[node].core.member("n3") is None for node in NODES[:3])


@pytest.mark.parametrize("names", [[], [""], ["x" * (NAME_MAX + 1)], fleet_names(NAMES_MAX + 1)], ids=range(4))
def test_a_command_beyond_the_limits_is_rejected(names: list[str]):
    assert NAMES_MAX == FORGET_NAMES_MAX
    with pytest.raises(CommandError):
        SerfBench().run_command(ForgetMany(names))


def test_only_a_few_commands_run_at_once():
    bench = SerfBench()
    bench.member_joins("silent")
    for id in range(COMMANDS_MAX):
        bench.run_command(ForgetMany(["a"]), id)
    with pytest.raises(CommandError, match="try again"):
        bench.run_command(ForgetMany(["a"]))
    bench.run_until(bench.now + 10.0)
    assert len(bench.replies()) == COMMANDS_MAX
    bench.run_command(ForgetMany(["a"]))


def test_the_longest_names_fit_requests():
    rng = Random(1)
    names = [rng.randbytes(NAME_MAX).hex()[: rng.randint(1, NAME_MAX)] for _ in range(100)]
    world = make_world(sorted(set(names)))
    assert forget(world, names, 2.0) == ForgetManyOutcome(confirmed=NODES)
    assert not listed(world, "n1")


def test_the_overhead_of_a_request_is_within_its_bound():
    query = QueryMessage(2**63, 2**31, bytes(16), 65535, "n" * 255, PING, None, 2**62, flags=ACK_FLAG)
    assert len(encode_query(replace(query, forget=bytes(500)))) <= 500 + 255 + forget_many.REQUEST_OVERHEAD_BYTES
