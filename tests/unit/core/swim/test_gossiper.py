"""The gossiper: eager copies, the retransmit limit, gossip rounds, the filling of packets, and push/pulls."""

from __future__ import annotations

from collections import Counter
from random import Random
from statistics import mean

import pytest

from gossipd.core.addresses import Address
from gossipd.core.effects import INFO, Notice, SendDatagram
from gossipd.core.failures import ExchangeFailure
from gossipd.core.swim.broadcasts import SENDERS_MAX, BroadcastQueue, retransmit_limit
from gossipd.core.swim.gossiper import BACKLOG_PACKETS, BYTES_AT_ONCE, NO_PEERS_PAUSE_S
from gossipd.core.swim.pacing import UPDATE_DEBT_LIMIT
from gossipd.core.swim.push_pull import MERGE_SLICE
from gossipd.core.swim.table import ALIVE, DEAD, LEFT, SUSPECT
from gossipd.core.wire.messages import (
    COMPRESS,
    PUSH_PULL,
    USER,
    Alive,
    Dead,
    Message,
    Nack,
    PushPull,
    PushPullEntry,
    Suspect,
    User,
)
from gossipd.core.wire.packet import COMPOUND_PARTS_MAX
from gossipd.core.wire.stream import StreamDecoder
from tests.support.swim import NON_MEMBER, Bench, addr_for, alive, decode_part, names

MANY = [f"m{i:02}" for i in range(30)]


def gossip_only(**settings: object) -> Bench:
    return Bench(**{"probe_interval_s": 1000, "push_pull_interval_s": 0, **settings})


def test_an_update_goes_to_three_members_at_once_and_then_to_others_up_to_the_limit() -> None:
    bench = gossip_only()
    bench.add(*MANY)
    bench.states.on_alive(alive("new"), NON_MEMBER, 10.0, bench.out)
    times: dict[float, list[str]] = {}
    while (now := bench.gossiper.next_deadline()) < 10.15:
        bench.out.clear()
        bench.gossiper.advance(now, bench.out)
        times[round(now - 10.0, 3)] = [to[0] for to, m in bench.packets() if isinstance(m, Alive)]
    limit = retransmit_limit(4, 32)
    assert {at: len(to) for at, to in times.items() if to} == {0.0: 3, 0.010: 3, 0.030: 2} and limit == 8
    reached = [to for peers in times.values() for to in peers]
    assert len(set(reached)) == limit, "nobody gets it twice"
    assert bench.gossiper.next_deadline() == float("inf"), "nothing left for the round"


def test_in_a_small_cluster_the_origin_sends_to_all_at_once_and_others_forward_in_gossip_rounds() -> None:
    bench = gossip_only()
    members = bench.add(*MANY[:8])
    bench.memberlist.queue_user(bench.users, b"ours", 10.0)
    bench.memberlist.queue_user(bench.users, b"theirs", 10.0, source=members[0].address)
    before_the_round = (10.0 + bench.gossiper.round_after(10.0)) / 2
    bench.memberlist.queue_user(bench.users, b"also theirs", before_the_round, source=members[1].address)
    bench.run(10.0)
    assert Counter(to for to, _ in bench.packets()) == Counter(m.address for m in members)
    assert {m for _, m in map(recipient_and_text, bench.packets())} == {"ours"}
    bench.out.clear()
    bench.run(10.25)
    assert {(to, m) for to, m in map(recipient_and_text, bench.packets())} == {
        (m.address, text)
        for text, source in (("theirs", 0), ("also theirs", 1))
        for number, m in enumerate(members)
        if number != source
    }
    assert len([e for e in bench.out if isinstance(e, SendDatagram)]) == 8, "one packet for each member"


def recipient_and_text(packet: tuple[Address, Message]) -> tuple[Address, str]:
    to, message = packet
    assert isinstance(message, User)
    return to, message.payload.decode()


def test_an_update_goes_to_the_member_that_it_is_about_but_not_back_to_its_sender() -> None:
    bench = gossip_only()
    bea, new = bench.add("bea", "new")
    bench.states.on_alive(alive("new", 2), bea.address, 10.0, bench.out)
    bench.run(10.0)
    assert [to for to, _ in bench.packets()] == [new.address]
    bench.run(12.0)
    assert {to for to, _ in bench.packets()} == {new.address}


