from __future__ import annotations

import tracemalloc

import pytest

from gossipd.core.commands import Join, SendEvent
from gossipd.core.effects import Rejected, Reply
from gossipd.core.events import UserEvent
from gossipd.core.failures import ExchangeFailure, FailureKind, JoinFailure
from gossipd.core.serf.events import user_events
from gossipd.core.serf.events.coalesce import UserCoalescer
from gossipd.core.serf.events.user_events import HELD_MAX, HELD_S, RING_BYTES_MAX
from gossipd.core.serf.lamport import MESSAGES_IN_SLOT_MAX
from gossipd.core.serf.messages import (
    EVENTS_BYTES_MAX,
    EventSlot,
    PushPullState,
    UserEventMessage,
    decode_push_pull,
    encode_push_pull,
    encode_user_event,
)
from gossipd.core.serf.snapshot.restored_state import RestoredState
from gossipd.core.timers import Timers
from gossipd.errors import CommandError, WireError
from tests.support.serf import SOURCE, SerfBench, replay
from tests.unit.core.serf.vectors import load


def event(ltime: int, name: str = "deploy", payload: bytes | None = None, coalesce: bool = False) -> bytes:
    return encode_user_event(UserEventMessage(ltime, name, payload, coalesce))


def learns(bench: SerfBench, ltime: int, name: str, payload: bytes | None = None) -> bool:
    """Receive an event of any size, as from a push/pull. Return True if it is new."""
    return bench.serf.events.receive(UserEventMessage(ltime, name, payload, False), bench.now, bench.out)


def test_a_sent_event_is_received_by_the_sender_and_gossiped_with_the_next_time():
    bench = SerfBench()
    bench.run_command(SendEvent("deploy", b"v1", coalesce=False))
    bench.run_command(SendEvent("deploy", b"v1", coalesce=False), 2)
    assert bench.replies() == [Reply(1), Reply(2)]
    assert bench.take_summaries() == ["user:deploy:v1@1 cc=false", "user:deploy:v1@2 cc=false"]
    assert sorted(bench.drain_broadcasts()) == [event(1, payload=b"v1"), event(2, payload=b"v1")]


@pytest.mark.parametrize(
    ("name", "payload_bytes", "settings", "complaint", "size"),
    [
        ("n" * 6, 507, {}, "user event exceeds configured limit of 512 bytes before encoding", 513),
        ("n" * 6, 506, {}, "encoded user event exceeds configured limit of 512 bytes after encoding", 542),
        ("n" * 6, 477, {}, "encoded user event exceeds configured limit of 512 bytes after encoding", 513),
        (
            "n",
            9216,
            {"user_event_bytes": 9216},
            "user event exceeds configured limit of 9216 bytes before encoding",
            9217,
        ),
        ("é", 511, {}, "user event exceeds configured limit of 512 bytes before encoding", 513),
    ],
)
def test_an_event_too_large_is_refused_naming_limit_and_size(name, payload_bytes, settings, complaint, size):
    bench = SerfBench(**settings)
    with pytest.raises(CommandError, match=f"^{complaint}$") as refused:
        bench.run_command(SendEvent(name, bytes(payload_bytes)))
    assert refused.value.full == f"{complaint}: {size} bytes"
    assert bench.take_summaries() == [] and bench.serf.clocks.event.time == 1 and bench.drain_broadcasts() == []


def test_the_largest_event_that_fits_is_sent():
    bench = SerfBench()
    bench.run_command(SendEvent("n" * 6, bytes(476)))
    assert [len(message) for message in bench.drain_broadcasts()] == [512]


def test_an_event_received_twice_is_delivered_and_rebroadcast_once():
    bench = SerfBench()
    assert (
        bench.receive_message(event(5))
        and not bench.receive_message(event(5))
        and not bench.receive_message(event(5, coalesce=True))
    )
    assert bench.take_summaries() == ["user:deploy:@5 cc=false"]


def test_an_empty_payload_is_sent_as_none_and_makes_the_same_event():
    bench = SerfBench()
    bench.run_command(SendEvent("deploy", b"", coalesce=False))
    assert bench.drain_broadcasts() == [event(1)] and not bench.receive_message(event(1, payload=b""))


