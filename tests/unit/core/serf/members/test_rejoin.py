"""Tests for the search for members at known, seeded and discovered addresses."""

from __future__ import annotations

from itertools import pairwise

from gossipd.core.commands import AdoptCluster, ForceLeave, Leave
from gossipd.core.effects import INFO, WARNING, Notice, Reply
from gossipd.core.failures import ExchangeFailure, FailureKind, JoinFailure
from gossipd.core.serf.members.departures import MISSING_KEPT_S
from gossipd.core.serf.members.rejoin import PING_PAUSE_S, PINGS_PER_ROUND, AddressSource
from gossipd.core.serf.messages import EventSlot, PushPullState, encode_push_pull
from gossipd.core.serf.snapshot import RestoredState
from tests.support.serf import SerfBench, SlowDisk, replay

A, B, C = ("10.0.0.1", 7946), ("10.0.0.2", 7946), ("10.0.0.3", 7946)


def saved_state(bench: SerfBench) -> RestoredState:
    assert bench.serf.snapshot is not None
    return replay(bench.serf.snapshot.serializer()())


def make_bench(**settings: object) -> SerfBench:
    """Return a restarted node. In its snapshot a and b are alive, and c has failed."""
    restored = RestoredState({"a": "10.0.0.1:7946", "b": "10.0.0.2:7946"}, failed={"c": "10.0.0.3:7946"})
    bench = SerfBench(restored=restored, **settings)
    bench.run_until(bench.now)
    return bench


def finish_join(bench: SerfBench, reached: int = 0) -> tuple[str, int]:
    """Finish the only join in progress, and return its address."""
    ((addresses, done),) = bench.memberlist.joins
    bench.memberlist.joins.clear()
    done(
        reached,
        [] if reached else [JoinFailure(("10.0.0.9", 7946), ExchangeFailure(FailureKind.REFUSED))],
        bench.now,
        bench.out,
    )
    (address,) = addresses
    return address


def notices(bench: SerfBench, level: int) -> list[str]:
    return [notice.text for notice in bench.take_effects(Notice) if notice.level == level]


def attempts_within(bench: SerfBench, seconds: float) -> list[tuple[str, int]]:
    """Run for `seconds`, let every join fail, and return the addresses that were tried."""
    tried, end = [], bench.now + seconds
    while bench.now < end:
        if bench.memberlist.joins:
            tried.append(finish_join(bench))
        bench.run_until(min(end, max(bench.now, bench.serf.next_deadline())))
    return tried


# known nodes


def test_known_members_are_tried_in_turn_without_an_intent_until_they_have_joined():
    bench = make_bench()
    tried = attempts_within(bench, 30.0)
    assert {*tried[:3]} == {*tried[3:6]} == {A, B, C} and bench.drain_broadcasts() == []
    for name in ("a", "b", "c"):
        bench.member_joins(name)
    if bench.memberlist.joins:
        finish_join(bench, 1)
    assert attempts_within(bench, 3600.0) == []


def test_neither_this_node_nor_its_address_nor_an_unusable_one_is_tried():
    known = {"me": "10.0.0.9:1", "renamed": "127.0.47.1:7946", "bad": "10.0.0.8", "a": "10.0.0.1:7946"}
    assert {*attempts_within(SerfBench(restored=RestoredState(known)), 60.0)} == {A}


def test_alone_the_pauses_grow_up_to_a_few_seconds_and_warnings_come_less_and_less():
    bench = make_bench()
    assert [len(attempts_within(bench, seconds)) for seconds in (0.1, 5.0, 50.0)] == [1, 3, 10]
    error = "Failed to join 10.0.0.9: dial tcp 10.0.0.9:7946: connect: connection refused"
    assert notices(bench, WARNING) == [f"Failed to re-join any previously known node missing=3 error={error!r}"]
    delivered = []
    while bench.now < 20000.0:
        attempts_within(bench, 10.0)
        delivered += [bench.now] * len(notices(bench, WARNING))
    pauses = [round(later - earlier, -2) for earlier, later in pairwise(delivered)]
    assert pauses == sorted(pauses) and pauses[-1] == 3600.0 and len(delivered) < 12


def test_with_others_the_missing_are_tried_one_at_a_time_and_the_members_share_that_until_they_are_forgotten():
    bench = make_bench(reconnect_timeout_s=7200.0)
    for number in range(19):
        bench.member_joins("a" if not number else f"new{number}")
    finish_join(bench, 1)
    assert "rejoined a previously known node address=" in notices(bench, INFO)[0]
    tried = attempts_within(bench, 590.0)
    assert 15 <= len(tried) <= 35 and {*tried[-2:]} <= {B, C}
    assert 5 <= len(attempts_within(bench, 6000.0)) <= 35  # one in ten: two are missing, twenty are alive
    assert {"b", "c"} <= {*saved_state(bench).alive, *saved_state(bench).failed}
    attempts_within(bench, 1500.0)
    assert not {"b", "c"} & {*saved_state(bench).alive, *saved_state(bench).failed}
    assert attempts_within(bench, 3600.0) == []