def test_updates_about_members_do_not_wait_for_sustained_user_messages() -> None:
    bench = gossip_only()
    bench.add(*MANY)
    for number in range(50):
        bench.memberlist.queue_user(bench.users, b"%d" % number, 10.0 + 0.02 * number)
        bench.run(10.02 + 0.02 * number)
    before = len(bench.sent(Alive))
    bench.states.on_alive(alive("new"), NON_MEMBER, 11.0, bench.out)
    bench.run(11.031)
    assert len(bench.sent(Alive)) - before == retransmit_limit(4, 32)


@pytest.mark.parametrize("sizes, depth_max", [((70, 70), 18 * 4), ((1, 480), 60)], ids=["alike", "mixed"])
def test_user_messages_that_keep_coming_fill_packets_and_do_not_pile_up(sizes: tuple[int, int], depth_max: int) -> None:
    """A packet holds 18 of the equally long messages."""
    bench, rng, depths = gossip_only(), Random(2), []
    bench.add(*MANY)
    for number in range(1000):
        bench.memberlist.queue_user(bench.users, b"%04d" % number + bytes(rng.randint(*sizes)), 10.0 + 0.02 * number)
        bench.run(10.02 + 0.02 * number)
        depths.append(len(bench.users))
    lengths = [len(effect.data) for effect in bench.out if isinstance(effect, SendDatagram)]
    assert mean(lengths[50:]) > 0.75 * bench.config.packet_bytes and max(depths) < depth_max


def send_steadily(bench: Bench, count: int, gap_s: float) -> None:
    """Queue `count` short user messages from the time 10, and run until the next one would follow."""
    for number in range(count):
        bench.memberlist.queue_user(bench.users, b"%d" % number, 10.0 + gap_s * number)
        bench.run(10.0 + gap_s * (number + 1))


@pytest.mark.parametrize("earlier", [0, 50], ids=["first", "after steady ones"])
def test_no_copy_of_a_single_user_message_waits_for_a_round(earlier: int) -> None:
    bench = gossip_only()
    bench.add(*MANY)
    send_steadily(bench, earlier, 0.02)
    bench.run(13.0)
    bench.memberlist.queue_user(bench.users, b"late", 13.0)
    bench.run(13.031)
    assert bench.sent(User).count(User(b"late")) == bench.users.limit()


def test_at_three_user_messages_a_second_first_copies_leave_at_once_and_the_last_share_packets() -> None:
    bench = gossip_only()
    bench.add(*MANY)
    send_steadily(bench, 30, 1 / 3)
    assert sum(isinstance(effect, SendDatagram) for effect in bench.out) <= 15 * 10 + 3 * 5
    assert bench.sent(User).count(User(b"20")) == bench.users.limit()
    bench.memberlist.queue_user(bench.users, b"late", 20.0)
    bench.run(20.0)
    assert bench.sent(User).count(User(b"late")) == 3


def test_without_rounds_a_forwarded_message_does_not_wait_for_one() -> None:
    bench = gossip_only(gossip_interval_s=0.0)
    bea, cal = bench.add("bea", "cal")
    bench.memberlist.queue_user(bench.users, b"x", 10.0, source=bea.address)
    bench.run(10.0)
    assert bench.packets() == [(cal.address, User(b"x"))]


def test_without_rounds_steady_user_messages_still_get_all_their_copies() -> None:
    bench = gossip_only(gossip_interval_s=0.0)
    bench.add(*MANY)
    send_steadily(bench, 20, 0.1)
    bench.run(13.0)
    assert len(bench.users) == 0 and len(bench.sent(User)) == 20 * bench.users.limit()


@pytest.mark.parametrize("packets, sent", [(BACKLOG_PACKETS - 0.5, 1), (BACKLOG_PACKETS + 0.5, 3)])
def test_a_burst_has_more_than_one_packet_for_a_peer_only_if_there_is_a_backlog(packets: float, sent: int) -> None:
    bench = gossip_only()
    bench.add("bea")
    bench.clear_broadcasts()
    for number in range(round(packets * bench.memberlist.outbox.packet_room / 100)):
        bench.memberlist.queue_user(bench.users, b"%99d" % number, 10.0)
    bench.gossiper.advance(10.0, bench.out)
    assert sum(isinstance(effect, SendDatagram) for effect in bench.out) == sent


