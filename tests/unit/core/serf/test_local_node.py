"""Tests for the commands join, leave, force-leave and set-tags."""

from __future__ import annotations

import pytest

from gossipd.core.commands import ForceLeave, Join, Leave, SetTags
from gossipd.core.effects import WARNING, Notice, Reply
from gossipd.core.failures import ExchangeFailure, JoinFailure
from gossipd.core.serf.change_queue import CHANGES_MAX
from gossipd.core.serf.messages import (
    JoinIntent,
    LeaveIntent,
    UserEventMessage,
    decode,
    encode_join,
    encode_leave,
    encode_user_event,
)
from gossipd.core.serf.snapshot.restored_state import RestoredState
from gossipd.core.serf.tags import decode_tags
from gossipd.core.swim.table import LEFT
from gossipd.errors import CommandError, ConfigError
from tests.support.serf import SerfBench, SlowDisk, Unexpected, broken

SEED = ("127.0.47.77", 7946)


def with_peer(**settings: object) -> SerfBench:
    bench = SerfBench(**settings)
    bench.member_joins("peer")
    bench.out.clear()
    return bench


# join


def test_a_join_is_followed_by_an_intent_with_our_clock_and_tells_how_many_answered():
    bench = SerfBench()
    bench.run_command(Join([SEED]), 7)
    addresses, done = bench.memberlist.joins[0]
    assert addresses == [SEED] and bench.replies() == []
    done(1, [JoinFailure(("x", 1), ExchangeFailure.other("a"))], bench.now, bench.out)
    notices = bench.take_effects(Notice)
    assert [notice.text for notice in notices] == [
        "joined, but some addresses failed count=1 error='Failed to join x: a'"
    ]
    assert bench.replies() == [Reply(7, 1)]
    assert bench.drain_broadcasts() == [encode_join(JoinIntent(1, "me"))] and bench.ltime("me") == 1


def test_a_join_that_reaches_nobody_says_why_and_sends_nothing():
    bench = SerfBench()
    bench.run_command(Join([SEED, SEED]), 7)
    failures = [JoinFailure(("x", 1), ExchangeFailure.other("a")), JoinFailure(("y", 1), ExchangeFailure.other("b"))]
    bench.memberlist.joins[0][1](0, failures, bench.now, bench.out)
    serfs_text = "2 errors occurred:\n\t* Failed to join x: a\n\t* Failed to join y: b\n\n"
    (reply,) = bench.replies()
    assert reply == Reply(7, 0, serfs_text) and reply.failures == failures and bench.drain_broadcasts() == []
    assert bench.out == []


def test_a_join_that_ends_during_a_leave_does_not_revoke_it():
    bench = with_peer()
    bench.run_command(Join([SEED]), 7)
    bench.run_command(Leave(), 8)
    bench.memberlist.joins[0][1](1, [], bench.now, bench.out)
    assert bench.out == [Reply(7, 1)] and bench.drain_broadcasts() == [encode_leave(LeaveIntent(1, "me"))]


def test_user_events_are_held_until_the_last_join_without_replay_has_ended():
    bench = SerfBench()
    for id in (7, 8):
        bench.run_command(Join([SEED]), id)
    bench.receive_message(encode_user_event(UserEventMessage(1, "deploy", None, False)))
    delivered = []
    for _, done in bench.memberlist.joins:
        done(1, [], bench.now, bench.out)
        delivered.append(bench.take_summaries())
    assert delivered == [[], ["user:deploy:@1 cc=false"]]


def test_a_join_that_only_retries_what_was_known_sends_no_intent():
    bench = SerfBench()
    bench.run_command(Join([SEED], intent=False), 7)
    bench.memberlist.joins[0][1](1, [], bench.now, bench.out)
    assert bench.drain_broadcasts() == []