def test_members_reaped_while_unreachable_are_tried_for_days_and_those_that_left_are_not():
    bench = SerfBench(reconnect_timeout_s=3600.0, tombstone_timeout_s=3600.0)
    for name in ("near", "far", "gone"):
        bench.member_joins(name)
    far = bench.memberlist.members.get("far").address
    bench.run_command(ForceLeave("gone"))
    bench.member_goes_down("gone")
    bench.member_goes_down("far")
    while bench.member("far") is not None or bench.member("gone") is not None:
        attempts_within(bench, 5.0)  # the usual reconnects
    assert set(attempts_within(bench, 600.0)) == {far}
    bench.now += MISSING_KEPT_S
    attempts_within(bench, 60.0)
    assert attempts_within(bench, 600.0) == []


def test_the_searched_addresses_are_those_of_members_not_yet_found_with_their_last_failures():
    bench = make_bench()
    tried = finish_join(bench)
    searched = bench.serf.rejoiner.searched_addresses()
    assert {address: failure is not None for address, failure in searched.items()} == {
        address: address == tried for address in (A, B, C)
    }
    bench.member_joins("b")
    assert list(bench.serf.rejoiner.searched_addresses()) == [A, C]


def test_a_node_that_is_alone_forgets_no_member():
    bench = make_bench(reconnect_timeout_s=100.0)
    before = saved_state(bench).peers("me")
    attempts_within(bench, 900.0)
    assert saved_state(bench).peers("me") == before and list(bench.serf.roster.table) == ["me"]


def test_a_leaving_node_makes_no_attempts():
    bench = make_bench()
    bench.run_command(Leave())
    finish_join(bench)
    assert attempts_within(bench, 3600.0) == []


def test_a_member_whose_address_belongs_to_another_one_now_is_not_searched():
    bench = make_bench()
    bench.member_joins("renamed").move(bytes([10, 0, 0, 1]), 7946)
    finish_join(bench)
    assert {*attempts_within(bench, 60.0)} == {B, C}


# pings


def test_alone_all_addresses_are_pinged_each_second_and_all_are_tried_at_once_when_one_responds():
    bench = make_bench()
    attempts_within(bench, 26.0)
    assert len(bench.memberlist.pinged) >= 20 and all(set(known) == {A, B, C} for known, _ in bench.memberlist.pinged)
    bench.member_joins("a")
    bench.memberlist.joins.clear()
    bench.memberlist.pinged.clear()
    assert {*attempts_within(bench, 1.0)} == {B, C}
    attempts_within(bench, 60.0)
    assert bench.memberlist.pinged == []


def test_a_node_whose_last_peer_failed_pings_it():
    bench = SerfBench()
    a, b = bench.member_joins("a"), bench.member_joins("b")
    bench.member_goes_down("a")
    bench.run_until(bench.now + 5.0)
    assert bench.memberlist.pinged == []
    bench.member_goes_down("b")
    bench.run_until(bench.now + 2 * PING_PAUSE_S)
    assert set(bench.memberlist.pinged[0][0]) == {a.address, b.address}


def test_only_some_of_very_many_are_pinged_at_once():
    bench = SerfBench(restored=RestoredState({f"n{number}": f"10.0.1.{number}:1" for number in range(200)}))
    bench.run_until(bench.now + PING_PAUSE_S)
    ((known, _),) = bench.memberlist.pinged
    assert len(set(known)) == PINGS_PER_ROUND


# other sources


def test_an_address_from_elsewhere_is_tried_while_no_member_is_alive_there():
    bench, seed = SerfBench(), AddressSource("joined seed=x", pause_max_s=20.0)
    member = bench.member_joins("a")
    bench.serf.rejoiner.offer(seed, [member.address, B], bench.now, bench.out, delay_s=20.0)
    assert attempts_within(bench, 19.0) == []
    assert {*attempts_within(bench, 60.0)} == {B} == {*bench.serf.rejoiner.vacant_addresses(seed)}
    assert (
        seed.addresses[B].last_failure.cause.kind is FailureKind.REFUSED
        and seed.addresses[B].failures == seed.failures > 3
    )
    assert 15.0 < bench.serf.rejoiner.next_attempt_at(seed) - bench.now + 20.0 < 45.0
    bench.serf.rejoiner.offer(seed, [], bench.now, bench.out)
    assert attempts_within(bench, 60.0) == []
    assert seed not in bench.serf.rejoiner._sources  # noqa: SLF001