def test_a_long_user_message_does_not_wait_for_the_end_of_short_ones() -> None:
    bench = gossip_only()
    bench.add(*MANY)
    for number in range(90):
        message = bytes(1200) if number == 50 else b"%40d" % number
        bench.memberlist.queue_user(bench.users, message, 10.0 + 0.02 * number)
        bench.run(10.02 + 0.02 * number)
    assert sum(len(message.payload) == 1200 for message in bench.sent(User)) == bench.users.limit()


def test_a_message_that_is_left_out_takes_no_room_in_the_packet() -> None:
    queue = BroadcastQueue(lambda: 1)
    queue.add(b"old", 0.0)
    queue.add(b"new", 0.0, reached=[NON_MEMBER])
    assert queue.select(2, 5, 0.0, count_max=1, to=NON_MEMBER) == [b"old"]
    assert len(queue) == 0


def test_no_member_gets_a_second_copy_before_enough_members_have_one() -> None:
    queue = BroadcastQueue(lambda: 3, spread=lambda: 2)
    queue.add(b"x", 0.0)
    got = [queue.select(2, 100, 0.0, to=("127.0.0.1", port)) for port in (1, 1, 1, 2, 1, 2)]
    assert got == [[b"x"], [], [], [b"x"], [b"x"], []]


def test_all_copies_of_user_messages_that_keep_coming_go_to_different_members() -> None:
    bench = gossip_only()
    bench.add(*MANY[:19])
    for number in range(200):
        bench.memberlist.queue_user(bench.users, b"%70d" % number, 10.0 + 0.02 * number)
        bench.run(10.02 + 0.02 * number)
    bench.run(20.0)
    copies = list(map(recipient_and_text, bench.packets()))
    assert len(copies) == len(set(copies)) == 200 * bench.users.limit()


def test_copies_of_a_message_go_to_different_members() -> None:
    bench = gossip_only(eager=False)
    bench.add(*MANY)
    bench.memberlist.queue_user(bench.users, b"x", 10.0)
    bench.run(12.0)
    to = [to for to, _ in bench.packets()]
    assert len(to) == len(set(to)) == bench.users.limit() == 9


def test_the_sender_of_a_queued_message_gets_no_copy_and_is_remembered_once() -> None:
    queue = BroadcastQueue(lambda: 4)
    queue.add(b"x", 0.0)
    assert not queue.note_duplicate(b"y", NON_MEMBER)
    for port in (1, 1, *range(1, 1000)):
        assert queue.note_duplicate(b"x", ("10.0.0.1", port))
    assert queue.select(2, 100, 0.0, to=("10.0.0.1", 1)) == []
    assert queue.select(2, 100, 0.0, to=("10.0.0.1", SENDERS_MAX + 1)) == [b"x"]


def test_a_suspect_message_reaches_the_suspect() -> None:
    bench = gossip_only(verify_suspicions=False)
    (bea,) = bench.add("bea")
    bench.states.on_suspect(Suspect(1, "bea", "x"), NON_MEMBER, 10.0, bench.out)
    bench.run(10.01)
    assert [to for to, m in bench.packets() if isinstance(m, Suspect)] == [bea.address]


def test_what_eager_copies_leave_over_goes_out_in_gossip_rounds_and_the_total_is_the_limit() -> None:
    for eager in (True, False):
        bench = gossip_only(eager=eager)
        bench.add("bea", "cal")
        bench.states.on_alive(alive("new"), None, 10.0, bench.out)
        bench.run(20.0)
        assert len(bench.sent(Alive)) == retransmit_limit(4, 4) == 4


def test_without_eager_sending_everything_waits_for_a_round() -> None:
    bench = gossip_only(eager=False)
    bench.add(*MANY)
    bench.states.on_alive(alive("new"), None, 10.0, bench.out)
    assert 10.0 < bench.gossiper.next_deadline() <= 10.2 + 1e-9


