"""The tests that run unasked: whom they test, when, and within which budget."""

from __future__ import annotations

from itertools import pairwise

import pytest

from gossipd.core.diagnosis.paths.background import BackgroundTests
from gossipd.core.diagnosis.paths.messages import Hint, PathReport
from gossipd.core.diagnosis.paths.path import Trial
from gossipd.core.wire.messages import Suspect
from gossipd.model.troubles import TroubleCause
from tests.unit.core.diagnosis.rig import OWN, REFUSED, START, Rig

WATCHED = ["a", "e", "g", "c"]  # These follow this node on the ring.


class Bench(Rig):
    """Background tests on their own. The first routine run is due after `routine` times the period."""

    def __init__(self, names="abcdefg", routine=99.0, **settings):
        super().__init__(*names, **settings)
        self.random, self.choice = lambda: routine, lambda members: members[-1]
        self.background = BackgroundTests(self.memberlist, self.tester, self.hints, self)

    def tick(self):
        self.background.advance(self.now, out := [])
        self.apply(out)

    def lose_probe(self, name, count=1):
        self.background.on_lost_ping(self.member(name), count, self.now)

    def watched(self):
        return [member.name for member in self.background.watched(self.now)]


def started(behaviour=(), **options):
    """Return a bench on which the first watched member behaves in this way, and has just lost a probe's ping."""
    bench = Bench(**options)
    vars(bench.peers["a"]).update(behaviour)
    bench.lose_probe("a")
    return bench


def test_the_next_live_members_on_the_ring_are_watched_and_the_ring_is_scanned_only_every_few_seconds():
    bench = Bench()
    assert bench.watched() == WATCHED
    bench.fail("e")
    bench.now += 7.9
    assert bench.watched() == ["a", "g", "c"]
    bench.now = START + 8
    assert bench.watched()[:3] == ["a", "g", "c"] and len(bench.watched()) == 4


def test_a_small_cluster_watches_a_new_member_at_once():
    bench = Bench("age")
    assert bench.watched() == ["a", "e", "g"]
    bench.add("c")
    assert bench.watched() == WATCHED


def test_an_idle_node_gives_only_its_successor_a_short_routine_run():
    bench = Bench(routine=0.5, probe_interval_s=2.0)
    bench.tick_for(280)
    assert bench.tested() == ["a"] and bench.kinds("a") == ["padded", "ping", "connect", "ping"] * 2
    assert bench.sent("a", "padded") == [90, 270] and not bench.background.is_busy


def test_a_watched_member_gets_all_tests_after_a_lost_ping_at_a_limited_rate():
    bench = started()
    bench.tick_for(70)
    assert [(at - START, kind) for at, _, kind in bench.trials if kind != "ping"] == [
        (0, "padded"),
        (12, "connect"),
        (30, "request"),
    ]
    assert bench.sent("a", "ping") == [0, 6, 9, 12, 30] and not bench.background.is_busy


@pytest.mark.parametrize(("count", "is_hinted", "kinds"), [(2, False, []), (3, False, ["ping"]), (3, True, [])])
def test_another_member_gets_only_the_ping_test_after_several_lost_pings_unless_others_test_it(count, is_hinted, kinds):
    bench = Bench()
    if is_hinted:
        bench.hints.add(Hint("b", None), START)
    bench.lose_probe("b", count)
    bench.tick_for(20)
    assert bench.kinds("b") == kinds


def test_a_lost_ping_starts_no_run_for_a_member_with_a_finding():
    bench = Bench()
    bench.find("a")
    bench.lose_probe("a")
    assert not bench.background.is_busy


@pytest.mark.parametrize(
    ("behaviour", "cause"),
    [
        ({"udp": False}, "udp there"),
        ({"large": False}, "packet size"),
        ({"tcp": REFUSED}, "tcp"),
        ({"report": PathReport(OWN[0])}, "unlisted"),
        ({"pings_back": False}, "unreachable"),
    ],
)
def test_a_new_finding_makes_two_other_members_controls(behaviour, cause):
    bench = started(behaviour)
    for _ in range(200):
        if not bench.path("a").finding:
            bench.tick_for(1)
    assert bench.path("a").finding.cause == cause and bench.background.awaits_control("a")
    bench.tick_for(40)
    assert bench.tested() == ["a", "e", "g"] and not bench.background.awaits_control("a")
    assert bench.tester.has_control("a", bench.path("a").finding)


