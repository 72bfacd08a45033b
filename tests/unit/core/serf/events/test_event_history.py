"""Which events are too old for a node, and what the snapshot keeps about events, status times and prunes."""

from __future__ import annotations

import pytest

from gossipd.core.commands import Join, SendEvent
from gossipd.core.events import UserEvent
from gossipd.core.serf.events.history import SEEN_MAX, UNSENT_MAX
from gossipd.core.serf.events.user_events import CLOCK_STEP_MIN_S, DATED_S
from gossipd.core.serf.members.departures import PRUNED_MAX, Prune
from gossipd.core.serf.messages import EventSlot, PushPullState, UserEventMessage, decode, encode_push_pull
from gossipd.core.serf.snapshot.file_format import SnapshotParser
from tests.support.serf import SOURCE, SerfBench, replay


def merge(bench, *events, clock=10, **fields):
    """Merge events as (name, Lamport time, age in seconds or 0), and return the names of those that are delivered."""
    slots = [EventSlot(ltime, [(name, None)], [1000 * age_s]) for name, ltime, age_s in events]
    state = PushPullState(1, {"a": 0}, [], clock, 1, slots, **fields)
    bench.serf.merge_remote_state(encode_push_pull(state), True, bench.now, bench.out)
    return [one.name for one in bench.events() if isinstance(one, UserEvent)]


def new_node():
    """Return a node that was created a minute ago."""
    bench = SerfBench(is_established=False)
    bench.run_until(bench.now + 60)
    bench.member_joins("a")
    return bench


def saved(bench):
    bench.serf.snapshot.record_member_clock(bench.serf.clocks.member.time)
    return bench.serf.snapshot.serializer()()


def restarted(bench, now=1000.0):
    return SerfBench(now=now, restored=replay(saved(bench)), is_established=False)


def test_a_new_node_runs_only_what_is_known_to_be_younger_than_itself():
    bench = new_node()
    assert merge(bench, clock=1, is_new=True) == []
    assert merge(bench, ("old", 9, 61), ("young", 1, 59), ("undated", 8, 0)) == ["young"]
    assert merge(bench, ("old", 9, 1), ("later", 10, 0), clock=11) == ["later"]


def test_a_join_with_replay_delivers_the_skipped_events_once():
    bench = new_node()
    events = ("old", 7, 61), ("undated", 8, 0), ("young", 9, 1)
    assert merge(bench, *events) == ["young"]
    bench.run_command(Join([SOURCE], replay=True))
    assert [merge(bench, *events) for _ in range(2)] == [["old", "undated"], []]


def test_a_node_ages_while_its_machine_is_suspended():
    bench = new_node()
    bench.serf.events._suspended_s = lambda: 100.0
    assert merge(bench, ("old", 8, 161), ("missed", 9, 159)) == ["missed"]


def test_a_creation_in_the_future_hides_no_event():
    assert merge(restarted(new_node(), now=50.0), ("missed", 9, 500)) == ["missed"]


def test_small_steps_of_the_wall_clock_count_once_they_add_up_to_a_correction():
    bench = new_node()
    merge(bench)
    bench = restarted(bench, now=200.0 - CLOCK_STEP_MIN_S / 2)
    assert merge(bench, ("old", 8, 102), ("missed", 9, 100)) == []
    for offset_s, expected in (0.9 * CLOCK_STEP_MIN_S, []), (CLOCK_STEP_MIN_S, ["missed"]):
        bench.serf.events.note_wall_offset(offset_s, bench.now, bench.out)
        bench.run_until(bench.now)
        assert [one.name for one in bench.events() if isinstance(one, UserEvent)] == expected


def test_a_join_in_the_future_hides_no_event_that_is_sent_after_the_start():
    bench = new_node()
    merge(bench)
    bench.serf.snapshot.events.note_join(10, bench.now)
    bench = restarted(bench, now=50.0)
    bench.run_until(55.0)
    assert merge(bench, ("before", 3, 6), ("after", 4, 4)) == ["after"]


