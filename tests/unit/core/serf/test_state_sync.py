"""Tests for merging a peer's Serf state, and for catching up with a peer that is far ahead."""

from __future__ import annotations

import pytest

from gossipd.core.addresses import Address
from gossipd.core.commands import Leave
from gossipd.core.effects import INFO, Notice
from gossipd.core.serf.lamport import LEAD_MAX
from gossipd.core.serf.messages import PushPullState, encode_push_pull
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