def test_neither_an_ordinary_run_nor_a_members_own_run_is_awaited_as_its_control():
    bench = started({"large": False}, names="ae")
    assert not bench.background.awaits_control("e")
    for _ in range(200):
        if not bench.path("a").finding:
            bench.tick_for(1)
    assert [bench.background.awaits_control(name) for name in "ae"] == [True, False]


def test_an_abandoned_run_does_not_hold_up_the_others():
    bench = started()
    bench.lose_probe("e")
    bench.fail("a")
    bench.tick()
    assert bench.tested() == ["e"]


def test_a_node_without_members_has_no_routine_run():
    bench = Bench("", routine=0.0)
    bench.tick()
    assert not bench.background.is_busy


def test_a_control_that_fails_calls_for_no_further_controls():
    bench = Bench()
    for peer in bench.peers.values():
        peer.large = False
    bench.lose_probe("c")
    bench.tick_for(150)
    assert bench.tested() == ["a", "c", "e"] and bench.path("e").finding.cause == "packet size"


def test_a_silent_member_is_tried_by_other_routes_after_three_pings_and_then_rarely():
    bench = started({"udp": False, "rtt_s": 0.001})
    bench.tick_for(9)
    assert bench.background.silent_members() == []
    bench.tick_for(1)
    assert bench.background.silent_members() == ["a"]
    bench.tick_for(3)
    assert bench.background.silent_members() == ["a"] and bench.deadline == START + 14
    assert bench.kinds("a") == ["padded", "ping", "ping", "ping", "connect", "relay", "ping"]
    bench.tick_for(50)
    assert bench.sent("a", "relay") == [12] and bench.sent("a", "ping")[4:6] == [35, 38]


def test_without_tcp_pings_no_connection_is_opened():
    bench = started({"udp": False}, tcp_pings=False)
    bench.tick_for(13)
    assert bench.kinds("a") == ["padded", "ping", "ping", "ping", "relay", "ping"]


def test_a_finding_is_tested_again_with_a_pause_that_doubles_up_to_a_limit_and_ends_with_the_repair():
    bench = started({"large": False})
    bench.tick_for(200)
    assert [later - earlier for earlier, later in pairwise(bench.sent("a", "padded"))][5:] == [10, 16, 32, 32, 32, 32]
    assert len(bench.sent("e", "padded")) == 1
    bench.peers["a"].large = True
    bench.tick_for(33)
    assert bench.path("a").finding is None


@pytest.mark.parametrize(("name", "cause"), [("a", "slow"), ("a", "overload"), ("b", "tcp")])
def test_a_finding_is_not_tested_again_if_its_member_may_be_overloaded_or_is_not_watched(name, cause):
    bench = Bench()
    bench.find(name, "delay", cause)
    bench.tick_for(20)
    assert bench.trials == []


@pytest.mark.parametrize(
    "change",
    [
        lambda bench: bench.fail("a"),
        lambda bench: bench.hints.add(Hint("a", TroubleCause.OWN_OVERLOAD), bench.now),
        lambda bench: bench.tester.paths.clear(),
        lambda bench: setattr(bench.member("a"), "back_by", START + 1),
    ],
    ids=["failed", "behind", "path dropped", "restarting"],
)
def test_a_run_is_abandoned_if_its_member_must_not_be_tested(change):
    bench = started()
    change(bench)
    bench.tick()
    assert bench.trials == [] and not bench.background.is_busy


def test_no_trial_is_sent_while_an_earlier_one_may_still_be_answered():
    bench = started({"udp": False}, probe_interval_s=20.0, probe_timeout_s=10.0)
    bench.peers["a"].vanish()
    bench.tick_for(70)
    assert bench.sent("a", "ping") == [0, 10, 20, 30]


def test_only_the_latest_connection_decides_whether_a_trial_must_wait():
    bench = started()
    for trial in (Trial(1.0, 2.0), Trial(START - 1)):
        bench.path("a").connections.add(trial)
    bench.tick()
    assert bench.trials == []


def test_a_run_that_stays_open_ends_after_a_limited_number_of_trials():
    bench = started({"loses": lambda number: number % 15 == 0})
    bench.tick_for(380)
    assert len(bench.sent("a", "ping")) == 120 and not bench.background.is_busy


def test_the_runs_are_limited_in_number_and_share_a_budget_in_turn():
    bench = Bench([f"n{number}" for number in range(12)])
    watched = bench.watched()
    for name in [*watched, *bench.peers]:
        bench.peers[name].udp = False
        bench.lose_probe(name, 3)
    bench.tick()
    assert len(bench.tested()) == 8 and len(bench.trials) == 12  # These cost the whole burst of 24 packets.
    bench.tick_for(13)
    assert len(bench.trials) == 12 + 12
    assert len(bench.tested()) == 8
    assert {len(bench.sent(name, "ping")) for name in bench.tested()} == {2, 3}


