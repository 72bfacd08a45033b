"""Tests for the search for members at known, seeded and discovered addresses."""

from __future__ import annotations

from itertools import pairwise

import pytest

from gossipd.core.commands import AdoptCluster, ForceLeave, Leave
from gossipd.core.effects import DEBUG, INFO, WARNING, Notice, Reply
from gossipd.core.failures import ExchangeFailure, FailureKind, JoinFailure
from gossipd.core.serf.members.departures import MISSING_KEPT_S
from gossipd.core.serf.members.rejoin import FIRST_PAUSE_S, PING_PAUSE_S, PINGS_PER_ROUND, SHARED_AFTER_S, AddressSource
from gossipd.core.serf.members.roster import LEAVING_MAX_S
from gossipd.core.serf.messages import (
    EventSlot,
    JoinIntent,
    LeaveIntent,
    PushPullState,
    encode_join,
    encode_leave,
    encode_push_pull,
)
from gossipd.core.serf.snapshot.restored_state import RestoredState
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
    bench = SerfBench(restored=RestoredState(known | {"on this host": "127.0.47.1:7947"}))
    assert {*attempts_within(bench, 60.0)} == {A, ("127.0.47.1", 7947)}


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
    # Only the address of c is known, so no later start searches for it.
    assert list(saved_state(bench).failed) == ["b"]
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
    searched = bench.serf.members.rejoiner.searched_addresses()
    assert {address: failure is not None for address, failure in searched.items()} == {
        address: address == tried for address in (A, B, C)
    }
    bench.member_joins("b")
    assert list(bench.serf.members.rejoiner.searched_addresses()) == [A, C]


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
    bench.member_joins("on the host of b").move(bytes([10, 0, 0, 2]), 7947)
    finish_join(bench)
    attempts_within(bench, 1.0)
    assert sorted(bench.serf.departures.searched) == ["b", "c"] and "a" in saved_state(bench).alive
    assert {*attempts_within(bench, 60.0)} == {B, C} and "a" not in saved_state(bench).peers("me")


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


def test_the_pings_stop_when_no_address_is_left_or_a_leaving_member_turns_out_to_stay():
    for stays in (False, True):
        bench = SerfBench()
        for name in "ab":
            bench.member_joins(name)
        bench.receive_message(encode_leave(LeaveIntent(3, "b")))
        bench.member_goes_down("a")
        bench.receive_message(encode_join(JoinIntent(4, "b")) if stays else encode_leave(LeaveIntent(4, "a")))
        bench.run_until(bench.now + 3 * PING_PAUSE_S)
        assert bench.memberlist.pinged == []


def test_only_some_of_very_many_are_pinged_at_once():
    bench = SerfBench(restored=RestoredState({f"n{number}": f"10.0.1.{number}:1" for number in range(200)}))
    bench.run_until(bench.now + PING_PAUSE_S)
    ((known, _),) = bench.memberlist.pinged
    assert len(set(known)) == PINGS_PER_ROUND


# other sources


def test_an_address_from_elsewhere_is_tried_while_no_member_is_alive_there():
    bench, seed = SerfBench(), AddressSource("joined seed=x", pause_max_s=20.0)
    member = bench.member_joins("a")
    bench.serf.members.rejoiner.offer(seed, [member.address, B], bench.now, bench.out, delay_s=20.0)
    assert attempts_within(bench, 19.0) == []
    assert {*attempts_within(bench, 60.0)} == {B} == {*bench.serf.members.rejoiner.vacant_addresses(seed)}
    assert (
        seed.addresses[B].last_failure.cause.kind is FailureKind.REFUSED
        and seed.addresses[B].failures == seed.failures > 3
    )
    assert 15.0 < bench.serf.members.rejoiner.next_attempt_at(seed) - bench.now + 20.0 < 45.0
    bench.serf.members.rejoiner.offer(seed, [], bench.now, bench.out)
    assert attempts_within(bench, 60.0) == []
    assert seed not in bench.serf.members.rejoiner._sources  # noqa: SLF001


