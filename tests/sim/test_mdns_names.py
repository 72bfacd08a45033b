"""Clusters without a key stay apart if their mDNS names differ, and an upgrade splits no cluster."""

from __future__ import annotations

from functools import partial

import pytest

from gossipd.core.commands import AdoptCluster, SendEvent, StartQuery
from gossipd.core.events import QueryEvent, UserEvent
from gossipd.core.wire.codec import MDNS_NAMES_MAX
from gossipd.core.wire.reasons import OTHER_CLUSTER
from tests.sim.recorders import restart_from_disk, write_snapshot
from tests.sim.world import World

KEY = bytes(range(16))
SEEDS = [1, pytest.param(2, marks=pytest.mark.slow), pytest.param(3, marks=pytest.mark.slow)]


def add_cluster(world, mdns_name, *names, seed="", **settings):
    for name in names:
        world.add(name, mdns_name=mdns_name, snapshot=b"", **settings)
        if seed or name != names[0]:
            world.join(name, seed or names[0])
    world.run_for(10.0)


def add_old_cluster(world, mdns_name, *names, seed=""):
    """Add nodes that, like Serf, neither send nor learn mDNS names until they are restarted."""
    for name in names:
        host = world.add(name, snapshot=b"")
        host.core._admission.adopt = lambda names, out: None
        host.settings["mdns_name"] = mdns_name
        world.join(name, seed or names[0])
    world.run_for(2.0)


def alive(world, name):
    return sorted(member.name for member in world.hosts[name].core.members() if member.status == "alive")


def listed(world, name):
    return sorted(member.name for member in world.hosts[name].core.members())


def record_runs(world):
    """Return a list that receives (host, name) for each user event and query that is delivered."""
    runs = []
    kinds = UserEvent, QueryEvent
    world.listeners.append(lambda host, event: isinstance(event, kinds) and runs.append((host.name, event.name)))
    return runs


def take_address(world, name, former):
    """Restart `name` at the address of `former`, which is switched off."""
    address = world.hosts[former].address[0]
    world.silence(former)
    world.readdress(former, "10.9.9.9")
    world.readdress(name, address)
    restart_from_disk(world, name)


def join_error(world, name, seed):
    id = world.join(name, seed)
    world.run_for(10.0)
    return world.hosts[name].replies[id].error


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("heir", [{"mdns_name": "prod"}, {"mdns_name": ""}, {"mdns_name": "prod", "cluster": "shop"}])
def test_a_machine_that_gets_an_address_of_another_cluster_runs_nothing_of_it(seed, heir):
    world = World(seed)
    add_cluster(world, "test", "t1", "t2", "t3")
    add_cluster(world, "prod", "p1", "p2")
    world.add("p3", snapshot=b"", **heir)
    world.join("p3", "p1")
    world.run_for(10.0)
    runs = record_runs(world)
    take_address(world, "p3", "t3")
    world.command("t1", SendEvent("wipe", coalesce=False))  # t3 still counts as alive, so packets go to its address.
    world.command("t1", StartQuery("erase"))
    world.run_for(70.0)
    assert sorted(runs) == [("t1", "erase"), ("t1", "wipe"), ("t2", "erase"), ("t2", "wipe")]
    assert (alive(world, "t1"), listed(world, "p1")) == (["t1", "t2"], ["p1", "p2", "p3"])
    assert world.hosts["p3"].rejected[OTHER_CLUSTER] > 0


