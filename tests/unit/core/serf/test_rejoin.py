"""The search for members at all addresses where they may live."""

from __future__ import annotations

from itertools import pairwise

from gossipd.core.commands import AdoptCluster, ForceLeave, Leave
from gossipd.core.effects import INFO, WARNING, Notice, Reply
from gossipd.core.failures import ExchangeFailure, FailureKind, JoinFailure
from gossipd.core.serf.rejoin import PING_PAUSE_S, PINGED_AT_ONCE, REAPED_KEPT_S, AddressSource
from gossipd.core.serf.snapshot import RestoredState
from tests.support.serf import SerfBench, SlowDisk, replay

A, B, C = ("10.0.0.1", 7946), ("10.0.0.2", 7946), ("10.0.0.3", 7946)


def kept(bench: SerfBench) -> RestoredState:
    assert bench.serf.snapshot is not None
    return replay(bench.serf.snapshot.text()())


def a_bench(**settings: object) -> SerfBench:
    """Known are a, b and c, of which c had failed."""
    restored = RestoredState({"a": "10.0.0.1:7946", "b": "10.0.0.2:7946"}, failed={"c": "10.0.0.3:7946"})
    bench = SerfBench(restored=restored, **settings)
    bench.runs_until(bench.now)
    return bench


def answer(bench: SerfBench, reached: int = 0) -> tuple[str, int]:
    """The one join under way ends. Returns whom it was for."""
    ((addresses, done),) = bench.lower.joins
    bench.lower.joins.clear()
    done(
        reached,
        [] if reached else [JoinFailure(("10.0.0.9", 7946), ExchangeFailure(FailureKind.REFUSED))],
        bench.now,
        bench.out,
    )
    (address,) = addresses
    return address


def notices(bench: SerfBench, level: int) -> list[str]:
    return [notice.text for notice in bench.takes(Notice) if notice.level == level]


def tries_in(bench: SerfBench, seconds: float) -> list[tuple[str, int]]:
    """Addresses of the joins in this time, all in vain."""
    tried, end = [], bench.now + seconds
    while bench.now < end:
        if bench.lower.joins:
            tried.append(answer(bench))
        bench.runs_until(min(end, max(bench.now, bench.serf.next_deadline())))
    return tried


# known nodes


def test_known_nodes_are_tried_in_turn_without_an_intent_and_are_no_more_when_they_are_members():
    bench = a_bench()
    tried = tries_in(bench, 30.0)
    assert {*tried[:3]} == {*tried[3:6]} == {A, B, C} and bench.gossips() == []
    for name in ("a", "b", "c"):
        bench.joins(name)
    if bench.lower.joins:
        answer(bench, 1)
    assert tries_in(bench, 3600.0) == []


def test_neither_this_node_nor_its_address_nor_an_unusable_one_is_tried():
    known = {"me": "10.0.0.9:1", "renamed": "127.0.47.1:7946", "bad": "10.0.0.8", "a": "10.0.0.1:7946"}
    assert {*tries_in(SerfBench(restored=RestoredState(known)), 60.0)} == {A}


def test_alone_the_pauses_grow_up_to_a_few_seconds_and_warnings_come_less_and_less():
    bench = a_bench()
    assert [len(tries_in(bench, seconds)) for seconds in (0.1, 5.0, 50.0)] == [1, 3, 10]
    assert notices(bench, WARNING) == ["Failed to re-join any previously known node missing=3 error='refused'"]
    told = []
    while bench.now < 20000.0:
        tries_in(bench, 10.0)
        told += [bench.now] * len(notices(bench, WARNING))
    pauses = [round(later - earlier, -2) for earlier, later in pairwise(told)]
    assert pauses == sorted(pauses) and pauses[-1] == 3600.0 and len(told) < 12


def test_with_others_the_missing_are_tried_one_at_a_time_and_the_members_share_that_until_they_are_forgotten():
    bench = a_bench(reconnect_timeout_s=7200.0)
    for number in range(19):
        bench.joins("a" if not number else f"new{number}")
    answer(bench, 1)
    assert "rejoined a previously known node address=" in notices(bench, INFO)[0]
    tried = tries_in(bench, 590.0)
    assert 15 <= len(tried) <= 35 and {*tried[-2:]} <= {B, C}
    assert 5 <= len(tries_in(bench, 6000.0)) <= 35  # one in ten: two are missing, twenty are alive
    assert {"b", "c"} <= {*kept(bench).alive, *kept(bench).failed}
    tries_in(bench, 1500.0)
    assert not {"b", "c"} & {*kept(bench).alive, *kept(bench).failed}
    assert tries_in(bench, 3600.0) == []


def test_members_reaped_while_unreachable_are_tried_for_days_and_those_that_left_are_not():
    bench = SerfBench(reconnect_timeout_s=3600.0, tombstone_timeout_s=3600.0)
    for name in ("near", "far", "gone"):
        bench.joins(name)
    far = bench.lower.members.get("far").address
    bench.asks(ForceLeave("gone"))
    bench.leaves("gone")
    bench.leaves("far")
    while bench.info("far") is not None or bench.info("gone") is not None:
        tries_in(bench, 5.0)  # the usual reconnects
    assert set(tries_in(bench, 600.0)) == {far}
    bench.now += REAPED_KEPT_S
    tries_in(bench, 60.0)
    assert tries_in(bench, 600.0) == []


def test_alone_nobody_is_forgotten():
    bench = a_bench(reconnect_timeout_s=100.0)
    before = kept(bench).peers("me")
    tries_in(bench, 900.0)
    assert kept(bench).peers("me") == before and list(bench.serf.roster.table) == ["me"]