def test_old_events_are_ignored_while_a_join_without_replay_runs():
    bench = SerfBench()
    seen = []
    for replay in (False, True):
        bench.run_command(Join([SEED], replay=replay), 7)
        seen.append(bench.serf.local_node.joins_without_replay)
        bench.memberlist.joins.pop()[1](1, [], bench.now, bench.out)
        seen.append(bench.serf.local_node.joins_without_replay)
    assert seen == [1, 0, 0, 0]


def test_a_join_that_raises_ignores_no_events_forever(monkeypatch):
    bench = SerfBench()
    with monkeypatch.context() as patch, pytest.raises(Unexpected):
        patch.setattr(bench.memberlist, "join", broken)
        bench.run_command(Join([SEED]), 7)
    assert bench.serf.local_node.joins_without_replay == 0


# leave


def test_a_graceful_leave_goes_intent_leave_message_pause():
    bench = with_peer()
    bench.run_command(Leave(), 3)
    assert bench.status("me") == "leaving" and bench.take_summaries() == []
    bench.run_until(bench.now + 0.5)
    assert bench.drain_broadcasts() == [encode_leave(LeaveIntent(1, "me", False))]
    bench.run_until(bench.now + 0.9)
    assert bench.take_summaries() == ["member-leave:me/left"] and bench.memberlist.local.state is LEFT
    assert bench.replies() == [] and not bench.serf.local_node.left
    bench.run_until(bench.now + 0.2)
    assert bench.out == [Reply(3)] and bench.serf.local_node.left
    assert bench.memberlist.sent_to_many == [encode_leave(LeaveIntent(1, "me", False))]


def test_a_leave_continues_after_the_broadcast_timeout():
    bench = with_peer()
    bench.run_command(Leave(), 3)
    bench.run_until(bench.now + 5.9)
    assert not bench.serf.local_node.left
    bench.run_until(bench.now + 0.2)
    assert bench.serf.local_node.left and bench.replies() == [Reply(3)] and len(bench.take_effects(Notice)) == 1


def test_a_leave_waits_for_each_broadcast_while_a_member_is_left_and_warns_of_each_timeout():
    bench = with_peer()
    bench.memberlist.leave = lambda done, now, out: None  # The leave message is never sent in full.
    bench.run_command(Leave(), 3)
    bench.member_updates("peer", {"v": "2"})
    bench.run_until(bench.now + 10.9)
    assert bench.replies() == [] and bench.take_effects(Notice) == [
        Notice(WARNING, "timed out broadcasting the leave intent"),
        Notice(WARNING, "timed out broadcasting the leave message"),
    ]
    bench.run_until(bench.now + 0.2)
    assert bench.replies() == [Reply(3)]


def test_a_leave_does_not_wait_for_members_that_have_left_meanwhile():
    bench = with_peer()
    bench.run_command(Leave(), 3)
    bench.member_goes_down("peer")
    bench.run_until(bench.now + 1.0)
    assert bench.serf.local_node.left and bench.replies() == [Reply(3)]


def test_events_still_held_back_are_delivered_before_a_leave_ends():
    bench = with_peer(member_period_s=30.0, member_quiescent_s=10.0, leave_propagate_delay_s=0.5)
    bench.member_joins("late")
    bench.take_summaries()
    bench.run_command(Leave(), 3)
    bench.drain_broadcasts()
    bench.run_until(bench.now + 0.5)
    assert bench.take_summaries() == ["member-leave:me/left", "member-join:late/alive"] and bench.serf.local_node.left


def test_leaving_alone_takes_only_the_pause():
    bench = SerfBench()
    bench.run_command(Leave(), 3)
    bench.run_until(bench.now + 1.0)
    assert bench.serf.local_node.left and bench.drain_broadcasts() == [] and bench.take_effects(Notice) == []


def test_a_second_leave_is_refused_under_way_and_succeeds_afterwards():
    bench = SerfBench()
    bench.run_command(Leave(), 3)
    with pytest.raises(CommandError, match="Leave already in progress"):
        bench.run_command(Leave(), 4)
    bench.run_until(bench.now + 2.0)
    bench.run_command(Leave(), 5)
    assert bench.replies() == [Reply(3), Reply(5)]
    with pytest.raises(CommandError, match="^Serf can't Join after Leave or Shutdown$"):
        bench.run_command(Join([SEED]), 6)