@pytest.mark.parametrize("seed", SEEDS)
def test_a_stranger_with_a_members_name_and_address_does_not_keep_it_alive(seed):
    world = World(seed)
    add_cluster(world, "test", "t1", "t2", "web")
    add_cluster(world, "prod", "p1")
    world.restart("web", mdns_name="prod", snapshot=b"")
    world.join("web", "p1")
    world.run_for(70.0)
    assert (alive(world, "t1"), listed(world, "p1")) == (["t1", "t2"], ["p1", "web"])


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("order", ["a1 b1 a2 b2 c1 s1", "a1 a2 s1 b1 b2 c1", "s1 c1 b2 a2 b1 a1"])
def test_sites_with_different_names_stay_one_cluster_during_and_after_an_upgrade(seed, order):
    world = World(seed)
    add_old_cluster(world, "a", "a1", "a2")
    add_old_cluster(world, "b", "b1", "b2", seed="a1")
    add_old_cluster(world, "c", "c1", seed="a1")
    add_old_cluster(world, "", "s1", seed="a1")
    everyone = sorted(world.hosts)
    runs = record_runs(world)
    for name in order.split():
        restart_from_disk(world, name)
        world.run_for(5.0)
        world.command(name, SendEvent(name))
        world.run_for(5.0)
        assert [alive(world, one) for one in everyone] == [everyone] * 6
    assert sorted(runs) == [(host, event) for host in everyone for event in everyone]
    assert [event for host in world.running() for event in host.events if event[1] == "member-failed"] == []
    assert any("different mDNS names" in text for _, _, text in world.hosts["a1"].notices)

    for name in everyone:
        restart_from_disk(world, name)
    add_cluster(world, "b", "b3", seed="a1")
    assert alive(world, "a2") == sorted(world.hosts)
    add_cluster(world, "test", "t1")
    assert "another cluster" in join_error(world, "t1", "a1")


@pytest.mark.parametrize("keeps_snapshots", [True, False])
def test_two_sites_of_one_node_each_survive_an_upgrade(keeps_snapshots):
    world = World(1)
    add_old_cluster(world, "a", "a1")
    add_old_cluster(world, "b", "b1", seed="a1")
    for name, other in ("a1", "b1"), ("b1", "a1"):
        if keeps_snapshots:
            restart_from_disk(world, name)
        else:
            world.restart(name, snapshot=b"")
            world.join(name, other)
        world.run_for(60.0)
    assert alive(world, "a1") == alive(world, "b1") == ["a1", "b1"]


def test_sites_that_are_upgraded_at_once_stay_one_cluster():
    world = World(1)
    add_old_cluster(world, "a", "a1", "a2")
    add_old_cluster(world, "b", "b1", "b2", seed="a1")
    for name in world.hosts:
        restart_from_disk(world, name)
    world.run_for(10.0)
    assert [alive(world, name) for name in world.hosts] == [sorted(world.hosts)] * 4


def test_a_join_across_names_fails_and_changes_nothing():
    world = World(1)
    add_cluster(world, "prod", "p1")
    add_cluster(world, "test", "t1")
    error = join_error(world, "t1", "p1")
    assert "another cluster: node p1 has the mDNS name prod, not test" in error
    assert "give both nodes the same network.cluster" in error
    assert (listed(world, "p1"), listed(world, "t1")) == (["p1"], ["t1"])


@pytest.mark.parametrize("settings", [{"cluster": "shop"}, {"keys": (KEY,)}])
def test_a_shared_cluster_name_or_key_joins_sites(settings):
    world = World(1)
    add_cluster(world, "a", "a1", **settings)
    add_cluster(world, "b", "b1", seed="a1", **settings)
    assert alive(world, "a1") == alive(world, "b1") == ["a1", "b1"]
    assert not any("mDNS" in text for _, _, text in world.hosts["a1"].notices)


def test_a_key_that_is_not_enforced_yet_admits_no_other_name():
    world = World(1)
    add_cluster(world, "prod", "p1", keys=(KEY,), verify_incoming=False, verify_outgoing=False)
    add_cluster(world, "test", "t1")
    assert "another cluster" in join_error(world, "t1", "p1")


def test_a_node_without_a_name_joins_only_one_of_two_clusters():
    world = World(1)
    add_cluster(world, "prod", "p1")
    add_cluster(world, "test", "t1")
    world.add("x")
    world.join("x", "p1", "t1")
    world.run_for(60.0)
    assert sorted([alive(world, "p1"), alive(world, "t1")], key=len)[0] in (["p1"], ["t1"])
    assert len(listed(world, "x")) == 2