def test_the_first_contact_is_a_join_with_an_intent():
    bench, seed = SerfBench(), AddressSource("joined seed=x")
    bench.serf.members.rejoiner.offer(seed, [B], bench.now, bench.out)
    bench.run_until(bench.now)
    bench.member_joins("b")
    finish_join(bench, 1)
    bench.run_until(bench.now + 1.0)
    assert len(bench.drain_broadcasts()) == 1 and notices(bench, INFO) == ["joined seed=x address=10.0.0.2:7946"]


def test_an_address_whose_node_is_not_listed_there_is_tried_once_more():
    bench, seed = SerfBench(), AddressSource("joined seed=x")
    bench.member_joins("a")
    bench.serf.members.rejoiner.offer(seed, [B], bench.now, bench.out)
    bench.run_until(bench.now)
    for next_attempt in B, None:
        finish_join(bench, 1)
        bench.run_until(bench.now + LEAVING_MAX_S - 1)
        assert seed.current_attempt is None
        bench.run_until(bench.now + 2)
        assert seed.current_attempt == next_attempt
    assert not seed.addresses[B].is_recheck  # The attempt after the next departure is checked again too.


def test_a_translated_address_counts_as_occupied_until_a_member_departs():
    bench, seed = SerfBench(), AddressSource("joined seed=x")
    bench.serf.members.rejoiner.offer(seed, [B], bench.now, bench.out)
    bench.run_until(bench.now)
    finish_join(bench, 1)
    assert seed.addresses[
        B
    ].last_failure.cause.kind is FailureKind.ONLY_THIS_NODE and bench.serf.members.rejoiner.vacant_addresses(seed) == [
        B
    ]
    bench.member_joins("a")
    bench.run_until(bench.now + 1.0)
    finish_join(bench, 1)
    assert bench.serf.members.rejoiner.vacant_addresses(seed) == []
    bench.member_updates("a", {"v": "2"})
    assert bench.serf.members.rejoiner.vacant_addresses(seed) == []
    bench.member_goes_down("a")
    assert bench.serf.members.rejoiner.vacant_addresses(seed) == [B]
    bench.member_joins("a")
    bench.run_until(bench.now + FIRST_PAUSE_S)
    finish_join(bench, 1)
    assert bench.serf.members.rejoiner.vacant_addresses(seed) == []
    bench.member_goes_down("a")
    assert bench.serf.members.rejoiner.vacant_addresses(seed) == [B]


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
    bench.serf.members.rejoiner.offer(seed, [B], bench.now, bench.out)
    attempts_within(bench, 2.0)
    assert seed.addresses[B].failures > 0
    bench.run_until(bench.serf.members.rejoiner.next_attempt_at(seed))
    finish_join(bench, 1)
    assert (seed.addresses[B].failures, seed.addresses[B].last_failure, seed.failures) == (0, None, 0)


def fail_next_attempt(bench: SerfBench, source: AddressSource) -> None:
    bench.run_until(bench.serf.members.rejoiner.next_attempt_at(source))
    finish_join(bench)


@pytest.mark.parametrize("is_alone", [False, True])
@pytest.mark.parametrize("failure_text", ["", "cannot join seed=x"])
def test_a_source_with_a_failure_text_warns_at_its_third_failure_and_then_keeps_quiet(failure_text, is_alone):
    bench, seed = SerfBench(), AddressSource("joined seed=x", failure_text)
    if not is_alone:
        bench.member_joins("a")
    bench.serf.members.rejoiner.offer(seed, [B], bench.now, bench.out)
    levels = []
    for _ in range(4):
        fail_next_attempt(bench, seed)
        levels.append([notice.level for notice in bench.take_effects(Notice)])
    assert levels == ([[], [], [WARNING], [DEBUG]] if failure_text else [[], [], [], []])
    assert seed.addresses[B].last_failure.cause.kind is FailureKind.REFUSED