def test_even_the_smallest_events_count_towards_the_size_of_the_buffer(monkeypatch):
    monkeypatch.setattr(user_events, "RING_BYTES_MAX", 1000)
    bench = SerfBench()
    for ltime in range(1, 6):
        learns(bench, ltime, "e")
    assert [slot.ltime for slot in bench.serf.events.slots(0.0)] == [3, 4, 5]


def test_events_from_before_the_buffer_are_too_old():
    bench = SerfBench(event_buffer=10)
    bench.receive_message(event(100))
    assert [bench.receive_message(event(ltime)) for ltime in (90, 91)] == [False, True]  # the clock is 101


def test_the_buffer_remembers_what_peers_get_in_a_push_pull():
    bench = SerfBench(event_buffer=4)
    for ltime in (7, 5, 9, 8):
        bench.receive_message(event(ltime, payload=b"p"))
    bench.receive_message(event(8, name="other"))
    assert bench.serf.events.slots(0.0) == [  # 9 took the place of 5
        EventSlot(7, [("deploy", b"p")]),
        EventSlot(8, [("deploy", b"p"), ("other", None)]),
        EventSlot(9, [("deploy", b"p")]),
    ]


def test_a_large_history_of_a_peer_is_merged_and_not_rebroadcast():
    bench = SerfBench()
    slots = [EventSlot(ltime, [(f"e{k}", b"x") for k in range(20)]) for ltime in range(1, 513)]
    history = PushPullState(1, {}, [], 513, 1, slots)
    bench.serf.merge_remote_state(encode_push_pull(history), True, bench.now, bench.out)
    assert len(bench.take_summaries()) == 512 * 20 and bench.drain_broadcasts() == []
    assert bench.serf.clocks.event.time == 513


def test_a_join_brings_old_events_only_when_replay_is_asked_for():
    history = encode_push_pull(PushPullState(1, {}, [], 8, 1, [EventSlot(7, [("old", None)])]))
    heard = {}
    for wanted in (False, True):
        bench = SerfBench()
        bench.run_command(Join([("127.0.47.8", 7946)], replay=wanted))
        bench.serf.merge_remote_state(history, True, bench.now, bench.out)
        heard[wanted] = bench.take_summaries()
        assert bench.receive_message(event(8, "new"))
    assert heard == {False: [], True: ["user:old:@7 cc=false"]}


BOTH = {"me": "127.0.47.1:7946", "a": "10.0.0.1:7946"}


@pytest.mark.parametrize(("known", "expected"), [(BOTH, ["user:missed:@7 cc=false"]), ({}, [])])
def test_a_member_that_was_down_gets_what_it_has_missed_from_the_first_that_it_joins(known, expected):
    bench = SerfBench(restored=RestoredState(known, event_clock=5))
    delivered = []
    for slot in EventSlot(7, [("missed", None)]), EventSlot(9, [("of another cluster", None)]):
        bench.run_command(Join([("127.0.47.8", 7946)]))
        history = encode_push_pull(PushPullState(1, {"a": 0}, [], slot.ltime + 1, 1, [slot]))
        bench.serf.merge_remote_state(history, True, bench.now, bench.out)
        delivered += bench.take_summaries()
    assert delivered == expected


def merges(bench: SerfBench, *ltimes: int, names=("a",), clock=None, **how) -> list[int]:
    """Merge a peer's history, and return the Lamport times of the events that are delivered."""
    slots = [EventSlot(ltime, [("deploy", None)]) for ltime in ltimes]
    state = PushPullState(1, dict.fromkeys(names, 1), [], clock or max(ltimes) + 1, 1, slots)
    bench.serf.merge_remote_state(encode_push_pull(state), False, bench.now, bench.out, **how)
    return [one.ltime for one in bench.events() if isinstance(one, UserEvent)]


def restarted(bench: SerfBench, name: str = "me") -> SerfBench:
    return SerfBench(name=name, restored=replay(bench.serf.snapshot.serializer()()))