def test_a_serf_agent_in_two_clusters_does_not_introduce_them_to_each_other():
    world = World(1)
    add_cluster(world, "prod", "p1", "p2")
    add_cluster(world, "test", "t1", "t2")
    add_old_cluster(world, "", "s", seed="p1")
    world.join("s", "t1")
    world.run_for(70.0)
    assert (listed(world, "p1"), listed(world, "t1")) == (["p1", "p2", "s"], ["s", "t1", "t2"])


def rename_by_restart(world, name, mdns_name):
    world.restart(name, mdns_name=mdns_name, snapshot=write_snapshot(world.hosts[name]))


def rename_by_reload(world, name, mdns_name):
    host = world.hosts[name]
    world.run_in_core(host, partial(host.core.configure, {"swim.mdns_name": mdns_name}))


@pytest.mark.parametrize("rename", [rename_by_restart, rename_by_reload])
def test_a_new_name_moves_a_node_without_its_members_and_events(rename):
    world = World(1)
    add_cluster(world, "test", "t1", "t2", "x")
    add_cluster(world, "prod", "p1")
    runs = record_runs(world)
    world.command("t1", SendEvent("wipe", coalesce=False))
    world.run_for(0.1)
    rename(world, "x", "prod")
    world.join("p1", "x")
    assert "another cluster" in join_error(world, "x", "t1"), "a forgotten seed leads back to the old cluster"
    world.run_for(70.0)
    assert listed(world, "p1") == listed(world, "x") == ["p1", "x"]
    assert alive(world, "t1") == ["t1", "t2"]
    assert ("p1", "wipe") not in runs
    assert any("forgetting the members" in text for _, _, text in world.hosts["x"].notices)


@pytest.mark.parametrize("rename", [rename_by_restart, rename_by_reload])
@pytest.mark.parametrize(
    ("before", "after", "settings"),
    [("", "new", {}), ("old", "", {}), ("old", "new", {"keys": (KEY,)}), ("old", "new", {"cluster": "shop"})],
)
def test_a_name_can_be_added_or_removed_and_with_a_key_or_cluster_name_replaced(rename, before, after, settings):
    world = World(1)
    add_cluster(world, before, "n1", "n2", "n3", **settings)
    for name in world.hosts:
        rename(world, name, after)
        world.run_for(40.0)
        assert [alive(world, one) for one in world.hosts] == [["n1", "n2", "n3"]] * 3


@pytest.mark.parametrize("by_invitation", [False, True])
def test_a_learned_name_ends_with_a_leave_or_an_invitation(by_invitation):
    world = World(1)
    add_cluster(world, "test", "t1")
    add_cluster(world, "prod", "p1", keys=(KEY,) if by_invitation else ())
    add_cluster(world, "", "x", seed="t1")
    assert b"# mdns: test\n" in write_snapshot(world.hosts["x"])
    if by_invitation:
        world.command("x", AdoptCluster((KEY,), "", "p1", world.hosts["p1"].address))
    else:
        world.leave("x")
        world.run_for(10.0)
        restart_from_disk(world, "x")
    assert not join_error(world, "x", "p1")
    assert b"# mdns: prod\n" in write_snapshot(world.hosts["x"])


@pytest.mark.slow
def test_more_sites_than_a_list_has_names_stay_together():
    world = World(1)
    for number in range(MDNS_NAMES_MAX + 2):
        add_old_cluster(world, f"site{number}", f"n{number}", seed="n0")
    for name in world.hosts:
        restart_from_disk(world, name)
    world.run_for(30.0)
    assert {len(alive(world, name)) for name in world.hosts} == {MDNS_NAMES_MAX + 2}
    (line,) = [line for line in write_snapshot(world.hosts["n0"]).splitlines() if line.startswith(b"# mdns: ")]
    assert len(line.split()[2:]) == MDNS_NAMES_MAX


def test_a_moved_node_with_a_forgotten_seed_stays_out_after_that_seed_has_restarted():
    world = World(1)
    add_cluster(world, "test", "t1", "x")
    rename_by_restart(world, "x", "prod")
    world.run_for(20.0)
    restart_from_disk(world, "t1")
    assert "another cluster" in join_error(world, "x", "t1")