def test_while_leaving_a_leave_intent_about_us_is_not_refuted():
    bench = with_peer()
    bench.run_command(Leave(), 3)
    bench.receive_message(encode_leave(LeaveIntent(9, "me", False)))
    assert bench.status("me") == "leaving" and bench.ltime("me") == 9


# force-leave


def test_a_failed_member_becomes_left_and_the_reply_waits_for_the_gossip():
    bench = with_peer()
    bench.member_joins("a")
    bench.member_goes_down("a")
    bench.take_summaries()
    bench.run_command(ForceLeave("a"), 5)
    assert bench.take_summaries() == ["member-leave:a/left"] and bench.replies() == []
    assert bench.drain_broadcasts() == [encode_leave(LeaveIntent(1, "a", False))]
    bench.run_until(bench.now)
    assert bench.replies() == [Reply(5)]


def test_a_force_leave_that_cannot_be_gossiped_says_so():
    bench = with_peer()
    bench.run_command(ForceLeave("peer"), 5)
    bench.run_until(bench.now + 5.1)
    assert bench.replies() == [Reply(5, error="timed out broadcasting node removal")]


def test_force_leaving_the_only_other_alive_member_is_gossiped_so_that_it_can_object():
    bench = with_peer()
    bench.run_command(ForceLeave("peer"), 5)
    assert bench.drain_broadcasts() == [encode_leave(LeaveIntent(1, "peer", False))]


@pytest.mark.parametrize("name", ["peer", "me"])
def test_a_living_member_is_not_pruned_as_serfs_agents_would_not_list_it_again(name):
    bench = with_peer()
    with pytest.raises(CommandError, match=f"'{name}' is alive: stop it first"):
        bench.run_command(ForceLeave(name, prune=True), 5)
    assert bench.drain_broadcasts() == [] and bench.status(name) == "alive"


def test_a_failed_member_can_be_pruned():
    bench = with_peer()
    bench.member_goes_down("peer")
    bench.run_command(ForceLeave("peer", prune=True), 5)
    assert bench.replies() == [Reply(5)] and bench.member("peer") is None


def test_force_leave_alone_replies_at_once_even_for_an_unknown_name():
    bench = SerfBench()
    bench.run_command(ForceLeave("nobody"), 5)
    assert bench.replies() == [Reply(5)] and bench.drain_broadcasts() == []


def test_force_leaving_oneself_is_refuted_by_oneself():
    bench = with_peer()
    bench.run_command(ForceLeave("me"), 5)
    assert bench.status("me") == "alive"
    intents = [decode(message) for message in bench.drain_broadcasts()]
    assert intents == [JoinIntent(2, "me"), LeaveIntent(1, "me", False)] or intents == [
        LeaveIntent(1, "me", False),
        JoinIntent(2, "me"),
    ]


def test_a_leave_of_our_former_self_learnt_by_push_pull_is_refuted():
    bench = with_peer()
    peer = SerfBench()
    peer.member_joins("me2")
    former = peer.serf.local_state(False, 0.0).replace(b"\xa3me2", b"\xa2me").replace(b"\x90\xaaQ", b"\x91\xa2me\xaaQ")
    bench.serf.merge_remote_state(former, True, bench.now, bench.out)
    assert bench.status("me") == "alive"
    assert [decode(message) for message in bench.drain_broadcasts()] == [JoinIntent(2, "me")]


# tags


def test_new_tags_are_announced_and_delivered():
    bench = with_peer(tags={"v": "1"})
    bench.run_command(SetTags({"v": "2"}), 4)
    bench.run_until(bench.now)
    assert bench.take_summaries() == ["member-update:me/alive"] and bench.replies() == [Reply(4)]
    assert bench.tags("me") == {"v": "2"}