@pytest.mark.parametrize(
    "image",
    [
        b"# node: old\nalive: old 10.0.0.7:7946\nalive: a 10.0.0.1:7946\nevent-clock: 5\n",
        b"alive: old 10.0.0.7:7946\nalive: a 10.0.0.1:7946\nevent-clock: 5\n",
        b"# node: old\nalive: me 10.0.0.7:7946\nalive: a 10.0.0.1:7946\nevent-clock: 5\n",
        b"# node: old\nalive: old 10.0.0.7:7946\n",
    ],
)
@pytest.mark.parametrize("before", ["nothing", "a restart", "a second clone", "a peer far ahead dials"])
def test_a_snapshot_of_another_node_replays_nothing(image, before):
    bench = SerfBench(restored=replay(image + b"clock: 0\n"))
    if before == "a restart":
        bench = restarted(bench)
    elif before == "a second clone":
        assert merges(bench, names=["clone"], clock=bench.serf.clocks.event.time) == []
    elif before == "a peer far ahead dials":
        assert merges(bench, 6, 7, 9000, dialled_by=SOURCE) == []
    assert merges(bench, 6, 7) == []
    assert merges(restarted(bench), 6, 7, 8) == [8]  # it has missed that one itself
    assert merges(bench, 6, 7, 8) == [8]


@pytest.mark.parametrize(
    ("listed", "left", "event_clock", "owner"),
    [
        (["a"], [], 6, "me"),
        (["a"], ["a"], 6, ""),
        (["me", "clone"], [], 6, ""),
        (["stranger"], [], 7, "me"),
    ],
    ids=["a known member", "one that has left", "only its own name", "a later event"],
)
def test_a_clone_takes_its_snapshot_over_once_a_peer_shows_that_it_is_in_the_cluster(listed, left, event_clock, owner):
    bench = SerfBench(restored=RestoredState(BOTH | {"b": "10.0.0.2:7946"}, event_clock=5, node="old"))
    state = PushPullState(1, dict.fromkeys(listed, 1), left, event_clock, 1)
    bench.serf.merge_remote_state(encode_push_pull(state), False, bench.now, bench.out)
    assert replay(bench.serf.snapshot.serializer()()).node == owner


def test_a_restarted_node_that_has_never_seen_an_event_joins_without_replay():
    bench = SerfBench(restored=RestoredState(BOTH))
    bench.run_command(Join([SOURCE]))
    history = PushPullState(1, {}, [], 8, 1, [EventSlot(7, [("old", None)])])
    bench.serf.merge_remote_state(encode_push_pull(history), True, bench.now, bench.out)
    assert bench.take_summaries() == []


def test_events_that_were_too_old_at_the_first_join_do_not_run_after_a_restart():
    bench = SerfBench()
    bench.run_command(Join([("127.0.47.8", 7946)]))
    bench.serf.merge_remote_state(ANSWER, True, bench.now, bench.out)
    assert merges(restarted(bench), 6, 7, 8) == [8]


ANSWER = encode_push_pull(PushPullState(1, {}, [], 8, 1))  # to a join, when the next event has time 8


def test_events_that_arrive_before_the_response_to_a_join_without_replay_wait_for_it():
    bench = SerfBench()
    bench.run_command(Join([SOURCE]))
    for ltime in (7, 8, 9):
        assert not bench.receive_message(event(ltime))
    bench.serf.merge_remote_state(ANSWER, True, bench.now, bench.out, SOURCE)  # somebody joins us meanwhile
    assert bench.take_summaries() == []
    bench.serf.merge_remote_state(ANSWER, True, bench.now, bench.out)
    assert bench.take_summaries() == ["user:deploy:@8 cc=false", "user:deploy:@9 cc=false"]
    assert bench.drain_broadcasts() == [event(8), event(9)] and bench.receive_message(event(10))