@pytest.mark.parametrize(("is_alone", "warnings"), [(False, 0), (True, 1)])
def test_only_a_node_that_is_alone_warns_of_known_members_that_it_cannot_reach(is_alone, warnings):
    bench = make_bench()
    if not is_alone:
        bench.member_joins("a")
    assert len(attempts_within(bench, 5.0)) >= 3 and len(notices(bench, WARNING)) == warnings


def test_an_attempt_that_never_ends_is_replaced_after_twice_the_stream_timeout():
    bench, seed = SerfBench(), AddressSource("joined seed=x", pause_max_s=1.0)
    rejoiner = bench.serf.members.rejoiner
    rejoiner.offer(seed, [B], bench.now, bench.out)
    bench.run_until(bench.now)
    rejoiner.offer(seed, [B], bench.now, bench.out)  # This starts no second attempt.
    assert seed.current_attempt == B
    assert rejoiner.next_attempt_at(seed) == bench.now + 2 * bench.memberlist.config.tcp_timeout_s
    rejoiner.offer(seed, [C], bench.now, bench.out)
    assert finish_join(bench) == B and seed.current_attempt is None


def test_the_back_off_starts_over_when_this_node_moves_or_finds_company_or_nothing_is_vacant():
    bench, seed = SerfBench(), AddressSource("joined seed=x")
    rejoiner = bench.serf.members.rejoiner
    rejoiner.offer(seed, [B], bench.now, bench.out)
    fail_next_attempt(bench, seed)
    bench.serf.members.move_to(bytes([127, 0, 48, 1]), 7946, bench.now, bench.out)
    assert (seed.failures, rejoiner.next_attempt_at(seed), rejoiner.has_met_member) == (0, bench.now, False)
    fail_next_attempt(bench, seed)
    bench.member_joins("a")
    assert (seed.failures, rejoiner.next_attempt_at(seed), rejoiner.has_met_member) == (
        0,
        bench.now + FIRST_PAUSE_S,
        True,
    )
    fail_next_attempt(bench, seed)
    bench.member_joins("b").move(bytes([10, 0, 0, 2]), 7946)
    assert seed.failures == 1
    bench.run_until(rejoiner.next_attempt_at(seed))
    assert seed.failures == 0


@pytest.mark.parametrize("earlier", [[], [A]], ids=["after an empty offer", "beside a dead address"])
def test_a_new_address_gets_its_whole_delay_although_an_attempt_is_due_sooner(earlier):
    bench = SerfBench()
    rejoiner, source = bench.serf.members.rejoiner, AddressSource("discovered", pinged=False)
    rejoiner.offer(source, earlier, bench.now, bench.out, delay_s=1.0)
    assert attempts_within(bench, 0.9) == []
    rejoiner.offer(source, [*earlier, B], bench.now, bench.out, delay_s=1.0)
    assert {*attempts_within(bench, 0.99)} == {*earlier}
    rejoiner.offer(source, [*earlier, B], bench.now, bench.out, delay_s=5.0)  # A repeated offer postpones nothing.
    assert B in attempts_within(bench, 1.5)


def test_offering_addresses_again_keeps_their_history_and_the_time_of_the_next_ping():
    bench, seed, other = SerfBench(), AddressSource("joined seed=x"), AddressSource("discovered")
    started = bench.now
    bench.serf.members.rejoiner.offer(seed, [B], bench.now, bench.out)
    fail_next_attempt(bench, seed)
    bench.run_until(started + PING_PAUSE_S - 0.1)
    for source in (seed, other):
        bench.serf.members.rejoiner.offer(source, [B], bench.now, bench.out, delay_s=5.0)
    assert bench.serf.members.rejoiner.searched_addresses()[B].cause.kind is FailureKind.REFUSED
    assert bench.memberlist.pinged == []
    bench.run_until(started + PING_PAUSE_S)
    assert len(bench.memberlist.pinged) == 1