def test_the_same_tags_again_announce_nothing():
    bench = with_peer(tags={"a": "1", "b": "2"})
    bench.run_command(SetTags({"b": "2", "a": "1"}), 4)
    assert bench.take_summaries() == [] and bench.replies() == [Reply(4)]


def test_changes_of_tags_leave_the_others_and_what_is_deleted_and_set_is_set():
    bench = with_peer(tags={"a": "1", "b": "1", "c": "1"})
    bench.run_command(SetTags({"b": "2", "new": "1"}, ["b", "c", "nosuch"]), 4)
    assert bench.tags("me") == {"a": "1", "b": "2", "new": "1"}


def test_tags_are_saved_before_they_are_announced():
    disk = SlowDisk()
    bench = with_peer(tags={"v": "1"}, save_tags=disk.save)
    bench.run_command(SetTags({"v": "2"}), 4)
    [(tags, kept)] = disk.writes
    assert tags == {"v": "2"} and bench.serf.local_node.tags == {"v": "1"}
    assert bench.take_summaries() == [] and bench.replies() == []
    kept("", bench.now, bench.out)
    bench.run_until(bench.now)
    assert bench.take_summaries() == ["member-update:me/alive"] and bench.replies() == [Reply(4)]
    assert bench.serf.local_node.tags == {"v": "2"}


def test_changes_of_tags_at_the_same_time_lose_nothing_of_each_other():
    disk = SlowDisk()
    bench = with_peer(tags={"v": "1"}, save_tags=disk.save)
    for id, (tags, deleted) in enumerate(
        (({"a": "1"}, []), ({"b": "1"}, []), ({"big": "x" * 600}, []), ({"c": "1"}, ["a"])), 1
    ):
        bench.run_command(SetTags(tags, deleted), id)
    for failure, asked, then in (
        ("", {"v": "1", "a": "1"}, {"v": "1", "a": "1"}),
        ("disk full", {"v": "1", "a": "1", "b": "1"}, {"v": "1", "a": "1"}),
        ("", {"v": "1", "c": "1"}, {"v": "1", "c": "1"}),
    ):
        tags, kept = disk.writes[-1]
        assert tags == asked
        kept(failure, bench.now, bench.out)
        assert bench.serf.local_node.tags == then
    bench.run_until(bench.now)
    assert len(disk.writes) == 3 and {reply.id: reply.error for reply in bench.replies()} == {
        1: "",
        2: "disk full",
        3: "Encoded length of tags exceeds limit of 512 bytes",
        4: "",
    }


def test_on_a_disk_that_hangs_only_so_many_changes_of_tags_wait():
    disk = SlowDisk()
    bench = with_peer(save_tags=disk.save)
    for number in range(CHANGES_MAX):
        bench.run_command(SetTags({"v": str(number)}), number)
    with pytest.raises(CommandError, match="too many changes of tags"):
        bench.run_command(SetTags({"v": "one too many"}), CHANGES_MAX)
    for number in range(CHANGES_MAX):
        assert len(disk.writes) == number + 1
        disk.writes[number][1]("", bench.now, bench.out)
    bench.run_until(bench.now)
    assert bench.serf.local_node.tags == {"v": str(CHANGES_MAX - 1)} and len(bench.replies()) == CHANGES_MAX


def test_a_change_of_tags_that_raises_is_answered_and_holds_up_no_other(monkeypatch):
    disk = SlowDisk()
    bench = with_peer(save_tags=disk.save)
    for id in (1, 2):
        bench.run_command(SetTags({"v": str(id)}), id)
    with monkeypatch.context() as patch, pytest.raises(Unexpected):
        patch.setattr(bench.memberlist, "update_meta", broken)
        disk.writes[0][1]("", bench.now, bench.out)
    disk.writes[1][1]("", bench.now, bench.out)
    bench.run_until(bench.now)
    assert bench.replies() == [Reply(1, error="internal error"), Reply(2)]
    assert bench.serf.local_node.tags == {"v": "2"}