@pytest.mark.parametrize("replay", [True, False])
def test_events_do_not_wait_for_a_join_with_replay_nor_where_others_are_known(replay):
    bench = SerfBench()
    if not replay:
        bench.member_joins("bea")
        bench.take_summaries()
    bench.run_command(Join([SOURCE], replay=replay))
    assert bench.receive_message(event(7)) and bench.take_summaries() == ["user:deploy:@7 cc=false"]


def test_events_wait_no_longer_than_the_join_nor_than_a_limit_of_time_and_number():
    bench = SerfBench()
    bench.run_command(Join([SOURCE]))
    bench.receive_message(event(1))
    bench.memberlist.joins[0][1](
        0, [JoinFailure(("10.0.0.9", 7946), ExchangeFailure(FailureKind.REFUSED))], bench.now, bench.out
    )
    assert bench.take_summaries() == ["user:deploy:@1 cc=false"] and bench.receive_message(event(2))

    bench.run_command(Join([SOURCE]), 2)
    bench.take_summaries()
    bench.receive_message(event(3))
    bench.run_until(bench.now + HELD_S - 0.01)
    bench.run_command(Join([SOURCE]), 4)  # A further join does not extend the wait.
    assert bench.take_summaries() == []
    bench.run_until(bench.now + 0.01)
    assert bench.take_summaries() == ["user:deploy:@3 cc=false"]

    bench.run_command(Join([SOURCE]), 3)
    for number in range(HELD_MAX):
        bench.receive_message(event(4, str(number)))
    assert bench.take_summaries() == []
    bench.serf.on_user_message(event(5), SOURCE, bench.now, bench.out)
    assert len(bench.take_summaries()) == HELD_MAX + 1


def test_an_event_that_waited_and_cannot_be_used_is_rejected_alone():
    bench = SerfBench()
    bench.run_command(Join([SOURCE]))
    bench.receive_message(event(1 << 60))
    bench.receive_message(event(9))
    bench.serf.merge_remote_state(ANSWER, True, bench.now, bench.out)
    assert [rejected.source for rejected in bench.take_effects(Rejected)] == [SOURCE]
    assert bench.take_summaries() == ["user:deploy:@9 cc=false"]


def test_a_poisoned_clock_in_a_join_does_not_block_later_events():
    bench = SerfBench()
    bench.member_joins("bea")
    bench.receive_message(event(3))
    bench.run_command(Join([("127.0.47.8", 7946)]))
    poison = encode_push_pull(PushPullState(1, {}, [], (1 << 63) - 1, 1))
    bench.serf.merge_remote_state(poison, True, bench.now, bench.out, SOURCE)
    assert bench.receive_message(event(4))


def test_oversized_and_implausible_events_in_a_push_pull_are_dropped_alone():
    bench = SerfBench()
    bench.receive_message(event(3))
    bench.take_summaries()
    slots = [
        EventSlot(4, [("big", bytes(9214)), ("max", bytes(9213))]),
        EventSlot(1 << 60, [("far", None)]),
        EventSlot(5, [("good", None)]),
    ]
    bench.serf.merge_remote_state(encode_push_pull(PushPullState(1, {}, [], 6, 1, slots)), False, bench.now, bench.out)
    assert [one.name for one in bench.events()] == ["max", "good"]


def test_events_of_one_time_are_bounded():
    bench = SerfBench()
    for number in range(MESSAGES_IN_SLOT_MAX):
        bench.receive_message(event(5, f"e{number}"))
    assert not bench.receive_message(event(5, "one too many")) and not bench.receive_message(event(5, "e0"))


def test_a_poisoned_event_changes_nothing():
    bench = SerfBench()
    bench.receive_message(event(3))
    for ltime in (1 << 60, 1 << 63, (1 << 64) - 1):
        with pytest.raises(WireError, match="LTime"):
            bench.receive_message(event(ltime))
    assert bench.serf.clocks.event.time == 4 and bench.receive_message(event(4))


# coalescing


def held(bench: SerfBench) -> list[str]:
    return [line.removeprefix("user:") for line in bench.take_summaries()]


