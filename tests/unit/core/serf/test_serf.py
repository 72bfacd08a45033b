"""Tests for the facade of the Serf layer: how it routes messages, commands and reports to its parts."""

from __future__ import annotations

from dataclasses import replace
from math import inf
from random import Random

import pytest

from gossipd.core.commands import AdoptCluster, EndRollingRun, Join, Leave
from gossipd.core.effects import WARNING, Notice, Rejected, Reply
from gossipd.core.serf.change_queue import save_nothing
from gossipd.core.serf.config import SerfConfig
from gossipd.core.serf.coordinates import ORIGIN, encode_coordinate
from gossipd.core.serf.lamport import JUMP_MAX, LEAD_MAX
from gossipd.core.serf.messages import (
    NO_BROADCAST_FLAG,
    EventSlot,
    JoinIntent,
    LeaveIntent,
    PushPullState,
    QueryMessage,
    UserEventMessage,
    encode_join,
    encode_leave,
    encode_push_pull,
    encode_query,
    encode_user_event,
)
from gossipd.core.serf.serf import Serf
from gossipd.core.serf.shared import SharedState
from gossipd.core.serf.snapshot.restored_state import RestoredState
from gossipd.core.serf.update_rate import UPDATES_BURST
from gossipd.core.wire.reasons import BAD_TYPE, PLAINTEXT_REFUSED
from gossipd.core.wire.secure import Keyring
from gossipd.errors import ConfigError, WireError
from tests.support.serf import SOURCE, SerfBench, replay

QUERY = QueryMessage(1, 1, bytes([127, 0, 47, 9]), 7946, "a", "load", None, 10**9)
BEYOND_A_PACKET = bytes(1400)


def event(ltime: int, payload: bytes | None = None) -> bytes:
    return encode_user_event(UserEventMessage(ltime, "deploy", payload, False))


def query(ltime: int, **fields: object) -> bytes:
    return encode_query(replace(QUERY, ltime=ltime, **fields))


# Starting


def test_a_node_does_not_start_with_another_protocol_than_it_advertises():
    memberlist = SerfBench(protocol=5).memberlist
    with pytest.raises(ConfigError, match="protocol 4 differs"):
        Serf(
            SharedState(SerfConfig(protocol=4), memberlist, Random(1), RestoredState()),
            Keyring(),
            save_nothing,
            save_nothing,
            float,
            bool,
        )


def test_a_new_node_starts_silently_and_new_settings_do_not_wake_it():
    bench = SerfBench()
    bench.serf.reschedule(bench.now)
    assert not any(isinstance(effect, Notice) for effect in bench.first_out) and bench.serf.next_deadline() == inf


# Messages


@pytest.mark.parametrize(
    ("encode", "lead", "is_rebroadcast"),
    [
        (event, JUMP_MAX, True),
        (lambda ltime: event(ltime, BEYOND_A_PACKET), LEAD_MAX, False),
        (query, JUMP_MAX, True),
        (lambda ltime: query(ltime, payload=BEYOND_A_PACKET), LEAD_MAX, False),
        (lambda ltime: query(ltime, flags=NO_BROADCAST_FLAG), LEAD_MAX, False),
        (lambda ltime: encode_join(JoinIntent(ltime, "a")), JUMP_MAX, True),
        (lambda ltime: encode_leave(LeaveIntent(ltime, "a")), JUMP_MAX, True),
    ],
    ids=["event", "large event", "query", "large query", "direct query", "join", "leave"],
)
def test_only_a_message_that_is_rebroadcast_may_be_far_ahead(encode, lead, is_rebroadcast):
    bench = SerfBench()
    with pytest.raises(WireError, match=f"LTime {lead + 2}, ours is 1"):
        bench.receive_message(encode(lead + 2))
    assert bench.receive_message(encode(lead + 1)) is is_rebroadcast


def test_only_key_queries_must_be_encrypted():
    bench = SerfBench()
    with pytest.raises(WireError) as refused:
        bench.serf.on_user_message(query(1, name="_serf_list-keys"), SOURCE, bench.now, bench.out, plaintext=True)
    bench.serf.on_user_message(query(2), SOURCE, bench.now, bench.out, plaintext=True)
    assert refused.value.reason == PLAINTEXT_REFUSED and bench.take_summaries() == ["query:load@2"]