@pytest.mark.parametrize("failure", ["", "disk full"])
def test_a_node_that_begins_to_leave_while_tags_are_written_announces_none(failure):
    disk = SlowDisk()
    bench = with_peer(tags={"v": "1"}, save_tags=disk.save)
    bench.run_command(SetTags({"v": "2"}))
    bench.run_command(SetTags({"v": "3"}), 2)
    bench.run_command(Leave(), 3)
    disk.writes[0][1](failure, bench.now, bench.out)
    assert len(disk.writes) == 1 and bench.serf.local_node.tags == {"v": "1"}
    not_sent = "timeout waiting for update broadcast"
    assert bench.replies() == [Reply(1, error=failure or not_sent), Reply(2, error=not_sent)]
    assert "member-update" not in str(bench.take_summaries())


def test_tags_that_do_not_fit_leave_the_old_ones():
    bench = with_peer(tags={"v": "1"})
    with pytest.raises(CommandError, match="512"):
        bench.run_command(SetTags({"v": "x" * 600}), 4)
    assert bench.serf.local_node.tags == {"v": "1"} and bench.replies() == []


def test_tags_whose_broadcast_times_out_are_applied_all_the_same():
    bench = with_peer()
    bench.memberlist.update_meta = lambda done, now, out: None  # The update is never sent in full.
    bench.run_command(SetTags({"v": "2"}), 4)
    bench.run_until(bench.now + bench.config.broadcast_timeout_s)
    (reply,) = bench.replies()
    assert (reply.id, reply.error, reply.applied) == (4, "timeout waiting for update broadcast", True)
    assert decode_tags(bench.serf.node_meta()) == {"v": "2"}


def test_managed_tags_need_room_beside_the_others():
    tags, managed = {"v": "x" * 300}, {"managed": "x" * 300}
    with pytest.raises(CommandError) as refused:
        SerfBench(tags=tags, managed_tags=managed)
    assert refused.value.full.endswith("including the room for services and once handlers")
    bench = SerfBench(tags=tags)
    with pytest.raises(CommandError, match="512"):
        bench.serf.local_node.replace_managed_tags(managed, bench.now, bench.out)
    assert (bench.serf.local_node.managed_tags, bench.serf.local_node.published_tags) == ({}, tags)


@pytest.mark.parametrize("is_leaving", [False, True])
def test_tags_are_repeated_unless_the_node_is_leaving(is_leaving):
    bench = with_peer(tags={"v": "1"})
    if is_leaving:
        bench.run_command(Leave())
    bench.memberlist.local.meta = b""
    bench.serf.local_node.repeat_tags(bench.now, bench.out)
    assert bench.memberlist.local.meta == (b"" if is_leaving else bench.serf.node_meta())


def test_protocol_2_sends_the_bare_role():
    assert SerfBench(protocol=2, tags={"role": "lb", "dc": "x"}).serf.node_meta() == b"lb"


# start

IMPOSSIBLE = [{"protocol": 1}, {"protocol": 6}, {"user_event_bytes": 9217}, {"event_buffer": 0}, {"query_buffer": 0}]


@pytest.mark.parametrize("settings", IMPOSSIBLE, ids=str)
def test_settings_that_no_node_may_start_with(settings):
    with pytest.raises(ConfigError):
        SerfBench(**settings)


def test_a_node_starts_with_settings_at_their_limits():
    assert SerfBench(protocol=2, user_event_bytes=9216, event_buffer=1, query_buffer=1).status("me") == "alive"


def test_stats_count_members_and_clocks():
    bench = with_peer()
    bench.member_goes_down("peer")
    stats = bench.serf.stats()
    assert stats == {
        "members": "2",
        "failed": "1",
        "left": "0",
        "member_time": "1",
        "event_time": "1",
        "query_time": "1",
        "intent_queue": "0",
        "event_queue": "0",
        "query_queue": "0",
        "coordinate_resets": "0",
    }