def test_the_first_event_of_each_name_passes_at_once_and_of_its_followers_the_newest():
    bench = SerfBench(user_period_s=3.0, user_quiescent_s=1.0)
    bench.receive_message(event(5, "d", b"1", True))
    bench.receive_message(event(1, "e", b"x", True))
    assert held(bench) == ["d:1@5 cc=true", "e:x@1 cc=true"]
    for ltime, payload in ((7, b"2"), (6, b"3"), (7, b"4"), (4, b"5")):
        bench.receive_message(event(ltime, "d", payload, True))
    assert held(bench) == []
    bench.run_until(bench.now + 1.0)
    assert held(bench) == ["d:2@7 cc=true", "d:4@7 cc=true"]
    bench.run_until(bench.now + 1.0)
    bench.receive_message(event(2, "d", b"old", True))  # nothing is remembered beyond the burst
    assert held(bench) == ["d:old@2 cc=true"]


def test_an_event_older_than_the_first_of_its_burst_is_dropped():
    bench = SerfBench(user_period_s=3.0, user_quiescent_s=1.0)
    bench.receive_message(event(5, "d", coalesce=True))
    bench.receive_message(event(4, "d", coalesce=True))
    bench.receive_message(event(5, "d", b"same time", coalesce=True))
    bench.take_summaries()
    bench.run_until(bench.now + 2.0)
    assert held(bench) == ["d:same time@5 cc=true"]


@pytest.mark.parametrize("names", ["on off off on", "on on off", "a b c c b a d", "on on off!", "a b a b c! a"])
def test_held_events_are_delivered_in_lamport_order(names):
    """An event with ! may not coalesce."""
    bench = SerfBench(user_period_s=3.0, user_quiescent_s=1.0)
    for ltime, name in enumerate(names.split(), 1):
        bench.receive_message(event(ltime, name, coalesce="!" not in name))
    bench.run_until(bench.now + 5.0)
    assert [one.ltime for one in bench.events()] == [*range(1, 1 + len(names.split()))]


def test_an_event_that_may_not_coalesce_replaces_older_ones_of_its_name_that_are_held():
    bench = SerfBench(user_period_s=3.0, user_quiescent_s=1.0)
    for ltime, coalesce in ((1, True), (2, True), (3, False)):
        bench.receive_message(event(ltime, "d", coalesce=coalesce))
    assert held(bench) == ["d:@1 cc=true", "d:@3 cc=false"]
    bench.run_until(bench.now + 5.0)
    assert held(bench) == []


def test_a_steady_stream_is_delivered_every_period():
    bench = SerfBench(user_period_s=3.0, user_quiescent_s=1.0)
    start, delivered = bench.now, []
    for tick in range(1, 70):
        bench.run_until(start + tick / 10)
        delivered += [(round(bench.now - start, 1), line) for line in held(bench)]
        bench.receive_message(event(tick, "d", coalesce=True))
        delivered += [(round(bench.now - start, 1), line) for line in held(bench)]
    assert delivered == [(0.1, "d:@1 cc=true"), (3.1, "d:@30 cc=true"), (6.1, "d:@60 cc=true")]


def test_by_the_name_of_serf_only_the_last_event_of_a_burst_is_delivered_after_the_quiet_period():
    bench = SerfBench(user_period_s=3.0, user_quiescent_s=1.0, user_first_at_once=False)
    for ltime in (1, 2, 3):
        bench.receive_message(event(ltime, "d", coalesce=True))
    bench.run_until(bench.now + 0.99)
    assert held(bench) == []
    bench.run_until(bench.now + 0.01)
    assert held(bench) == ["d:@3 cc=true"]


@pytest.mark.parametrize("first_at_once", [True, False])
def test_events_match_serf(first_at_once):
    """With `first_at_once`, the test opens the burst with an older event of each name."""
    timers = Timers()
    coalescer = UserCoalescer(3.0, 1.0, timers, first_at_once)
    for step in load("queues.json")["user_coalescer_one_instance"]:
        out = []
        for name in dict.fromkeys(e["name"] for e in step["in"] if first_at_once):
            coalescer.add(UserEvent(name, b"first", 0, True), 0.0, out)
        del out[:]
        for e in step["in"]:
            coalescer.add(UserEvent(e["name"], e["payload"].encode(), e["ltime"], True), 0.0, out)
        assert out == []
        coalescer.end_burst(0.0, out)
        delivered = [(e.event.name, e.event.payload.decode(), e.event.ltime) for e in out]
        assert sorted(delivered) == sorted((e["name"], e["payload"], e["ltime"]) for e in step["flush_out"])