def test_the_member_that_invited_this_node_is_searched_after_a_short_pause_and_also_in_company():
    bench = SerfBench(reconnect_interval_s=1.0)
    bench.member_joins("a")
    adopt_cluster(bench)
    assert attempts_within(bench, FIRST_PAUSE_S - 0.01) == []
    assert 9 <= len(attempts_within(bench, 10.0)) <= 13  # The pauses grow only to the reconnect interval.


def test_members_share_the_search_for_known_members_after_a_while_but_not_that_for_seeds():
    bench, seed = make_bench(now=5000.0, reconnect_interval_s=1.0), AddressSource("joined seed=x", pause_max_s=1.0)
    for name in ("a", "b", *(f"n{number}" for number in range(17))):
        bench.member_joins(name)
    bench.serf.members.rejoiner.offer(seed, [A], bench.now, bench.out)
    tried = []
    for _ in range(2):
        for _ in range(40):
            bench.run_until(bench.now + 0.5)
            joins, bench.memberlist.joins = bench.memberlist.joins, []
            for (address,), done in joins:
                done(0, [JoinFailure(address, ExchangeFailure(FailureKind.REFUSED))], bench.now, bench.out)
                tried.append((address, bench.now > 5000.0 + SHARED_AFTER_S))
        bench.now += SHARED_AFTER_S
    assert min(tried.count(key) for key in ((A, False), (C, False), (A, True))) >= 12 and tried.count((C, True)) <= 5


def test_a_source_can_exclude_its_addresses_from_the_pings():
    bench = SerfBench()
    bench.serf.members.rejoiner.offer(AddressSource("joined seed=x"), [A], bench.now, bench.out)
    bench.serf.members.rejoiner.offer(AddressSource("discovered", pinged=False), [B], bench.now, bench.out)
    bench.run_until(bench.now + PING_PAUSE_S)
    assert [addresses for addresses, _ in bench.memberlist.pinged] == [[A]]


def test_a_rejoin_delivers_the_user_events_that_this_node_has_missed():
    bench = SerfBench(restored=RestoredState({"me": "127.0.47.1:7946", "a": "10.0.0.1:7946"}))
    bench.run_until(bench.now)
    state = PushPullState(1, {}, [], 8, 1, [EventSlot(7, [("deploy", None)])])
    bench.serf.merge_remote_state(encode_push_pull(state), True, bench.now, bench.out)
    assert bench.take_summaries() == ["user:deploy:@7 cc=false"]


@pytest.mark.parametrize(
    ("has_met_member", "wants_replay", "events", "intents"),
    [(False, False, 0, 1), (False, True, 1, 1), (True, False, 1, 0)],
    ids=["first contact", "first contact with replay", "later contact"],
)
def test_only_a_first_contact_sends_an_intent_and_skips_earlier_events(has_met_member, wants_replay, events, intents):
    bench = SerfBench()
    if has_met_member:
        bench.member_joins("a")
        bench.events()
    if wants_replay:
        bench.serf.members.rejoiner.replay = True
    bench.serf.members.rejoiner.offer(AddressSource("joined seed=x"), [B], bench.now, bench.out)
    bench.run_until(bench.now)
    state = PushPullState(1, {}, [], 8, 1, [EventSlot(7, [("deploy", None)])])
    bench.serf.merge_remote_state(encode_push_pull(state), True, bench.now, bench.out)
    finish_join(bench, 1)
    assert (len(bench.events()), len(bench.drain_broadcasts())) == (events, intents)


def test_a_member_of_the_snapshot_that_is_reported_as_failed_has_not_been_met():
    bench = make_bench()
    bench.serf.missed_departures.report(bench.now, bench.out)
    assert bench.status("a") == "failed" and not bench.serf.members.rejoiner.has_met_member