@pytest.mark.parametrize("text", [b"x", b"x" * 400], ids=["many", "long"])
def test_each_packet_begins_with_the_name_of_the_cluster_and_is_no_longer_for_it(text) -> None:
    bench = gossip_only(cluster="c" * 64)
    bench.add(*MANY)
    for _ in range(300):
        bench.memberlist.queue_user(bench.users, text, 10.0)
    bench.run(10.5)
    packets = [effect.data for effect in bench.out if isinstance(effect, SendDatagram)]
    parts = [bench.envelope.open(data)[0] for data in packets]
    assert all(decode_part(first) == Nack(0, cluster="c" * 64) for first, *_ in parts)
    assert max(map(len, parts)) <= COMPOUND_PARTS_MAX and max(map(len, packets)) <= bench.config.packet_bytes + 5


def test_sustained_updates_about_members_share_packets_and_do_not_delay_a_user_message() -> None:
    bench = gossip_only()
    bench.add(*MANY)
    for number in range(200):
        bench.states.on_alive(alive(f"new{number % 50}", 1 + number), NON_MEMBER, 10.0 + 0.05 * number, bench.out)
        bench.run(10.05 + 0.05 * number)
    assert sum(isinstance(effect, SendDatagram) for effect in bench.out) <= 15 * 10 + 3 * (UPDATE_DEBT_LIMIT + 2)
    bench.memberlist.queue_user(bench.users, b"x", 20.0)
    bench.run(20.031)
    assert len(bench.sent(User)) == bench.users.limit()


def test_a_burst_of_updates_fills_packets() -> None:
    bench = gossip_only()
    bench.add("bea")
    for i in range(200):
        bench.states.on_alive(alive(f"new{i:03}"), NON_MEMBER, 10.0, bench.out)
    bench.gossiper.advance(10.0, bench.out)
    packets = [e for e in bench.out if isinstance(e, SendDatagram)]
    sizes: Counter[Address] = Counter()
    for packet in packets:
        sizes[packet.to] += len(packet.data)
    assert BYTES_AT_ONCE <= max(sizes.values()) < BYTES_AT_ONCE + bench.config.packet_bytes
    assert all(len(e.data) <= 1405 for e in packets) and len(packets[0].data) > 1200


def test_an_idle_node_has_no_gossip_deadline() -> None:
    bench = gossip_only()
    bench.add("bea")
    assert bench.gossiper.next_deadline() == float("inf")


def test_recently_dead_members_still_get_gossip_and_left_members_do_not() -> None:
    bench = gossip_only()
    bea, cal, dan = bench.add("bea", "cal", "dan")
    bea.set_state(DEAD, 9.0, "")
    cal.set_state(LEFT, 9.0, "")
    dan.set_state(DEAD, -30.0, "")
    bench.states.on_alive(alive("new", addr=bytes([10, 7, 7, 7])), None, 10.0, bench.out)
    bench.run(12.0)
    assert {to for to, _ in bench.packets()} == {bea.address, ("10.7.7.7", 7946)}


@pytest.mark.parametrize(("state", "copies"), [(DEAD, 1), (LEFT, 0)])
def test_a_dead_member_gets_gossip_to_the_end_of_its_time_unless_it_has_left_since(state, copies: int) -> None:
    bench = gossip_only()
    (bea,) = bench.add("bea")
    bea.set_state(DEAD, 0.0, "")
    bea.set_state(state, 1.0, "")
    bench.memberlist.queue_user(bench.users, b"x", 31.0)
    bench.gossiper.advance(31.0, bench.out)
    assert len(bench.packets(bea.address)) == copies


def test_a_replaced_update_is_never_sent_again() -> None:
    bench = gossip_only()
    bench.add(*MANY)
    bench.states.on_alive(alive("new", 1), NON_MEMBER, 10.0, bench.out)
    bench.states.on_alive(alive("new", 2), NON_MEMBER, 10.0, bench.out)
    bench.run(20.0)
    assert {m.incarnation for m in bench.sent(Alive)} == {2}


# push/pull


def entry(name: str, state: int = ALIVE, incarnation: int = 1) -> PushPullEntry:
    return PushPullEntry(name, addr_for(name), 7946, b"", incarnation, state, bytes([1, 5, 2, 2, 5, 5]))


