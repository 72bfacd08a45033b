"""What the membership layer offers to the Serf layer: joins, messages about this node, and user messages."""

from __future__ import annotations

from math import inf

import pytest

from gossipd.core.failures import ExchangeFailure, FailureKind, JoinFailure
from gossipd.core.swim.table import ALIVE, DEAD, SUSPECT
from gossipd.core.wire.messages import Ack, Dead, Nack, Ping, PushPull, User
from tests.support.swim import NON_MEMBER, Bench, alive

ADDRESSES = [(f"192.0.2.{number}", 7946) for number in range(1, 6)]


def quiet_bench(**settings: object) -> Bench:
    bench = Bench(probe_interval_s=0, push_pull_interval_s=0, **settings)
    bench.clear_broadcasts()
    return bench


@pytest.mark.parametrize(("packet_bytes", "longest"), [(1400, 1395), (512, 1299)])
def test_the_longest_user_message_fills_a_packet_unless_packets_are_small(packet_bytes: int, longest: int) -> None:
    assert Bench(packet_bytes=packet_bytes).memberlist.gossip_bytes_max == longest


@pytest.mark.parametrize(("eager", "deadline"), [(True, 10.0), (False, inf)])
def test_a_user_message_has_eager_copies_only_if_they_are_enabled(eager: bool, deadline: float) -> None:
    bench = quiet_bench(eager=eager)
    bench.memberlist.queue_user(bench.users, b"x", 10.0)
    assert bench.users.eager_deadline() == deadline


def test_direct_messages_also_reach_a_node_that_is_not_a_member() -> None:
    bench = quiet_bench()
    bench.memberlist.send_own_alive(NON_MEMBER, bench.out)
    bench.memberlist.send_user(NON_MEMBER, b"x", bench.out)
    assert bench.packets() == [(NON_MEMBER, alive("me", addr=bench.config.addr)), (NON_MEMBER, User(b"x"))]


def test_an_announcement_goes_directly_to_the_members_that_are_up_and_is_gossiped_too() -> None:
    bench = quiet_bench()
    bea, cal = bench.add("bea", "cal")
    cal.set_state(DEAD, 0.0, "")
    bench.delegate.meta = b"new"
    bench.memberlist.announce(1.0, bench.out)
    assert bench.packets() == [(bea.address, alive("me", 2, b"new", bench.config.addr))]
    assert len(bench.states.queue) == 1


def test_a_message_about_this_node_is_sent_directly_and_gossiped_without_being_applied() -> None:
    bench = quiet_bench()
    (bea,) = bench.add("bea")
    copy = (bea.address, Dead(5, "me", "me"))
    bench.memberlist.broadcast_own(Dead(5, "me", "me"), 1.0, bench.out)
    assert bench.packets() == [copy]
    bench.run(1.0)
    assert bench.packets() == [copy, copy] and bench.memberlist.local.state == ALIVE


@pytest.mark.parametrize(("others", "at_once"), [((), [1.0]), (("bea",), [])])
def test_an_update_of_the_metadata_is_done_at_once_only_without_other_members(others, at_once: list[float]) -> None:
    bench, done = quiet_bench(), []
    bench.add(*others)
    bench.memberlist.update_meta(done.append, 1.0, bench.out)
    assert done == at_once
    bench.run(3.0)
    assert len(done) == 1


def test_the_first_three_addresses_that_acknowledge_are_joined_when_all_pings_have_ended() -> None:
    bench, results = quiet_bench(), []
    bench.memberlist.ping_and_join(ADDRESSES, lambda *result: results.append(result[:2]), 1.0, bench.out)
    for address in reversed(ADDRESSES[1:]):
        (ping,) = bench.sent(Ping, address)
        bench.prober.on_ack(Ack(ping.seq), address, 1.1, bench.out)
    bench.run(1.49)
    assert bench.exchanges("sync") == []
    bench.run(1.5)
    assert [exchange.to for exchange in bench.exchanges("sync")] == [ADDRESSES[4], ADDRESSES[3], ADDRESSES[2]]
    for exchange in bench.exchanges("sync"):
        bench.memberlist.exchanges.on_finished(exchange.id, PushPull(True), None, 1.6, bench.out)
    assert results == [(3, [])]


@pytest.mark.parametrize("addresses", [[], ADDRESSES[:2]], ids=["none", "silent"])
def test_no_address_is_joined_if_none_acknowledges(addresses) -> None:
    bench, results = quiet_bench(), []
    bench.memberlist.ping_and_join(addresses, lambda *result: results.append(result[:2]), 1.0, bench.out)
    bench.run(1.5)
    assert results == [(0, [JoinFailure(address, ExchangeFailure(FailureKind.NO_ACK)) for address in addresses])]
    assert bench.exchanges("sync") == []


@pytest.mark.parametrize(
    ("reply", "window_s", "second_sync"),
    [(PushPull(True), (3.0, 3.0), 4.0), (PushPull(True), (0.0, 0.0), inf), (None, (3.0, 3.0), inf)],
    ids=["joined", "turned off", "failed"],
)
def test_only_a_successful_join_schedules_a_second_sync(reply, window_s, second_sync: float) -> None:
    bench = quiet_bench(second_sync_s=window_s)
    bench.memberlist.join([NON_MEMBER, ADDRESSES[0]], lambda *_: None, 0.0, bench.out)
    refused = ExchangeFailure(FailureKind.REFUSED)
    bench.memberlist.exchanges.on_finished(bench.exchanges("sync")[1].id, None, refused, 0.5, bench.out)
    failure = None if reply else refused
    bench.memberlist.exchanges.on_finished(bench.exchanges("sync")[0].id, reply, failure, 1.0, bench.out)
    assert bench.gossiper.next_deadline() == second_sync


def test_an_announcement_goes_directly_to_64_members_at_most_and_suspects_are_among_them() -> None:
    bench = quiet_bench()
    for member in bench.add(*(f"n{number}" for number in range(66))):
        member.set_state(SUSPECT, 0.0, "")
    bench.memberlist.announce(1.0, bench.out)
    assert len({to for to, _ in bench.packets()}) == len(bench.out) == 64


def test_a_ping_names_its_target_unless_any_node_at_the_address_will_do() -> None:
    bench, results = quiet_bench(), []
    bench.memberlist.ping("bea", ADDRESSES[0], lambda acked, now, out: results.append((acked, now)), 1.0, bench.out)
    bench.memberlist.ping_and_join(ADDRESSES[1:2], lambda *_: None, 1.0, bench.out)
    bench.run(2.0)
    assert [(to, ping.node) for to, ping in bench.packets()] == [(ADDRESSES[0], "bea"), (ADDRESSES[1], "")]
    assert results == [(False, 1.5)]


def test_packets_carry_the_new_name_of_a_renamed_cluster() -> None:
    bench = quiet_bench(cluster="shop")
    bench.memberlist.rename_cluster("bakery")
    bench.memberlist.send_user(NON_MEMBER, b"x", bench.out)
    assert [message for _, message in bench.packets()] == [Nack(0, cluster="bakery"), User(b"x")]
    assert bench.config.cluster == "bakery"


def test_a_user_message_that_a_command_waits_for_overtakes_those_that_are_overdue() -> None:
    bench = quiet_bench()
    bench.memberlist.queue_user(bench.users, b"earlier", 1.0)
    bench.memberlist.queue_user(bench.users, b"awaited", 2.0, on_done=lambda now: None)
    assert [entry.message for entry in bench.users.take_eager(2.0, budget=1)] == [b"\x08awaited"]
