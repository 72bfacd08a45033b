from __future__ import annotations

import pytest

from gossipd.core.commands import SendEvent, StartQuery
from gossipd.core.effects import WARNING, Notice
from gossipd.core.serf.lamport import LEAD_MAX
from gossipd.core.serf.messages import (
    JoinIntent,
    QueryMessage,
    UserEventMessage,
    encode_join,
    encode_query,
    encode_user_event,
)
from tests.support.serf import SerfBench
from tests.unit.core.serf.vectors import load


@pytest.mark.parametrize("vector", load("queues.json")["drains"], ids=lambda v: v["name"])
def test_packets_are_filled_with_what_serf_chooses(vector):
    bench = SerfBench()
    queues = dict(zip(("intent", "query", "event"), bench.serf.queues(), strict=True))
    names: dict[bytes, str] = {}
    for kind, sizes in vector["queued_sizes"].items():
        for number, size in enumerate(sizes):
            message = f"{kind}{number}({size})".encode().ljust(size, b".")
            names[message] = f"{kind}{number}({size})"
            queues[kind].add(message, bench.now)
    for expected in vector["drains"]:
        room, packet = vector["limit"], []
        for queue in bench.serf.queues():
            taken = queue.select(vector["overhead"], room, bench.now)
            room -= sum(len(message) + vector["overhead"] for message in taken)
            packet += taken
        assert sorted(names[message] for message in packet) == sorted(expected)  # in a packet the newest is first


def test_dead_members_count_for_how_often_a_message_is_sent():
    bench = SerfBench()
    for number in range(9):
        bench.member_joins(f"n{number}")
        bench.member_goes_down(f"n{number}")
    bench.receive_message(encode_join(JoinIntent(1, "stranger")))
    intents = bench.serf.queues()[0]
    sent = 0
    while len(intents):
        sent += len(intents.select(3, 1398, bench.now))
    assert sent == 8  # 4 * ceil(log10(10 + 1))


def test_a_deep_queue_is_shortened_at_once_and_warned_of_later():
    bench = SerfBench(queue_depth_warning=5, queue_depth_max=5)
    for number in range(8):
        bench.receive_message(encode_join(JoinIntent(1, f"n{number}")))
        bench.now += 1.0
    assert bench.serf.stats()["intent_queue"] == "5" and bench.serf.dropped_broadcasts == 3
    bench.run_until(bench.now + 22.0)  # 30 s after the first message
    notices = [notice.text for notice in bench.take_effects(Notice)]
    assert notices == ["Intent queue depth: 5", "Intent queue too deep: dropped 3 messages"]
    bench.run_until(bench.now + 30.0)
    assert [notice.text for notice in bench.take_effects(Notice)] == ["Intent queue depth: 5"]


def test_events_that_fit_no_packet_are_received_and_fill_no_queue():
    bench = SerfBench(user_event_bytes=9000)
    bench.receive_message(encode_user_event(UserEventMessage(1, "big", bytes(1400), False)))
    bench.run_command(SendEvent("own", bytes(1400), False))
    assert [event.name for event in bench.events()[-2:]] == ["big", "own"]
    assert bench.serf.stats()["event_queue"] == "0"


@pytest.mark.parametrize(("excess_bytes", "is_rebroadcast"), [(0, True), (1, False)])
def test_a_message_is_rebroadcast_up_to_the_size_of_a_packet(excess_bytes, is_rebroadcast):
    bench = SerfBench()
    message = encode_join(JoinIntent(1, "a")).ljust(bench.memberlist.gossip_bytes_max + excess_bytes)
    assert bench.receive_message(message) is is_rebroadcast


def test_the_limit_for_direct_messages_follows_the_times_that_this_node_broadcasts():
    bench = SerfBench()
    clock = bench.serf.clocks.event
    bench.receive_message(encode_user_event(UserEventMessage(1000, "theirs", None, False)))
    assert clock.accepts_direct(1000 + LEAD_MAX) and not clock.accepts_direct(1001 + LEAD_MAX)
    bench.run_command(SendEvent("own"))
    assert clock.accepts_direct(1002 + LEAD_MAX) and not clock.accepts_direct(1003 + LEAD_MAX)


@pytest.mark.parametrize(
    "message",
    [
        encode_join(JoinIntent(1, "a")),
        encode_user_event(UserEventMessage(1, "deploy", None, False)),
        encode_query(QueryMessage(1, 1, bytes([127, 0, 47, 9]), 7946, "a", "load", None, 10**9)),
    ],
    ids=["intent", "event", "query"],
)
def test_the_sender_of_a_duplicate_is_noted_as_needing_no_copy(message):
    bench = SerfBench()
    second_sender = ("127.0.47.10", 7946)
    bench.receive_message(message)
    bench.serf.on_user_message(message, second_sender, bench.now, bench.out)
    ((queue, _, _),) = bench.memberlist.queued
    assert queue._by_name[message].senders == [second_sender]  # The fake does not note the first one.


def test_with_a_least_depth_the_limit_follows_the_size_of_the_cluster():
    config = SerfBench(queue_depth_min=4).config
    assert (config.queue_depth_limit(1), config.queue_depth_limit(100)) == (4, 200)
    assert [SerfBench(queue_depth_min=least).config.queue_depth_limit(100) for least in (0, 1)] == [4096, 200]


def test_an_idle_node_never_wakes():
    bench = SerfBench()
    bench.member_joins("a")
    assert bench.serf.next_deadline() == float("inf")


def test_the_statistics_and_the_warnings_name_each_queue():
    bench = SerfBench(queue_depth_warning=2)
    bench.receive_message(encode_join(JoinIntent(1, "a")))
    for command in 2 * [SendEvent("deploy")] + 3 * [StartQuery("load")]:
        bench.run_command(command)
    assert [bench.serf.stats()[f"{kind}_queue"] for kind in ("intent", "event", "query")] == ["1", "2", "3"]
    bench.run_until(bench.now + 30.0)
    assert bench.take_effects(Notice) == [
        Notice(WARNING, "Event queue depth: 2"),
        Notice(WARNING, "Query queue depth: 3"),
    ]


def test_dropped_messages_are_reported_for_each_queue_and_counted_for_all():
    bench = SerfBench(queue_depth_max=1)
    for command in 3 * [SendEvent("deploy")] + 4 * [StartQuery("load")]:
        bench.run_command(command)
    bench.run_until(bench.now + 30.0)
    assert bench.serf.dropped_broadcasts == 5 and bench.take_effects(Notice) == [
        Notice(WARNING, "Event queue too deep: dropped 2 messages"),
        Notice(WARNING, "Query queue too deep: dropped 3 messages"),
    ]