def test_peers_get_the_newest_part_of_a_very_long_history():
    bench = SerfBench(user_event_bytes=9216)
    for ltime in range(1, 513):
        for name in ("a", "b"):
            learns(bench, ltime, name, bytes(9000))
    state = bench.serf.local_state(False, 0.0)
    slots = decode_push_pull(state).events
    assert len(state) < EVENTS_BYTES_MAX and slots[-1].ltime == 512 and len(slots) > 100


def test_a_ring_full_of_the_largest_events_is_delivered_in_full():
    bench = SerfBench(user_event_bytes=9216)
    for ltime in range(1, 513):
        learns(bench, ltime, "a", bytes(9215))
    assert len(decode_push_pull(bench.serf.local_state(False, 0.0)).events) == 512


def test_a_long_history_of_names_of_wide_characters_is_one_that_peers_take():
    bench = SerfBench()
    for number in range(1700):
        learns(bench, 600 + number % 500, "\U0001f600" * 2300 + str(number))
    state = bench.serf.local_state(False, 0.0)
    assert len(state) < EVENTS_BYTES_MAX and decode_push_pull(state).events[-1].ltime == 1099


def test_sizes_in_a_push_pull_are_bytes():
    bench = SerfBench()
    slots = [EventSlot(4, [("\U0001f600" * 2305, None)]), EventSlot(5, [("good", None)])]
    bench.serf.merge_remote_state(encode_push_pull(PushPullState(1, {}, [], 6, 1, slots)), False, bench.now, bench.out)
    assert bench.take_summaries() == ["user:good:@5 cc=false"]


def test_a_full_buffer_drops_the_oldest_events_and_treats_them_as_old():
    bench, per_time = SerfBench(), 10
    count = RING_BYTES_MAX // (9000 * per_time)
    for ltime in range(1, count + 20):
        for number in range(per_time):
            assert learns(bench, ltime, f"e{number}", bytes(9000))
    ring = bench.serf.events.recent.slots.values()
    assert RING_BYTES_MAX * 0.9 < sum(len(slot.payloads) * 9000 for slot in ring) < RING_BYTES_MAX
    assert not learns(bench, 1, "e0", bytes(9000)) and not learns(bench, count + 19, "e0", bytes(9000))
    learns(bench, count + 600, "later")
    assert learns(bench, count + 601, "e0", bytes(9000))


def test_nested_arrays_in_a_peers_history_are_refused_before_they_are_built():
    nested = b"\xdc\x03\xe8" + b"\x90" * 1000
    slots = b"\xdc\x1f\x40" + nested * 8000
    tracemalloc.start()
    with pytest.raises(WireError):
        decode_push_pull(b"\x02\x81\xa6Events" + slots)
    peak = tracemalloc.get_traced_memory()[1]
    tracemalloc.stop()
    assert peak < 6 * len(slots)


def test_an_event_from_a_push_pull_is_never_coalesced_and_an_own_one_is_if_it_says_so():
    bench = SerfBench(user_period_s=3.0)
    assert merges(bench, 1, 2, 3) == [1, 2, 3]
    bench.run_command(SendEvent("deploy", coalesce=True))
    assert bench.drain_broadcasts() == [event(4, coalesce=True)] and held(bench) == ["deploy:@4 cc=true"]


def test_a_join_with_a_peer_that_is_behind_does_not_make_old_events_new_again():
    bench = SerfBench()
    bench.run_command(Join([SOURCE]))
    for state in (ANSWER, encode_push_pull(PushPullState(1, {}, [], 3, 1))):
        bench.serf.merge_remote_state(state, True, bench.now, bench.out)
    assert [bench.receive_message(event(ltime)) for ltime in (7, 8)] == [False, True]