def test_a_remote_death_is_only_a_suspicion_and_a_remote_leave_is_real() -> None:
    bench = gossip_only()
    bea, cal = bench.add("bea", "cal")
    state = PushPull(False, [entry("bea", DEAD), entry("cal", LEFT), entry("ghost", DEAD)], b"upper")
    bench.memberlist.push_pulls.respond(state, NON_MEMBER, 1.0, bench.out)
    bench.run(2.0)
    assert (bea.state, cal.state) == (SUSPECT, LEFT)
    assert bench.states.members.get("ghost") is None
    assert bench.delegate.states == [(b"upper", False)]


def test_a_long_list_is_merged_in_slices_and_the_user_state_comes_last() -> None:
    bench = gossip_only()
    names = [f"x{i}" for i in range(3 * MERGE_SLICE)]
    bench.pull(PushPull(True, [entry(n) for n in names], b"upper"), 1.0)
    assert len(bench.states.members) == 1 + MERGE_SLICE and bench.delegate.states == []
    assert bench.gossiper.next_deadline() <= 1.0
    for _ in range(2):
        bench.memberlist.push_pulls.advance(1.0, bench.out)
    assert len(bench.states.members) == 1 + len(names) and bench.delegate.states == [(b"upper", True)]


def test_a_join_reports_how_many_replied_and_why_the_others_did_not() -> None:
    bench = gossip_only()
    results: list[tuple[int, list[str]]] = []
    bench.memberlist.join(
        [("10.0.0.1", 1), ("10.0.0.2", 2)],
        lambda n, failed, now, out: results.append((n, [failure.serf_text for failure in failed])),
        0.0,
        bench.out,
    )
    first, second = bench.exchanges("sync")
    bench.memberlist.exchanges.on_finished(first.id, PushPull(True, [entry("bea")]), None, 0.1, bench.out)
    bench.memberlist.exchanges.on_finished(second.id, None, ExchangeFailure.parse("refused"), 0.2, bench.out)
    assert results == [(1, ["Failed to join 10.0.0.2: dial tcp 10.0.0.2:2: connect: connection refused"])]


def test_a_join_reports_failures_in_the_order_given_and_counts_a_repeated_address_twice() -> None:
    bench = gossip_only()
    results: list[tuple[int, list[str]]] = []
    one, two, bea = ("10.0.0.1", 1), ("10.0.0.2", 2), ("10.0.0.3", 3)
    for addresses in ([one, two, one], [bea, one, bea]):
        bench.memberlist.join(
            addresses,
            lambda n, failed, now, out: results.append((n, [failure.serf_text for failure in failed])),
            0.0,
            bench.out,
        )
    first, second, third, fourth = bench.exchanges("sync")
    finished = bench.memberlist.exchanges.on_finished
    finished(second.id, None, ExchangeFailure.parse("connect: no route to host"), 0.1, bench.out)
    finished(first.id, None, ExchangeFailure.parse("timeout"), 0.1, bench.out)
    finished(third.id, PushPull(True, [entry("bea")]), None, 0.1, bench.out)
    finished(fourth.id, None, ExchangeFailure.parse("closed"), 0.1, bench.out)
    late = "Failed to join 10.0.0.1: dial tcp 10.0.0.1:1: i/o timeout"
    away = "Failed to join 10.0.0.2: dial tcp 10.0.0.2:2: connect: no route to host"
    assert results == [(0, [late, away, late]), (2, ["Failed to join 10.0.0.1: EOF"])]


def test_a_node_that_joined_syncs_once_more_soon_after() -> None:
    bench = gossip_only()
    bench.memberlist.join([("10.0.0.1", 1)], lambda *_: None, 0.0, bench.out)
    (exchange,) = bench.exchanges("sync")
    bench.memberlist.exchanges.on_finished(exchange.id, PushPull(True, [entry("bea")]), None, 0.1, bench.out)
    bench.run(1.9)
    assert len(bench.exchanges("sync")) == 1
    bench.run(5.2)
    assert len(bench.exchanges("sync")) == 2


def test_push_pull_happens_at_its_interval() -> None:
    bench = Bench(probe_interval_s=0, push_pull_interval_s=30.0)
    (bea,) = bench.add("bea")
    for _ in range(4):
        bench.run(bench.gossiper.next_deadline())
        exchange = bench.exchanges("sync")[-1]
        bench.memberlist.exchanges.on_finished(
            exchange.id, PushPull(False, [entry("bea")]), "", exchange.deadline - 10.0, bench.out
        )
    started = [e.deadline - 10.0 for e in bench.exchanges("sync")]
    assert 30.0 <= started[0] <= 60.0
    assert [round(b - a, 6) for a, b in zip(started, started[1:], strict=False)] == [30.0, 30.0, 30.0]