@pytest.mark.parametrize("extension", [{}, {"rolling": "deploy"}, {"forget": b"\0\0\0\1a"}], ids=str)
def test_an_unknown_internal_query_only_causes_a_warning(extension):
    bench = SerfBench()
    bench.receive_message(query(1, name="_serf_new", **extension))
    assert bench.out == [Notice(WARNING, "unknown internal query name='_serf_new'")]


def test_a_new_prune_is_also_sent_directly_to_its_member_while_that_is_up():
    bench = SerfBench()
    up = bench.member_joins("up")
    bench.member_joins("down")
    bench.member_goes_down("down")
    for ltime, name in ((5, "up"), (4, "up"), (6, "down"), (7, "unknown")):
        bench.receive_message(encode_leave(LeaveIntent(ltime, name, prune=True)))
    assert bench.take_datagrams() == [(up.address, LeaveIntent(5, "up", prune=True))]


def test_during_a_join_only_gossiped_events_are_held_and_only_its_own_reply_releases_them():
    bench = SerfBench()
    state = encode_push_pull(PushPullState(1, {}, [], 1, 1))
    bench.run_command(Join([SOURCE]))
    bench.receive_message(event(1))
    bench.receive_message(event(2, BEYOND_A_PACKET))
    bench.serf.merge_remote_state(state, False, bench.now, bench.out)
    assert [one.ltime for one in bench.events()] == [2]
    bench.serf.merge_remote_state(state, True, bench.now, bench.out)
    assert [one.ltime for one in bench.events()] == [1]


# Commands


def test_the_end_of_a_rolling_run_is_confirmed_even_if_none_was_announced():
    bench = SerfBench()
    bench.run_command(EndRollingRun(3), 7)
    assert bench.replies() == [Reply(7)]


@pytest.mark.parametrize("returns", [False, True])
def test_the_first_leave_decides_whether_the_snapshot_keeps_the_members(returns):
    bench = SerfBench(restored=RestoredState({"a": "10.0.0.1:7946"}))
    bench.run_command(Leave(returns))
    bench.run_until(bench.now + 1.0)
    bench.run_command(Leave(not returns))
    assert list(replay(bench.serf.snapshot.serializer()()).peers("me")) == (["a"] if returns else [])


@pytest.mark.parametrize(
    ("keys", "cluster", "is_same"),
    [([], "", True), ([], "shop", False), ([bytes(32)], "", False)],
    ids=["same", "other name", "other keys"],
)
def test_another_name_or_other_keys_make_an_adopted_cluster_a_new_one(keys, cluster, is_same):
    bench = SerfBench(restored=RestoredState({"me": "127.0.47.1:7946"}, event_clock=5))
    bench.member_joins("old")
    bench.member_goes_down("old")
    bench.now += 1.0
    bench.run_command(AdoptCluster(keys, cluster, "a", SOURCE))
    assert (bench.member("old") is not None, bench.memberlist.members.get("old") is not None) == (is_same, is_same)
    bench.events()
    bench.run_command(Join([SOURCE]))
    history = PushPullState(1, {}, [], 8, 1, [EventSlot(7, [("missed", None)])])
    bench.serf.merge_remote_state(encode_push_pull(history), True, bench.now, bench.out)
    assert bench.take_summaries() == (["user:missed:@7 cc=false"] if is_same else [])


def test_a_cluster_name_from_the_settings_is_not_marked_as_invited_when_it_is_adopted_again():
    bench = SerfBench()
    bench.memberlist.config.cluster = "shop"
    bench.run_command(AdoptCluster([], "shop", "a", SOURCE))
    assert not replay(bench.serf.snapshot.serializer()()).invited


# Reports of the membership layer


def test_isolation_and_its_end_are_events_about_this_node():
    bench = SerfBench()
    bench.serf.on_isolation(True, 12.34, bench.now, bench.out)
    bench.serf.on_isolation(False, 20.0, bench.now, bench.out)
    assert [
        (one.kind, member.name, member.reason, member.shown) for one in bench.events() for member in one.members
    ] == [
        ("isolated", "me", "no member has responded for 12.3 s", None),
        ("reconnected", "me", "a member has responded again after 20.0 s", None),
    ]
    assert bench.member("me").reason == ""