def test_a_finding_of_incoming_tcp_is_tested_again_by_asking_for_a_connection():
    bench = Bench()
    path = bench.find("a", "incoming tcp", "tcp")
    bench.tick_for(20)
    assert bench.kinds("a") == ["ping", "call back", "ping"] and path.finding is None
    assert path.rests_until == pytest.approx(START + 11 + 22 / 0.7)


def test_a_run_in_progress_is_widened():
    bench = Bench(routine=0.0)
    bench.tick_for(1)
    bench.background.test_this_node(bench.now)
    bench.tick_for(50)
    assert bench.tested() == ["a"] and "request" in bench.kinds("a")


def test_requests_for_a_ping_go_to_a_watched_member_within_the_budget():
    bench, out = Bench(), []
    for _ in range(9):
        bench.background.request_ping(START, out)
    bench.apply(out)
    assert bench.trials == [(START, "c", "request")] * 6
    Bench("").background.request_ping(START, out := [])
    assert out == []


@pytest.mark.parametrize(
    ("lost", "tried_by", "tries_routes"),
    [(2, "", False), (4, "", True), (4, "relayed", False), (4, "connections", False), (15, "relayed", True)],
)
def test_other_routes_are_tried_once_in_a_run_and_again_after_every_twelve_lost_pings(lost, tried_by, tries_routes):
    bench = Bench()
    bench.lose_probe("b", 3)
    path = bench.path("b")
    for number in range(lost):
        path.pings.add(Trial(float(number)))
    if tried_by:
        getattr(path, tried_by).add(Trial(START, START, REFUSED))
    bench.tick()
    assert bench.kinds("b") == (["connect", "relay", "ping"] if tries_routes else ["ping"])


def test_a_cheap_trial_does_not_overtake_one_that_waits_for_the_budget():
    bench = Bench()
    for _ in range(5):
        bench.background.request_ping(START, [])
    for name in "bd":
        bench.lose_probe(name, 3)
    for number in range(3):
        bench.path("b").pings.add(Trial(float(number)))
    bench.tick_for(6)
    assert bench.trials == []
    bench.tick_for(2)
    assert (bench.sent("b", "connect"), bench.sent("d")) == ([6], [7])


def test_a_member_that_is_being_tested_keeps_its_tests_when_it_becomes_a_control():
    bench = started({"large": False})
    bench.tick_for(35)
    bench.lose_probe("e")
    bench.tick_for(3)
    assert bench.background.awaits_control("g")
    bench.tick_for(300)
    assert "connect" in bench.kinds("e") and len(bench.sent("e", "ping")) > 64


def test_a_finding_of_another_test_calls_for_controls_again():
    bench = Bench()
    bench.find("a", "tcp", "tcp")
    bench.peers["a"].vanish()
    bench.tick_for(80)
    assert bench.path("a").finding.test == "ping" and bench.tested() == ["a", "e", "g"]


def test_the_pauses_before_a_scan_of_the_ring_and_before_a_repeat_grow_with_the_probe_interval():
    bench = Bench(probe_interval_s=2.0)
    bench.path("b")  # A path without a finding does not hide the other.
    bench.find("a", "tcp", "tcp")
    bench.tick()
    bench.fail("e")
    bench.tick_for(15)
    assert (len(bench.watched()), bench.trials) == (3, [])
    bench.tick_for(2)
    assert (len(bench.watched()), bench.sent("a")) == (4, [16])


def test_a_suspect_member_is_neither_watched_nor_tested_further():
    bench = started()
    bench.memberlist.states.on_suspect(Suspect(1, "a", "b"), None, START, [])
    bench.tick()
    assert (bench.watched(), bench.trials, bench.background.is_busy) == (WATCHED[1:], [], False)


def test_the_longest_pause_before_a_repeat_grows_with_the_probe_interval():
    bench = started({"large": False}, probe_interval_s=2.0)
    bench.tick_for(260)
    *_, earlier, later = bench.sent("a", "padded")
    assert later - earlier == 64


def test_each_watched_member_with_a_finding_is_tested_again():
    bench = Bench()
    for name in "ec":
        bench.find(name, "tcp", "tcp")
    bench.tick_for(9)
    assert bench.tested() == ["c", "e"]