def test_incompatible_records_are_left_out_of_a_push_pull_and_the_rest_is_merged() -> None:
    bench = gossip_only()
    speaks_5, understands_2, forgotten = entry("speaks"), entry("understands"), entry("left", LEFT)
    speaks_5.vsn, understands_2.vsn, forgotten.vsn = bytes([1, 5, 5, 2, 5, 5]), bytes([1, 2, 2, 2, 5, 5]), b""
    received = PushPull(False, [speaks_5, understands_2, forgotten, entry("bea")], b"upper")
    assert bench.pull(received, 1.0) == [""]
    assert names(bench.states.members) == ["bea", "me", "understands"] and bench.delegate.states == [(b"upper", False)]


def test_our_list_is_never_longer_than_peers_read_and_keeps_those_known_for_longest(monkeypatch) -> None:
    for module in ("swim.push_pull", "wire.stream"):
        monkeypatch.setattr(f"gossipd.core.{module}.STATE_BYTES_MAX", 20_000)
    bench = gossip_only()
    for number in range(50):
        name = f"{number:05}".ljust(512, "x")
        bench.states.on_alive(alive(name, meta=bytes(512), addr=bytes(4), port=number + 1), NON_MEMBER, 1.0, bench.out)
    decoder = StreamDecoder(bench.envelope, dialled=False)
    state = bench.memberlist.push_pulls.local_state(False, 0.0)
    assert 10_000 < len(state) <= 20_000
    decoder.feed(state)
    while decoder.advance():
        pass
    assert isinstance(decoder.message, PushPull)
    assert [e.name[:5] for e in decoder.message.entries[:3]] == ["me", "00000", "00001"]


@pytest.mark.parametrize(
    ("vsn", "failure"),
    [
        ([6, 9, 6, 2, 5, 5], "Node 'other' protocol version (6) is incompatible: [6, 5]"),
        ([1, 5, 2, 0, 0, 0], "Node 'other' delegate protocol version (0) is incompatible: [2, 0]"),
        ([], "Node 'other' protocol version (0) is incompatible: [1, 0]"),
    ],
)
def test_a_push_pull_with_a_cluster_of_another_kind_or_version_fails(vsn: list[int], failure: str) -> None:
    bench = gossip_only()
    other = entry("other")
    other.vsn = bytes(vsn)
    assert bench.pull(PushPull(True, [other, entry("gone", LEFT)], b"upper"), 1.0) == [failure]
    assert bench.delegate.states == []


def test_a_leave_is_done_when_all_its_copies_are_sent() -> None:
    bench = gossip_only()
    bench.add(*MANY)
    done: list[float] = []
    bench.memberlist.leave(done.append, 10.0, bench.out)
    assert bench.member("me").state == LEFT
    bench.run(11.0)
    assert done and 10.03 <= done[0] <= 10.1
    assert len(bench.sent(Dead)) == retransmit_limit(4, 31)


def test_a_leave_without_other_members_is_done_at_once() -> None:
    bench = gossip_only()
    done: list[float] = []
    bench.memberlist.leave(done.append, 10.0, bench.out)
    assert done == [10.0]


def test_a_peer_gets_our_broadcast_in_a_burst_that_also_forwards_its_own() -> None:
    bench = gossip_only()
    (bea,) = bench.add("bea")
    bench.states.queue.add(b"\x08from bea", 10.0, reached=[bea.address])
    bench.states.queue.add(b"\x08ours", 10.0)
    bench.gossiper.advance(10.0, bench.out)
    assert [m for _, m in bench.packets()] == [User(b"ours")]


def test_a_periodic_push_pull_is_compressed_and_a_join_is_not() -> None:
    for join, kind in ((True, PUSH_PULL), (False, COMPRESS)):
        bench = gossip_only()
        bench.add(*MANY)
        bench.memberlist.push_pulls.start(NON_MEMBER, join, lambda failure, now, out: None, 1.0, bench.out)
        assert bench.exchanges("sync")[0].request[0] == kind