def test_an_ack_gives_a_member_a_coordinate_and_a_round_trip_until_it_is_reaped():
    bench = SerfBench()
    member = bench.member_joins("a")
    bench.out.clear()
    version = bench.serf.roster.version
    bench.serf.on_ping_complete(member, 0.02, encode_coordinate(ORIGIN), bench.now, bench.out)
    assert (member.rtt_s, bench.serf.members.coordinates.get("a"), bench.serf.roster.version) == (0.02, ORIGIN, version)
    bench.serf.on_ping_complete(member, 0.5, b"\x02", bench.now, bench.out)
    assert [(one.reason, one.source) for one in bench.take_effects(Rejected)] == [(BAD_TYPE, member.address)]
    bench.member_goes_down("a")
    bench.receive_message(encode_leave(LeaveIntent(5, "a", prune=True)))
    assert (member.rtt_s, bench.serf.members.coordinates.get("a")) == (None, None)


def test_a_node_without_coordinates_sends_keeps_and_counts_none():
    bench = SerfBench(coordinates=False)
    bench.serf.on_ping_complete(bench.member_joins("a"), 0.02, encode_coordinate(ORIGIN), bench.now, bench.out)
    assert (
        bench.serf.ack_payload(),
        bench.serf.members.coordinates.get("me"),
        bench.serf.members.coordinates.get("a"),
    ) == (
        b"",
        None,
        None,
    )
    assert "coordinate_resets" not in bench.serf.stats()


def test_a_failed_member_that_is_still_searched_for_stays_in_the_snapshot_when_it_is_reaped():
    bench = SerfBench(reconnect_timeout_s=1.0)
    bench.member_joins("a")
    bench.member_goes_down("a")
    bench.run_until(bench.now + bench.config.reap_interval_s)
    assert bench.member("a") is None and replay(bench.serf.snapshot.serializer()()).failed == {"a": "127.0.47.2:7946"}


def test_only_updates_make_the_cluster_count_as_busy():
    bench = SerfBench()
    names = [f"n{number}" for number in range(UPDATES_BURST + 1)]
    for name in names:
        bench.member_joins(name)
    assert not bench.serf.update_rate.is_busy(bench.now)
    for name in names:
        bench.member_updates(name, {"v": "2"})
    assert bench.serf.update_rate.is_busy(bench.now)


class Suspicions:
    """An observer that keeps the names in the last peer's list, and since when departing members were suspect."""

    def __init__(self) -> None:
        self.since: dict[str, float] = {}
        self.peer_list: list[str] = []

    def on_unrefuted(self, member, suspected_at):
        self.since[member.name] = suspected_at

    def on_peer_list(self, names, now):
        self.peer_list = list(names)


def test_the_observer_learns_of_peers_lists_and_of_suspicions_except_about_ignored_members():
    bench = SerfBench(validate_names=True)
    members = [bench.member_joins(name) for name in ("a", "a b")]
    assert bench.take_effects(Notice) == [Notice(WARNING, "member ignored: invalid name='a b'")]
    observer = bench.serf.observer = Suspicions()
    for member in members:
        bench.serf.on_unrefuted(member, 42.0)
    bench.serf.merge_remote_state(encode_push_pull(PushPullState(1, {"x": 1}, [], 1, 1)), False, bench.now, bench.out)
    assert (observer.since, observer.peer_list) == ({"a": 42.0}, ["x"])


@pytest.mark.parametrize("setting", ["reap_interval_s", "reconnect_interval_s", "queue_check_interval_s"])
def test_a_shorter_interval_brings_its_running_timer_forward_and_a_longer_one_does_not_put_it_off(setting):
    bench = SerfBench(reap_interval_s=1e6, reconnect_interval_s=1e6, queue_check_interval_s=1e6, queue_depth_warning=1)
    for name in "ab":
        bench.member_joins(name)
    bench.member_goes_down("a")
    bench.receive_message(encode_join(JoinIntent(5, "b")))
    bench.run_until(bench.now + 1.0)
    for interval_s in (7.0, 9.0):
        setattr(bench.config, setting, interval_s)
        bench.serf.reschedule(bench.now)
        assert bench.serf.next_deadline() == bench.now + 7.0


def test_a_flush_delivers_the_held_user_events_too():
    bench = SerfBench(user_period_s=3.0, user_first_at_once=False)
    bench.receive_message(encode_user_event(UserEventMessage(1, "deploy", None, True)))
    assert bench.events() == []
    bench.serf.flush(bench.out)
    assert bench.take_summaries() == ["user:deploy:@1 cc=true"]