def test_a_node_on_its_way_out_looks_for_nobody():
    bench = a_bench()
    bench.asks(Leave())
    answer(bench)
    assert tries_in(bench, 3600.0) == []


def test_a_member_whose_address_belongs_to_another_one_now_is_not_searched():
    bench = a_bench()
    bench.joins("renamed").move(bytes([10, 0, 0, 1]), 7946)
    answer(bench)
    assert {*tries_in(bench, 60.0)} == {B, C}


# pings


def test_alone_all_addresses_are_pinged_each_second_and_all_are_tried_at_once_when_one_responds():
    bench = a_bench()
    tries_in(bench, 26.0)
    assert len(bench.lower.pinged) >= 20 and all(set(known) == {A, B, C} for known, _ in bench.lower.pinged)
    bench.joins("a")
    bench.lower.joins.clear()
    bench.lower.pinged.clear()
    assert {*tries_in(bench, 1.0)} == {B, C}
    tries_in(bench, 60.0)
    assert bench.lower.pinged == []


def test_a_node_whose_last_peer_failed_pings_it():
    bench = SerfBench()
    a, b = bench.joins("a"), bench.joins("b")
    bench.leaves("a")
    bench.runs_until(bench.now + 5.0)
    assert bench.lower.pinged == []
    bench.leaves("b")
    bench.runs_until(bench.now + 2 * PING_PAUSE_S)
    assert set(bench.lower.pinged[0][0]) == {a.address, b.address}


def test_only_some_of_very_many_are_pinged_at_once():
    bench = SerfBench(restored=RestoredState({f"n{number}": f"10.0.1.{number}:1" for number in range(200)}))
    bench.runs_until(bench.now + PING_PAUSE_S)
    ((known, _),) = bench.lower.pinged
    assert len(set(known)) == PINGED_AT_ONCE


# other sources


def test_an_address_from_elsewhere_is_tried_while_no_member_is_alive_there():
    bench, seed = SerfBench(), AddressSource("joined seed=x", pause_max_s=20.0)
    member = bench.joins("a")
    bench.serf.search.offer(seed, [member.address, B], bench.now, bench.out, delay_s=20.0)
    assert tries_in(bench, 19.0) == []
    assert {*tries_in(bench, 60.0)} == {B} == {*bench.serf.search.empty(seed)}
    assert (
        seed.addresses[B].last_failure.cause.kind is FailureKind.REFUSED
        and seed.addresses[B].failures == seed.failures > 3
    )
    assert 15.0 < bench.serf.search.next_attempt(seed) - bench.now + 20.0 < 45.0
    bench.serf.search.offer(seed, [], bench.now, bench.out)
    assert tries_in(bench, 60.0) == []
    assert seed not in bench.serf.search._sources  # noqa: SLF001


def test_the_first_contact_is_a_join_with_an_intent():
    bench, seed = SerfBench(), AddressSource("joined seed=x")
    bench.serf.search.offer(seed, [B], bench.now, bench.out)
    bench.runs_until(bench.now)
    bench.joins("b")
    answer(bench, 1)
    bench.runs_until(bench.now + 1.0)
    assert len(bench.gossips()) == 1 and notices(bench, INFO) == ["joined seed=x address=10.0.0.2:7946"]


def test_who_responds_at_a_translated_address_counts_until_a_member_goes():
    bench, seed = SerfBench(), AddressSource("joined seed=x")
    bench.serf.search.offer(seed, [B], bench.now, bench.out)
    bench.runs_until(bench.now)
    answer(bench, 1)
    assert seed.addresses[B].last_failure.cause.kind is FailureKind.ONLY_THIS_NODE and bench.serf.search.empty(
        seed
    ) == [B]
    bench.joins("a")
    bench.runs_until(bench.now + 1.0)
    answer(bench, 1)
    assert bench.serf.search.empty(seed) == []
    bench.leaves("a")
    assert bench.serf.search.empty(seed) == [B]


# another cluster


def move_in(bench: SerfBench, cluster: str = "", *keys: bytes) -> RestoredState:
    """What is kept when this node prepares to join `web1`."""
    bench.asks(AdoptCluster(list(keys), cluster, "web1", B))
    assert bench.replies() == [Reply(1)]
    return kept(bench)


def test_who_moves_to_another_cluster_forgets_the_old_one_and_remembers_who_invited_it():
    bench = a_bench()
    bench.joins("d")
    bench.leaves("d")
    restored = move_in(bench, "shop", bytes(32))
    assert list(bench.serf.roster.table) == ["me"] and bench.lower.config.cluster == "shop"
    assert (restored.alive["web1"], restored.failed, restored.cluster) == ("10.0.0.2:7946", {}, "shop")
    assert not {"a", "b", "c", "d"} & restored.alive.keys()
    bench.lower.joins.clear()
    assert tries_in(bench, 4.0) == 4 * [B]


def test_who_returns_to_its_own_cluster_forgets_nobody():
    bench = a_bench()
    bench.joins("d")
    bench.leaves("d")
    assert move_in(bench).alive["web1"] == "10.0.0.2:7946"
    assert bench.status("d") == "failed" and len(bench.serf.search.known) == 4


def test_nothing_changes_until_the_keys_are_written():
    disk = SlowDisk()
    bench = SerfBench(restored=RestoredState({"a": "10.0.0.1:7946"}), save_keys=disk.save)
    bench.asks(AdoptCluster([bytes(32)], "shop", "web1", B))
    assert bench.out == [] and list(bench.serf.search.known) == ["a"] and bench.lower.config.cluster == ""
    disk.asked[0][1]("No space left on device", bench.now, bench.out)
    assert bench.out == [Reply(1, error="No space left on device")]
    assert list(bench.serf.search.known) == ["a"] and bench.lower.config.cluster == ""