@pytest.mark.parametrize(("pause_max_s", "longest_s"), [(30.0, 30.0), (3600.0, 256.0)])
def test_the_pause_doubles_ten_times_at_most_and_varies_by_a_fifth(pause_max_s, longest_s):
    bench, seed = SerfBench(), AddressSource("joined seed=x", pause_max_s=pause_max_s)
    bench.member_joins("a")
    bench.serf.members.rejoiner.offer(seed, [B], bench.now, bench.out)
    factors = []
    for failures in range(1, 61):
        fail_next_attempt(bench, seed)
        factors.append(
            (bench.serf.members.rejoiner.next_attempt_at(seed) - bench.now) / min(0.25 * 2**failures, longest_s)
        )
    assert 0.8 <= min(factors) < 0.85 and 1.15 < max(factors) <= 1.2


def test_the_pings_are_a_second_apart_give_or_take_a_fifth_and_end_with_a_leave():
    bench, pinged_at = make_bench(), []
    bench.memberlist.ping_and_join = lambda addresses, done, now, out: pinged_at.append(now)
    bench.run_until(bench.now + 60.0)
    bench.run_command(Leave())
    bench.run_until(bench.now + 5.0)
    pauses = [later - earlier for earlier, later in pairwise(pinged_at)]
    assert 0.8 <= min(pauses) < 0.85 and 1.15 < max(pauses) <= 1.2 and pinged_at[-1] <= 160.0


@pytest.mark.parametrize(("leaves", "pings"), [(False, 1), (True, 0)])
def test_the_first_ping_follows_the_failure_of_the_last_peer_after_a_short_pause(leaves, pings):
    bench = SerfBench()
    bench.member_joins("a")
    if leaves:
        bench.receive_message(encode_leave(LeaveIntent(3, "a")))
    bench.member_goes_down("a")
    bench.run_until(bench.now + 1.24)
    assert bench.memberlist.pinged == []
    bench.run_until(bench.now + 0.02)
    assert len(bench.memberlist.pinged) == pings


def test_a_member_that_leaves_makes_a_translated_address_vacant_too():
    bench, seed = SerfBench(), AddressSource("joined seed=x")
    bench.member_joins("a")
    bench.serf.members.rejoiner.offer(seed, [B], bench.now, bench.out)
    bench.run_until(bench.now)
    finish_join(bench, 1)
    bench.receive_message(encode_leave(LeaveIntent(3, "a")))
    assert bench.serf.members.rejoiner.searched_addresses() == {}
    bench.member_goes_down("a")
    assert bench.serf.members.rejoiner.searched_addresses() == {B: None}


def test_a_node_whose_peers_are_all_leaving_shares_the_search_with_none_of_them():
    bench = make_bench(reconnect_interval_s=1.0)
    bench.now += SHARED_AFTER_S
    for number in range(30):
        bench.member_joins(f"n{number}")
        bench.receive_message(encode_leave(LeaveIntent(3, f"n{number}")))
    assert len(attempts_within(bench, 10.0)) >= 9


def test_the_attempts_that_a_node_leaves_to_others_lengthen_its_pauses_too():
    bench = make_bench()
    bench.now += SHARED_AFTER_S
    for number in range(60):
        bench.member_joins(f"n{number}")
    finish_join(bench)
    attempts_within(bench, 60.0)
    started = bench.now
    for _ in range(4):
        bench.run_until(bench.serf.next_deadline())
    assert bench.now - started > 15.0


def test_the_failures_at_all_addresses_of_a_source_add_up_to_a_warning_that_counts_the_vacant_ones():
    bench, seed = SerfBench(), AddressSource("joined seed=x", "cannot join seed=x")
    bench.serf.members.rejoiner.offer(seed, [bench.member_joins("a").address, B, C], bench.now, bench.out)
    for _ in range(3):
        fail_next_attempt(bench, seed)
    assert [text.partition(" error=")[0] for text in notices(bench, WARNING)] == ["cannot join seed=x missing=2"]
    assert bench.serf.members.rejoiner.next_attempt_at(seed) - bench.now == pytest.approx(2.0, abs=0.4)