@pytest.mark.parametrize(("count", "expected"), [(SEEN_MAX, ["missed"]), (SEEN_MAX + 1, [])])
def test_no_event_runs_again_after_a_restart_however_many_there_were(count, expected):
    bench = new_node()
    events = [(f"e{number}", 1 + number % 2, 1) for number in range(count)]
    assert len(merge(bench, *events)) == count
    assert merge(restarted(bench), *events, ("missed", 1, 1)) == expected


def test_the_latest_waiting_events_survive_a_restart_and_get_the_clusters_time():
    bench = SerfBench()
    bench.serf.events._may_have_cluster = lambda: True
    for number in range(UNSENT_MAX + 1):
        bench.run_command(SendEvent("deploy", b"\n%d" % number))
    assert len(bench.events()) == UNSENT_MAX + 1 and bench.drain_broadcasts() == []
    bench = restarted(bench)
    bench.member_joins("a")
    assert merge(bench, clock=5000) == []
    assert sorted(map(decode, bench.drain_broadcasts()), key=lambda event: event.ltime) == [
        UserEventMessage(5000 + number, "deploy", b"\n%d" % (number + 1), True, 900_000) for number in range(UNSENT_MAX)
    ]
    assert replay(saved(bench)).events.unsent == []


@pytest.mark.parametrize(
    "line",
    [b"event-clock: 9", b"# event: 3 zz", b"# unsent: 1.000 0", b"# unsent: 1.000 03", b"# events: -inf 99 -inf 0"],
)
def test_after_a_line_of_serf_or_an_invalid_one_the_clock_decides(line):
    bench = new_node()
    merge(bench, ("first", 5, 1))
    again = SerfBench(now=1000.0, restored=replay(saved(bench) + line + b"\n"))
    assert merge(again, ("first", 5, 841), ("unsure", 9, 5), ("missed", 10, 5), clock=11) == ["missed"]


def test_a_prune_from_a_peer_keeps_its_age_and_spares_members_with_later_news():
    bench = new_node()
    for name, ltime in ("gone\n", 5), ("later", 6):
        bench.member_joins(name)
        bench.serf.roster.apply_join_intent(name, ltime, bench.now)
        bench.member_goes_down(name)
    pruned = dict.fromkeys(("me", "a", "gone\n", "later", "unknown", "expired"), 5)
    merge(bench, failed=[], pruned=pruned, prune_ages_s=dict.fromkeys(pruned, 10) | {"expired": 10**6})
    assert list(bench.serf.roster.table) == ["me", "a", "later"]
    assert restarted(bench).serf.roster.pruned == dict.fromkeys(("gone\n", "unknown"), Prune(5, bench.now - 10))


def test_neither_a_peer_nor_a_file_exceeds_the_limit_on_prunes():
    bench = new_node()
    merge(bench, failed=[], pruned={str(number): 1 for number in range(PRUNED_MAX + 1)})
    assert len(bench.serf.roster.pruned) == len(replay(saved(bench) + b"# pruned: 78 1.000 1\n").pruned) == PRUNED_MAX


def test_times_are_stored_as_wall_time():
    bench = new_node()
    merge(bench, failed=[], pruned={"x": 1})
    parser = SnapshotParser(wall_offset_s=5500.0)
    parser.feed(bench.serf.snapshot.serializer(5000.0)())
    restored = parser.finish()
    assert (restored.events.created_at, restored.pruned["x"].received) == (-400.0, -340.0)


@pytest.mark.parametrize(("after_s", "age_ms"), [(DATED_S - 1, 1), (DATED_S, 0)])
def test_a_node_that_has_met_only_new_ones_dates_its_first_events(after_s, age_ms):
    bench = SerfBench(is_established=False)
    bench.member_joins("a")
    merge(bench, clock=1, is_new=True)
    bench.run_until(bench.now + after_s)
    bench.run_command(SendEvent("booted"))
    assert [decode(message).age_ms for message in bench.drain_broadcasts()] == [age_ms]