def test_a_delayed_broadcast_starts_later_and_is_then_sent_eagerly() -> None:
    bench = gossip_only()
    bench.add(*MANY)
    bench.memberlist.queue_user(bench.states.queue, b"slow", 10.0, source=bench.member("m00").address, delay_s=0.25)
    assert bench.gossiper.next_deadline() == 10.25
    bench.run(10.4)
    reached = [to for to, m in bench.packets() if isinstance(m, User)]
    assert len(reached) == len(set(reached)) == 8 and bench.member("m00").address not in reached


# order within packets

TEXTS = [bytes([65 + number]) * length for number, length in enumerate((300, 40, 200, 5, 700, 60, 400, 8))]


def as_memberlist_handles_them(bench: Bench) -> list[bytes]:
    """Return the user messages sent, in the order in which memberlist handles them: the last of each packet first."""
    handled = []
    for effect in bench.out:
        if isinstance(effect, SendDatagram):
            handled += [part[1:] for part in reversed(bench.envelope.open(effect.data)[0]) if part[0] == USER]
    return handled


@pytest.mark.parametrize("eager", [True, False])
@pytest.mark.parametrize("count", [3, len(TEXTS)])
def test_a_peer_that_handles_the_last_of_a_packet_first_gets_messages_of_any_length_in_order(count, eager) -> None:
    """This holds for bursts and rounds. As in memberlist, what does not fit a round's first packet is left over."""
    bench = gossip_only(eager=eager)
    bench.add("bea")
    users = bench.memberlist.new_queue(lambda: 1)
    bench.memberlist.outbox.queues.append(users)
    texts = TEXTS[:count] if eager else TEXTS[:4]
    for text in texts:
        bench.memberlist.queue_user(users, text, 10.0)
    bench.run(10.5)
    assert as_memberlist_handles_them(bench) == texts


def test_an_eager_copy_that_leaves_again_stays_in_order_with_later_messages() -> None:
    queue = gossip_only().users
    queue.add(b"first", 10.0)
    queue.requeue(queue.take_eager(10.0, 1400), 10.0)
    again = queue.eager_deadline()
    queue.add(b"second", again - 0.001)
    assert [entry.message for entry in queue.take_eager(again, 1400)] == [b"first", b"second"]


def test_messages_that_continue_in_a_second_packet_are_in_order_there_too() -> None:
    bench = gossip_only()
    (bea,) = bench.add("bea")
    groups = [[b"\x08other"], [b"\x08" + text for text in TEXTS]]
    bench.memberlist.outbox.send_many(groups, bea, bench.out)
    assert len(bench.out) == 2 and [text for text in as_memberlist_handles_them(bench) if text != b"other"] == TEXTS


# Schedules


def test_the_second_sync_does_not_move_the_periodic_push_pull() -> None:
    bench = Bench(probe_interval_s=0, push_pull_interval_s=30.0)
    bench.clear_broadcasts()
    periodic = bench.gossiper.next_deadline()
    assert periodic > 35.0, "one interval after the second sync would be earlier"
    bench.gossiper.schedule_second_sync(0.0)
    bench.run(5.0)
    assert bench.gossiper.next_deadline() == periodic


def test_gossip_rounds_slow_down_while_there_is_no_peer() -> None:
    bench = gossip_only(eager=False)
    first_round = bench.gossiper.next_deadline()
    bench.gossiper.advance(first_round, bench.out)
    assert bench.gossiper.next_deadline() == first_round + NO_PEERS_PAUSE_S


@pytest.mark.parametrize("setting", ["gossip_interval_s", "gossip_nodes"])
def test_a_setting_of_zero_turns_gossip_rounds_off(setting: str) -> None:
    bench = gossip_only(eager=False, **{setting: 0})
    assert len(bench.states.queue) == 1 and bench.gossiper.next_deadline() == float("inf")


def test_a_burst_goes_to_the_few_members_that_lack_the_message() -> None:
    bench = gossip_only()
    *others, last = bench.add(*MANY[:9])
    bench.users.add(b"\x08x", 10.0, reached=[member.address for member in others])
    bench.gossiper.advance(10.0, bench.out)
    assert bench.packets() == [(last.address, User(b"x"))]


