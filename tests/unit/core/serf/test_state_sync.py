"""Tests for merging a peer's Serf state, and for catching up with a peer that is far ahead."""

from __future__ import annotations

import pytest

from gossipd.core.addresses import Address
from gossipd.core.commands import Leave
from gossipd.core.effects import INFO, Notice
from gossipd.core.serf.lamport import LEAD_MAX
from gossipd.core.serf.messages import PushPullState, encode_push_pull
from gossipd.core.swim.table import SUSPECT
from tests.support.serf import SerfBench

FAR_AHEAD = PushPullState(1, {}, [], LEAD_MAX + 3, 1)


def merge(bench: SerfBench, state: PushPullState, dialled_by: Address | None = None) -> None:
    bench.serf.merge_remote_state(encode_push_pull(state), False, bench.now, bench.out, dialled_by)


def test_a_peer_that_is_far_ahead_is_dialled_back_at_the_port_where_it_listens():
    bench = SerfBench()
    peer = bench.member_joins("a")
    merge(bench, FAR_AHEAD, dialled_by=("127.0.47.2", 50000))
    assert [addresses for addresses, _ in bench.memberlist.joins] == [[peer.address]]
    assert [notice.level for notice in bench.take_effects(Notice)] == [INFO] and bench.serf.clocks.event.time == 1


@pytest.mark.parametrize("case", ["the peer is down", "the host is this node's", "this node is leaving"])
def test_there_is_no_catching_up_without_another_live_member_on_that_host_or_during_a_leave(case):
    bench = SerfBench()
    source = bench.member_joins("a").address
    if case == "the peer is down":
        bench.member_goes_down("a")
    elif case == "the host is this node's":
        source = bench.memberlist.local.address
    else:
        bench.run_command(Leave())
    merge(bench, FAR_AHEAD, dialled_by=source)
    assert bench.memberlist.joins == []


def test_a_clock_that_a_peer_omits_does_not_keep_the_others_from_advancing():
    bench = SerfBench()
    merge(bench, PushPullState(0, {}, [], 7, 9))
    assert [bench.serf.stats()[f"{clock}_time"] for clock in ("member", "event", "query")] == ["1", "7", "9"]


def test_a_peers_status_times_count_unless_they_are_implausible_or_about_this_node():
    bench = SerfBench()
    times = {"me": 5, "joined": 6, "left": 7, "forged": LEAD_MAX + 2}
    for name in ("joined", "left", "forged"):
        bench.member_joins(name)
    merge(bench, PushPullState(1, times, ["left"], 1, 1))
    assert [(bench.status(name), bench.ltime(name)) for name in times] == [
        ("alive", 0),
        ("alive", 6),
        ("leaving", 8),
        ("alive", 0),
    ]


def test_the_status_time_of_a_member_that_a_peer_lists_as_left_is_no_join_intent():
    bench = SerfBench()
    bench.member_joins("a")
    bench.member_goes_down("a")
    bench.member_joins("a")
    merge(bench, PushPullState(1, {"a": 7}, ["a"], 1, 1))
    assert (bench.status("a"), bench.ltime("a")) == ("alive", 0)


def test_among_members_on_one_host_the_sender_is_dialled_back_at_most_every_ten_seconds():
    bench = SerfBench(now=0.0)
    for port in range(7000, 7008):
        bench.member_joins(f"n{port}").move(bytes([127, 0, 47, 2]), port)
    bench.member("n7003").set_state(SUSPECT, 0.0, "")
    for now, port in ((0.0, 7001), (9.9, 7002), (10.0, 7003)):
        bench.run_until(now)
        merge(bench, FAR_AHEAD, dialled_by=("127.0.47.2", port))
    assert [addresses for addresses, _ in bench.memberlist.joins] == [[("127.0.47.2", 7001)], [("127.0.47.2", 7003)]]


def test_each_clock_goes_out_in_its_own_field():
    bench = SerfBench()
    merge(bench, PushPullState(5, {}, [], 7, 9), dialled_by=("127.0.47.2", 50000))
    assert bench.serf.local_state(False, 0.0) == encode_push_pull(PushPullState(5, {"me": 0}, [], 7, 9, failed=[]))