def test_the_first_contact_is_a_join_with_an_intent():
    bench, seed = SerfBench(), AddressSource("joined seed=x")
    bench.serf.rejoiner.offer(seed, [B], bench.now, bench.out)
    bench.run_until(bench.now)
    bench.member_joins("b")
    finish_join(bench, 1)
    bench.run_until(bench.now + 1.0)
    assert len(bench.drain_broadcasts()) == 1 and notices(bench, INFO) == ["joined seed=x address=10.0.0.2:7946"]


def test_a_translated_address_counts_as_occupied_until_a_member_departs():
    bench, seed = SerfBench(), AddressSource("joined seed=x")
    bench.serf.rejoiner.offer(seed, [B], bench.now, bench.out)
    bench.run_until(bench.now)
    finish_join(bench, 1)
    assert seed.addresses[
        B
    ].last_failure.cause.kind is FailureKind.ONLY_THIS_NODE and bench.serf.rejoiner.vacant_addresses(seed) == [B]
    bench.member_joins("a")
    bench.run_until(bench.now + 1.0)
    finish_join(bench, 1)
    assert bench.serf.rejoiner.vacant_addresses(seed) == []
    bench.member_goes_down("a")
    assert bench.serf.rejoiner.vacant_addresses(seed) == [B]


# another cluster


def adopt_cluster(bench: SerfBench, cluster: str = "", *keys: bytes) -> RestoredState:
    """Adopt the cluster of the member web1, and return the resulting snapshot."""
    bench.run_command(AdoptCluster(list(keys), cluster, "web1", B))
    assert bench.replies() == [Reply(1)]
    return saved_state(bench)


def test_a_node_that_moves_to_another_cluster_forgets_the_old_one_and_remembers_who_invited_it():
    bench = make_bench()
    bench.member_joins("d")
    bench.member_goes_down("d")
    restored = adopt_cluster(bench, "shop", bytes(32))
    assert list(bench.serf.roster.table) == ["me"] and bench.memberlist.config.cluster == "shop"
    assert (restored.alive["web1"], restored.failed, restored.cluster) == ("10.0.0.2:7946", {}, "shop")
    assert not {"a", "b", "c", "d"} & restored.alive.keys()
    bench.memberlist.joins.clear()
    assert attempts_within(bench, 4.0) == 4 * [B]


def test_a_node_that_returns_to_its_own_cluster_forgets_nobody():
    bench = make_bench()
    bench.member_joins("d")
    bench.member_goes_down("d")
    assert adopt_cluster(bench).alive["web1"] == "10.0.0.2:7946"
    assert bench.status("d") == "failed" and len(bench.serf.departures.searched) == 4


def test_a_member_that_is_up_is_not_searched_for_after_its_invitation():
    bench = SerfBench()
    bench.member_joins("web1")
    adopt_cluster(bench)
    assert list(bench.serf.departures) == []


def test_nothing_changes_until_the_keys_are_written():
    disk = SlowDisk()
    bench = SerfBench(restored=RestoredState({"a": "10.0.0.1:7946"}), save_keys=disk.save)
    bench.run_command(AdoptCluster([bytes(32)], "shop", "web1", B))
    assert bench.out == [] and list(bench.serf.departures.searched) == ["a"] and bench.memberlist.config.cluster == ""
    disk.writes[0][1]("No space left on device", bench.now, bench.out)
    assert bench.out == [Reply(1, error="No space left on device")]
    assert list(bench.serf.departures.searched) == ["a"] and bench.memberlist.config.cluster == ""


# Back-off, pings and replay


def test_a_successful_attempt_clears_the_failures_of_its_address_and_source():
    bench = SerfBench()
    seed = AddressSource("joined seed=x")
    bench.member_joins("a")
    bench.serf.rejoiner.offer(seed, [B], bench.now, bench.out)
    attempts_within(bench, 2.0)
    assert seed.addresses[B].failures > 0
    bench.run_until(bench.serf.rejoiner.next_attempt_at(seed))
    finish_join(bench, 1)
    assert (seed.addresses[B].failures, seed.addresses[B].last_failure, seed.failures) == (0, None, 0)


def test_a_source_can_exclude_its_addresses_from_the_pings():
    bench = SerfBench()
    bench.serf.rejoiner.offer(AddressSource("joined seed=x"), [A], bench.now, bench.out)
    bench.serf.rejoiner.offer(AddressSource("discovered", pinged=False), [B], bench.now, bench.out)
    bench.run_until(bench.now + PING_PAUSE_S)
    assert [addresses for addresses, _ in bench.memberlist.pinged] == [[A]]


def test_a_rejoin_delivers_the_user_events_that_this_node_has_missed():
    bench = SerfBench(restored=RestoredState({"me": "127.0.47.1:7946", "a": "10.0.0.1:7946"}))
    bench.run_until(bench.now)
    state = PushPullState(1, {}, [], 8, 1, [EventSlot(7, [("deploy", None)])])
    bench.serf.merge_remote_state(encode_push_pull(state), True, bench.now, bench.out)
    assert bench.take_summaries() == ["user:deploy:@7 cc=false"]