def test_the_periodic_push_pull_keeps_its_interval_while_there_is_no_partner() -> None:
    bench = Bench(probe_interval_s=0, push_pull_interval_s=30.0)
    bench.clear_broadcasts()
    bench.gossiper.advance(60.0, bench.out)
    assert bench.gossiper.next_deadline() == 90.0


@pytest.mark.parametrize("failed", [False, True])
def test_the_next_push_pull_follows_the_end_of_this_one_or_its_timeout_and_a_failure_is_logged(failed: bool) -> None:
    bench = Bench(probe_interval_s=0, push_pull_interval_s=30.0)
    bench.add("bea")
    bench.gossiper.advance(60.0, bench.out)
    assert bench.gossiper.next_deadline() == 60.0 + bench.config.tcp_timeout_s + 30.0
    result = (None, ExchangeFailure.parse("refused")) if failed else (PushPull(False), None)
    bench.memberlist.exchanges.on_finished(bench.out.pop().id, *result, 61.0, bench.out)
    assert bench.gossiper.next_deadline() == 91.0
    assert bench.out == ([Notice(INFO, "push/pull failed with='bea' why='refused'")] if failed else [])


@pytest.mark.parametrize(("others", "skipped"), [(8, 0), (9, 4), (10, 5), (14, 6)])
def test_the_latest_peers_are_skipped_unless_the_cluster_is_small(others: int, skipped: int) -> None:
    bench = gossip_only(eager=False, gossip_nodes=1)
    bench.add(*MANY[:others])
    for number in range(80):
        bench.memberlist.queue_user(bench.users, b"%d" % number, 10.0 + number)
        bench.gossiper.advance(10.5 + number, bench.out)
    peers = [effect.to for effect in bench.out if isinstance(effect, SendDatagram)]
    gaps = [peers[at + 1 :].index(peer) for at, peer in enumerate(peers) if peer in peers[at + 1 :]]
    assert (len(peers), min(gaps)) == (80, skipped)


def test_rounds_are_an_interval_apart_and_a_burst_keeps_its_distance_from_one() -> None:
    bench = gossip_only()
    bench.add(*MANY)
    bench.users.add(b"\x08slow", 10.0, eager=False)
    first_round = bench.gossiper.next_deadline()
    bench.gossiper.advance(first_round, bench.out)
    assert len(bench.packets()) == 3 and bench.gossiper.next_deadline() == pytest.approx(first_round + 0.2)
    bench.memberlist.queue_user(bench.users, b"eager", first_round)
    bench.gossiper.advance(first_round, bench.out)
    assert len(bench.packets()) == 3 and bench.gossiper.next_deadline() == first_round + bench.config.eager_gather_s


@pytest.mark.parametrize(("interval_s", "deadline"), [(5.0, 66.0), (600.0, 90.0), (0.0, float("inf"))])
def test_a_new_push_pull_interval_only_brings_the_next_one_forward_or_cancels_it(interval_s, deadline) -> None:
    bench = Bench(probe_interval_s=0, push_pull_interval_s=30.0)
    bench.clear_broadcasts()
    bench.gossiper.advance(60.0, bench.out)
    bench.config.push_pull_interval_s = interval_s
    bench.gossiper.reschedule(61.0)
    assert bench.gossiper.next_deadline() == deadline


def test_the_first_round_probe_and_push_pull_are_at_a_random_part_of_their_intervals(monkeypatch) -> None:
    monkeypatch.setattr(Random, "random", lambda self: 0.25)
    bench = Bench(gossip_interval_s=0.5, probe_interval_s=8.0, push_pull_interval_s=40.0)
    bench.clear_broadcasts()
    gossiper = bench.gossiper
    assert (gossiper.round_after(0.0), bench.prober.next_deadline(), gossiper.next_deadline()) == (0.125, 2.0, 50.0)


def test_waiting_messages_fill_the_packets_of_a_burst() -> None:
    bench = gossip_only(gossip_nodes=0)
    bench.add("bea")
    bench.users.add(b"\x08waiting", 10.0, eager=False)
    bench.memberlist.queue_user(bench.users, b"eager", 10.0)
    bench.gossiper.advance(10.0, bench.out)
    assert len(bench.out) == 1 and bench.sent(User) == [User(b"eager"), User(b"waiting")]
