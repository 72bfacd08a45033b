"""How a node merges a long member list, what it broadcasts, and that its own updates do not wait behind the list."""

from __future__ import annotations

import pytest

from gossipd.core.addresses import format_address
from gossipd.core.commands import Join, Leave, SetTags
from gossipd.core.effects import Emit, Notice, OpenExchange
from gossipd.core.serf.events.coalesce import HELD_MEMBERS_MAX
from gossipd.core.serf.snapshot.restored_state import RestoredState
from gossipd.core.swim import push_pull
from gossipd.core.swim.broadcasts import BroadcastQueue
from gossipd.core.swim.push_pull import (
    EXTRA_SYNCS_AT_ONCE,
    GOSSIPED_NEWS_MAX,
    MERGE_SLICE,
    PING_WAIT_MAX_S,
    PINGS_OUTSTANDING_MAX,
)
from tests.sim.real import real_world
from tests.sim.run import Settings
from tests.sim.scenarios import play
from tests.support.crowd import CrowdBench, address, crowd
from tests.support.slow import seeds

MANY = crowd(1000)
FEW = crowd(2, network=2)


def first_join() -> CrowdBench:
    bench = CrowdBench()
    bench.join(MANY)
    return bench


def join_with_a_few_members() -> CrowdBench:
    bench = CrowdBench()
    bench.join(FEW)
    bench.join(MANY)
    return bench


def restart() -> CrowdBench:
    bench = CrowdBench(RestoredState(alive={entry.name: format_address(address(entry)) for entry in MANY}))
    bench.serve(MANY)
    bench.run_for(0.5)
    return bench


def being_joined() -> CrowdBench:
    bench = CrowdBench()
    bench.be_dialled(MANY)
    bench.run_for(0.5)
    return bench


@pytest.mark.parametrize("meet", [first_join, join_with_a_few_members, restart, being_joined])
def test_a_node_that_meets_a_large_cluster_does_not_gossip_its_members_and_can_change_its_tags(meet):
    bench = meet()
    assert all(bench.node.member(entry.name) for entry in MANY)
    assert bench.run_command(SetTags({"role": "web"})).error == ""
    assert bench.gossiped <= {"me", *(entry.name for entry in FEW)}


@pytest.mark.parametrize(("count", "gossiped"), [(GOSSIPED_NEWS_MAX, GOSSIPED_NEWS_MAX), (GOSSIPED_NEWS_MAX + 1, 0)])
def test_only_a_short_first_list_is_gossiped(count, gossiped):
    bench = CrowdBench()
    bench.join(MANY[:count])
    bench.run_for(2)
    assert len(bench.gossiped - {"me"}) == gossiped


@pytest.mark.slow
def test_nodes_that_join_at_once_agree_before_their_second_push_pull():
    run = play("joins", Settings(seed=1, nodes=60))
    assert not run.problems and run.facts["agreed_after_s"] < 1


@pytest.mark.slow
@pytest.mark.parametrize("dialled", [False, True])
def test_two_large_clusters_are_broadcast_to_each_other_and_own_updates_overtake_them(dialled):
    bench = first_join()
    others = crowd(3000, network=2)
    if dialled:
        bench.be_dialled(others)
        bench.run_for(0.1)
    else:
        bench.join(others)
    started = bench.now
    assert bench.run_command(SetTags({"role": "web"})).error == ""
    assert bench.now - started < 2
    assert bench.run_command(Leave()).error == ""
    assert not [effect for effect in bench.effects if isinstance(effect, Notice) and "timed out" in effect.text]
    assert len(bench.gossiped) > 100
    assert len(bench.node._swim.queue) > 1000


def test_an_urgent_broadcast_overtakes_a_backlog_in_both_phases():
    queue = BroadcastQueue(lambda: 3, (0.0,))
    for number in range(100):
        queue.add(b"eager %d" % number, 0.0)
        queue.add(b"waiting %d" % number, 0.0, eager=False)
    queue.add(b"own", 1.0, urgent=True)
    burst = queue.take_eager(1.0, budget=1)
    assert queue.eager_copies(burst, ("10.0.0.1", 7946)) == [b"own"]
    queue.requeue(burst, 1.0)
    assert [queue.select(2, 100, 1.0, count_max=1) for _ in range(3)] == [[b"own"], [b"own"], [b"waiting 99"]]


def test_a_join_is_reported_only_when_the_pings_of_its_new_members_have_ended():
    bench = CrowdBench(rtt_s=0.01)
    bench.join(FEW)
    bench.silent.add(address(MANY[500]))
    assert bench.join(MANY).result == 1
    assert bench.node.member_count() == 1 + len(FEW) + len(MANY) - 1
    assert not bench.node.is_adding_members
    assert bench.acks_waiting_max < PINGS_OUTSTANDING_MAX + MERGE_SLICE