def test_a_node_that_leaves_takes_no_new_tags():
    bench = SerfBench()
    bench.run_command(Leave())
    with pytest.raises(CommandError, match="^timeout waiting for update broadcast$") as refused:
        bench.run_command(SetTags({"role": "web"}), 2)
    assert refused.value.full == f"{refused.value}: this node is leaving or has left"


def test_a_broadcast_that_was_sent_does_not_time_out_later():
    bench = with_peer()
    bench.run_command(SetTags({"v": "2"}))
    bench.run_until(bench.now + 2 * bench.config.broadcast_timeout_s)
    assert [reply.error for reply in bench.replies()] == [""]


def test_the_statistics_tell_the_clocks_and_the_kinds_of_departures_apart():
    bench = with_peer(restored=RestoredState(clock=10, event_clock=20, query_clock=30))
    bench.member_goes_down("peer")
    bench.run_command(ForceLeave("peer"))
    stats = bench.serf.stats()
    keys = ("failed", "left", "member_time", "event_time", "query_time")
    assert [stats[key] for key in keys] == ["0", "1", "12", "21", "31"]


def test_a_join_logs_only_the_first_five_failed_addresses():
    bench = SerfBench()
    bench.run_command(Join([SEED]))
    failures = [JoinFailure((host, 1), ExchangeFailure.other("no")) for host in "abcdef"]
    bench.memberlist.joins[0][1](1, failures, bench.now, bench.out)
    shown = "; ".join(f"Failed to join {host}: no" for host in "abcde")
    assert bench.take_effects(Notice) == [Notice(WARNING, f"joined, but some addresses failed count=6 error={shown!r}")]


def test_the_intents_say_whether_the_member_is_pruned_or_will_return():
    bench = with_peer()
    bench.run_command(ForceLeave("gone", prune=True))
    bench.run_command(Leave(returns=True))
    assert sorted(map(decode, bench.drain_broadcasts()), key=lambda intent: intent.ltime) == [
        LeaveIntent(1, "gone", prune=True),
        LeaveIntent(2, "me", returns=True),
    ]


def test_a_member_that_is_leaving_can_be_pruned():
    bench = with_peer()
    bench.receive_message(encode_leave(LeaveIntent(3, "peer")))
    bench.run_command(ForceLeave("peer", prune=True), 5)
    bench.run_until(bench.now + 6.0)
    assert bench.replies() == [Reply(5)] and bench.member("peer") is None


def test_the_intent_that_follows_a_join_is_not_urgent_but_a_refutation_is():
    bench, delays_s = SerfBench(), []
    bench.memberlist.queue_user = lambda *_, delay_s, **options: delays_s.append(delay_s)
    bench.run_command(Join([SEED]))
    bench.memberlist.joins[0][1](1, [], bench.now, bench.out)
    bench.receive_message(encode_leave(LeaveIntent(5, "me")))
    assert delays_s == [0.25, 0.0]


def test_commands_that_wait_for_their_broadcasts_at_the_same_time_end_independently():
    bench = with_peer()
    bench.run_command(ForceLeave("a"), 1)
    bench.run_command(SetTags({"v": "2"}), 2)
    bench.run_until(bench.now + 2.0)
    bench.run_command(ForceLeave("b"), 3)
    bench.run_until(bench.now + 3.0)
    assert bench.replies() == [Reply(2), Reply(1, error="timed out broadcasting node removal")]
    bench.drain_broadcasts()
    bench.run_until(bench.now)
    assert bench.replies() == [Reply(3)]


def test_each_peer_whose_queries_would_be_ignored_causes_the_same_broadcast():
    bench = with_peer(restored=RestoredState(query_clock=30))
    bench.memberlist.queued.clear()
    for time in (0, 1, 30, 31):
        bench.serf.queries.on_peer_clock(time, bench.now)
    first, second = (message for _, message, _ in bench.memberlist.queued)
    assert first == second and decode(first).ltime == 30