def test_a_node_is_adding_members_for_as_long_as_it_has_a_part_of_the_list():
    bench = CrowdBench()
    bench.be_dialled(MANY)
    bench.step()
    for _ in range(10 * len(MANY)):
        assert bench.node.is_adding_members
        bench.step()
        if bench.node.member_count() == 1 + len(MANY):
            break
    assert not bench.node.is_adding_members
    bench.be_dialled(MANY)
    bench.step()
    assert not bench.node.is_adding_members


@pytest.mark.parametrize("delay_s", [0.6, 2.9])
def test_no_member_of_a_long_list_is_lost_if_the_acks_are_read_late(delay_s):
    """On a busy machine, the acks wait in the socket for longer than a probe timeout."""
    bench = CrowdBench(rtt_s=delay_s)
    bench.be_dialled(MANY)
    bench.step()
    for _ in range(100 * len(MANY)):
        if not bench.node.is_adding_members:
            break
        bench.step()
    assert bench.node.member_count() == 1 + len(MANY)


def test_push_pulls_that_start_together_share_one_encoding_of_the_list():
    bench = first_join()
    effects = bench.node.command(Join([address(entry) for entry in MANY[:5]]), 9, bench.now)
    first, *others = [effect.request for effect in effects if isinstance(effect, OpenExchange)]
    assert len(others) == 4 and all(request is first for request in others)


def test_the_members_of_a_long_list_are_reported_in_events_of_a_limited_size():
    bench = first_join()
    bench.run_for(5)
    events = [effect.event for effect in bench.effects if isinstance(effect, Emit)]
    assert [member.name for event in events for member in event.members] == ["me", *(entry.name for entry in MANY)]
    assert max(len(event.members) for event in events) == HELD_MEMBERS_MAX


def test_lists_of_silent_members_delay_the_next_list_for_a_limited_time():
    bench = CrowdBench()
    bench.silent.update(map(address, MANY))
    for _ in range(10):
        bench.be_dialled(MANY)
    assert bench.join(FEW).result == 1
    assert bench.now == pytest.approx(PING_WAIT_MAX_S, abs=0.01)
    bench.run_for(5)
    assert not bench.node.is_adding_members


def test_peers_cannot_make_a_node_pass_lists_on_without_limit():
    bench = CrowdBench()
    bench.join(FEW)
    forged = MANY[:50]
    bench.silent.update(map(address, forged))
    bench.effects.clear()
    for _ in range(50):
        bench.be_dialled([FEW[0], *forged])
    bench.run_for(4)
    syncs = [effect for effect in bench.effects if isinstance(effect, OpenExchange) and effect.purpose == "sync"]
    assert EXTRA_SYNCS_AT_ONCE <= len(syncs) <= EXTRA_SYNCS_AT_ONCE + 5


@pytest.mark.parametrize("seed", seeds(3))
@pytest.mark.parametrize(
    ("sizes", "joins"),
    [
        ({"a": 3, "b": 20}, ("a0", "b0")),
        ({"a": 3, "b": 20}, ("b0", "a0")),
    ],
)
def test_clusters_that_meet_learn_of_each_other_without_a_periodic_push_pull(seed, sizes, joins, monkeypatch):
    monkeypatch.setattr(push_pull, "GOSSIPED_NEWS_MAX", 4)  # Small clusters then stand in for large ones.
    assert set(member_counts_after_meeting(seed, sizes, joins)) == {sum(sizes.values())}


@pytest.mark.slow
def test_two_clusters_that_one_join_names_usually_learn_of_each_other_without_a_periodic_push_pull(monkeypatch):
    """In about one run in ten, gossip misses some node, which then has to wait for its next push/pull."""
    monkeypatch.setattr(push_pull, "GOSSIPED_NEWS_MAX", 4)
    runs = [member_counts_after_meeting(seed, {"a": 8, "b": 8, "c": 1}, ("c0", "a0", "b0")) for seed in range(1, 17)]
    assert sum(set(counts) == {17} for counts in runs) >= 10


@pytest.mark.slow
def test_clusters_of_equal_size_learn_of_each_other_by_gossip():
    """Gossip misses about one member in a hundred, which then has to wait for a periodic push/pull."""
    counts = [
        count for seed in range(1, 6) for count in member_counts_after_meeting(seed, {"a": 10, "b": 10}, ("a0", "b0"))
    ]
    assert counts.count(20) >= 0.9 * len(counts)


def member_counts_after_meeting(seed: int, sizes: dict[str, int], joins: tuple[str, ...]) -> list[int]:
    """Form clusters, let the first node of `joins` join the others, and return each node's count two seconds later."""
    world = real_world(seed, acquainted=False, push_pull_interval_s=0.0)
    for cluster, size in sizes.items():
        for number in range(size):
            world.add(f"{cluster}{number}")
            if number:
                world.join(f"{cluster}{number}", f"{cluster}0")
    world.run_for(6)
    world.join(*joins)
    world.run_for(2)
    return [host.core.member_count() for host in world.hosts.values()]
