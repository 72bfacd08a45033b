"""Which findings still hold, and what signs of life add to them."""

from __future__ import annotations

import pytest

from gossipd.core.diagnosis.evidence.findings import Findings
from gossipd.core.diagnosis.paths.messages import Hint, PathReport
from gossipd.core.diagnosis.paths.path import Trial
from gossipd.core.wire.codec import decode
from gossipd.core.wire.messages import Ack
from gossipd.core.wire.packet import Envelope
from gossipd.model.health.troubles import TroubleCause
from gossipd.model.members import failure_reasons
from tests.unit.core.diagnosis.rig import ELSEWHERE, OWN, START, Rig

ANN = ("10.0.0.1", 7946)


class Bench(Rig):
    def __init__(self, names=("ann", "bea", "cal"), **settings):
        super().__init__(*names, **settings)
        roster = self.node.serf.roster
        self.findings = Findings(self.memberlist, roster, self.tester, self.signs)

    def current(self):
        return {one.name: one.result.cause for one in self.findings.of_members(self.now)}

    def only(self):
        (finding,) = self.findings.of_members(self.now)
        return finding

    def refuse(self, address, name="new"):
        """Let a node try to join without acknowledging a ping."""
        self.memberlist.claim_verifier.unanswered[name] = address, self.now

    def newcomers(self):
        return {one.name: one.result.cause for one in self.findings.newcomers(self.now)}

    def hear(self, name, source, after_s=1.0):
        self.now += after_s
        self.signs.note_sender(name, source, self.now)


# Members that are up


@pytest.mark.parametrize(("interval_s", "kept_s"), [(0.5, 98), (2.0, 196)])
def test_a_finding_and_then_its_path_expire_after_a_time_that_grows_with_the_cluster(interval_s, kept_s):
    bench = Bench(probe_interval_s=interval_s, probe_timeout_s=0.1)
    bench.path("bea").touched = START + 1
    bench.find("ann", "tcp", "tcp").touched = 0.0
    bench.findings.refresh(START + kept_s)
    assert list(bench.tester.paths) == ["bea", "ann"] and bench.current() == {"ann": "tcp"}
    bench.findings.refresh(START + kept_s + 1)
    assert list(bench.tester.paths) == ["bea"]
    bench.findings.refresh(START + kept_s + 1.1)
    assert bench.tester.paths == {}


def test_the_pings_of_an_expired_path_are_no_longer_awaited():
    bench = Bench()
    out = []
    bench.tester.ping(bench.path("ann"), START, out)
    bench.tester.ping(bench.path("bea"), START, out)
    bench.path("bea").touched = START + 1000
    bench.findings.refresh(START + 1000)
    pings = [decode(Envelope(None, b"", False, bytes).open(effect.data)[0][0]) for effect in out]
    assert [bench.tester.on_ack(Ack(ping.seq), START + 1000) for ping in pings] == [False, True]


@pytest.mark.parametrize(("test", "confirmed_at"), [("ping", START + 5), ("tcp", START)])
def test_a_lost_probe_confirms_only_a_finding_of_the_ping(test, confirmed_at):
    bench = Bench()
    path = bench.find("ann", test)
    bench.path("bea")
    for name in ("ann", "bea", "cal"):
        bench.findings.note_lost_ping(name, START + 5)
    assert path.confirmed_at == confirmed_at


EVENTS = {
    "sign": lambda bench: bench.hear("ann", ANN, 0),
    "ack": lambda bench: bench.path("ann").pings.add(Trial(bench.now, bench.now)),
    "failure": lambda bench: bench.fail("ann"),
    "leave": lambda bench: bench.leave("ann"),
    "return": lambda bench: (bench.fail("ann"), bench.add("ann", incarnation=2)),
    "move": lambda bench: bench.member("ann").move(bytes([10, 7, 7, 7]), 7946),
}


@pytest.mark.parametrize(
    ("test", "cause", "ended_by"),
    [
        ("ping", "down", set(EVENTS)),
        ("ping", "crash", set(EVENTS)),
        ("ping", "overload", set(EVENTS)),
        ("ping", "unknown", set(EVENTS)),
        ("ping", "udp there", set(EVENTS) - {"sign"}),
        ("tcp", "tcp", {"failure", "leave", "move"}),
    ],
)
def test_later_events_overtake_a_finding(test, cause, ended_by):
    def is_ended(event):
        bench = Bench(["ann"])
        path = bench.find("ann", test, cause)
        bench.now += 1
        event(bench)
        bench.findings.refresh(bench.now)
        return path.finding is None

    assert {name for name, event in EVENTS.items() if is_ended(event)} == ended_by


def test_a_member_that_has_left_has_no_finding_even_if_it_was_tested_afterwards():
    bench = Bench()
    bench.leave("ann")
    path = bench.find("ann")
    bench.findings.refresh(bench.now)
    assert path.finding is None


@pytest.mark.parametrize(("cause", "expected"), [("udp there", {}), ("down", {"ann": "down"})])
def test_a_finding_whose_control_came_later_must_be_observed_again(cause, expected):
    bench = Bench()
    bench.find("ann", cause=cause)
    bench.passes("bea", "ping")
    assert bench.current() == expected
    bench.find("ann", cause=cause)
    assert bench.only().has_control and bench.only().is_up


@pytest.mark.parametrize(("test", "alike"), [("loss", ("bea",)), ("tcp", ())])
def test_members_that_have_nearly_failed_for_loss_since_then_are_alike(test, alike):
    bench = Bench()
    bench.find("ann", test).lossy_at = bench.path("bea").lossy_at = START
    bench.path("cal").lossy_at = START - 1
    assert bench.only().alike == alike


@pytest.mark.parametrize(
    ("test", "cause", "has_control", "names"),
    [
        ("tcp", "tcp", True, ["ann"]),
        ("tcp", "tcp", False, ["me"]),
        ("ping", "udp there", True, ["ann", "me"]),
        ("ping", "down", True, []),
    ],
)
def test_a_finding_suggests_testing_the_ends_that_may_be_at_fault_and_explains_outages(test, cause, has_control, names):
    bench = Bench()
    bench.history.note_outage("ann", 50.0)
    if has_control:
        bench.passes("bea", test)
    bench.find("ann", test, cause)
    assert bench.findings.refresh(START) == names and ("ann" in bench.history.outages) == (not names)


def test_a_member_that_ran_while_it_was_listed_as_failed_is_not_down_until_it_acknowledges_or_a_minute_passes():
    def cause_after(event):
        bench = Bench()
        bench.findings.note_probe_from_failed("ann", START - 1)
        bench.signs.note_sender("ann", ANN, START - 1)
        bench.find("ann")
        event(bench)
        return bench.current()["ann"]

    assert cause_after(lambda bench: bench.findings.refresh(START + 58.9)) == "unreachable"
    assert cause_after(lambda bench: bench.findings.refresh(START + 59)) == "down"
    assert cause_after(lambda bench: bench.findings.note_timely_ack("ann", START)) == "down"
    assert cause_after(lambda bench: bench.path("ann").pings.add(Trial(START - 1, START))) == "down"


# Failed members


@pytest.mark.parametrize(
    ("why", "tested", "expected"),
    [
        ("", None, None),
        ("", "down", None),
        ("", "unknown", None),
        ("", "udp there", "udp there"),
        ("", "crash", "crash"),
        (failure_reasons.PORT_REFUSED, "crash", None),
        (failure_reasons.STOPPED, "crash", None),
        (failure_reasons.KEY_MISMATCH, "crash", None),
    ],
)
def test_a_failed_member_has_a_finding_only_if_that_adds_to_its_cause_of_death(why, tested, expected):
    bench = Bench()
    bench.fail("ann", why)
    bench.now += 5
    if tested:
        bench.find("ann", cause=tested)
    assert bench.current().get("ann") == expected
    if expected:
        assert (bench.only().result.since, bench.only().is_up, bench.only().has_control) == (START, False, False)


@pytest.mark.parametrize(
    ("why", "source", "after_s", "expected"),
    [
        ("", ANN, 1, "unreachable"),
        ("", ELSEWHERE, 1, "advertise"),
        ("", ANN, 0, None),
        (failure_reasons.OVERLOADED, ANN, 1, None),
    ],
)
def test_a_sign_after_its_failure_shows_that_a_member_runs(why, source, after_s, expected):
    bench = Bench()
    bench.fail("ann", why)
    bench.hear("ann", source, after_s)
    assert bench.current().get("ann") == expected
    bench.now += 60
    assert bench.current() == {}


@pytest.mark.parametrize(("seen_after_s", "expected"), [(0.4, {}), (0.5, {"ann": "unreachable"})])
def test_a_member_that_sent_but_did_not_return_in_time_still_runs_when_it_fails_again(seen_after_s, expected):
    bench = Bench()
    bench.fail("ann")
    bench.hear("ann", ANN)
    bench.now += seen_after_s
    bench.current()
    bench.add("ann", incarnation=2)
    bench.fail("ann")
    assert bench.current() == expected


def test_a_finding_says_who_else_has_the_address():
    bench = Bench()
    bench.add("dan", ANN)
    bench.find("ann", "tcp", "tcp")
    assert bench.only().result.observed.singular == "fails"
    bench.find("ann")
    assert bench.only().result.observed.for_several == "fail; dan advertises the same address"


@pytest.mark.parametrize("is_up", [True, False])
def test_a_member_whose_address_leads_back_and_that_sends_from_elsewhere_advertises_the_wrong_one(is_up):
    bench = Bench()
    bench.signs.note_echo(ANN, START)
    bench.signs.note_sender("ann", ELSEWHERE, START - 1)
    if is_up:
        bench.find("ann")
    else:
        bench.fail("ann")
    result = bench.only().result
    assert (result.cause, result.observed.singular) == (
        "advertise",
        "runs and sends from 10.9.9.9, but does not respond at its address 10.0.0.1:7946; "
        "this machine has that address too",
    )


def test_a_twin_is_a_member_or_a_refused_node_with_this_nodes_address():
    bench = Bench()
    bench.refuse(ELSEWHERE, "far")
    bench.refuse((OWN[0], 8000), "near")
    assert bench.findings.twin() == ""
    bench.refuse(OWN)
    assert bench.findings.twin() == "new"
    bench.add("dan", OWN)
    assert bench.findings.twin() == "dan"


# Nodes that could not become members


def test_a_refused_node_is_a_newcomer_for_a_minute_after_it_has_shown_life():
    bench = Bench()
    bench.refuse(ELSEWHERE)
    bench.refuse(ELSEWHERE, "ann")
    bench.hear("new", ELSEWHERE, 0)
    assert bench.newcomers() == {}
    bench.hear("ann", ELSEWHERE)
    bench.hear("new", ELSEWHERE)
    (found,) = bench.findings.newcomers(bench.now + 59.9)
    assert (found.name, found.address, found.result.since) == ("new", ELSEWHERE, START)
    assert (
        found.result.observed.singular == "cannot join: runs and sends packets, but does not respond at 10.9.9.9:7946"
    )
    assert bench.findings.newcomers(bench.now + 60) == []


@pytest.mark.parametrize(("source", "testable"), [(ELSEWHERE, {"new": ELSEWHERE}), (("10.7.7.7", 1), {})])
def test_a_newcomer_is_tested_only_at_the_host_from_which_it_sends(source, testable):
    bench = Bench()
    bench.refuse(ELSEWHERE)
    bench.hear("new", source)
    assert bench.findings.testable_newcomers(bench.now) == testable


@pytest.mark.parametrize(
    ("test", "cause", "expected"),
    [("ping", "key", "key"), ("ping", "down", "unreachable"), ("tcp", "tcp", "unreachable")],
)
def test_a_test_explains_a_newcomer_only_if_it_shows_more_than_silence(test, cause, expected):
    bench = Bench()
    bench.refuse(ELSEWHERE)
    bench.hear("new", ELSEWHERE)
    bench.peers["new"] = type(bench.peers["ann"])("new", ELSEWHERE)
    path = bench.find("new", test, cause)
    assert bench.newcomers() == {"new": expected} and bench.current() == {}
    bench.memberlist.claim_verifier.unanswered.clear()
    bench.findings.refresh(bench.now)
    assert path.finding is None


def test_a_newcomer_with_this_nodes_address_is_reported_for_ten_minutes():
    bench = Bench()
    bench.hear("new", ELSEWHERE, 0)
    bench.refuse(OWN)
    bench.now += 599.9
    assert bench.newcomers() == {"new": "advertise"}
    bench.now = START + 600
    assert bench.newcomers() == {}


# Faults between two other members


def test_a_report_names_a_few_live_members_that_only_this_node_has_recently_not_reached():
    bench = Bench("abcdefghi")
    bench.find("a", cause="udp there", since=START + 1)  # It has no control.
    bench.passes("i", "ping", "tcp")
    bench.fail("b")
    bench.find("c", "tcp", "tcp")
    bench.find("d", cause="down")
    for name in "befgh":
        bench.find(name, cause="udp there", since=90.0)
    assert bench.findings.unreached(START + 14.5) == tuple(Hint(name, "udp there", lasted_s=24.5) for name in "efg")
    assert bench.findings.unreached(START + 15) == ()


def reporting(*unreached):
    """Return a bench on which all members respond, and bea has just reported these hints."""
    bench = Bench(("ann", "bea", "cal", "dan", "eve"))
    for name in bench.peers:
        bench.passes(name, "ping")
    bench.path("bea").report = PathReport(unreached=unreached)
    bench.path("bea").report_at = START
    return bench


MISSES_ANN = Hint("ann", TroubleCause.UDP_THERE, lasted_s=7)


def test_a_fresh_report_about_another_member_is_a_trouble_of_the_pair():
    findings = reporting(MISSES_ANN).findings
    (trouble,) = findings.between_others(START + 14.9)
    assert (trouble.cause, trouble.members, trouble.since) == ("udp there", ("ann", "bea"), START - 7)
    assert trouble.reason == "bea reports that ann does not acknowledge its pings at 10.0.0.1:7946"
    assert (trouble.advice, trouble.advice_member) == ("on bea, run: gossipctl reachability ann", "")
    assert findings.between_others(START + 15) == []


def test_a_report_counts_only_for_a_few_other_known_members_and_with_the_causes_of_paths():
    def pairs(*hints):
        return [(one.cause, *one.members) for one in reporting(*hints).findings.between_others(START)]

    assert pairs(Hint("ann", None), Hint("bea", TroubleCause.KEY), Hint("nobody", TroubleCause.KEY)) == []
    assert pairs(Hint("nobody", TroubleCause.KEY), MISSES_ANN) == [("udp there", "ann", "bea")]
    hints = [Hint(name, TroubleCause.OUTAGE) for name in ("ann", "cal", "dan", "eve")]
    assert pairs(*hints) == [
        ("unreachable", "ann", "bea"),
        ("unreachable", "bea", "cal"),
        ("unreachable", "bea", "dan"),
    ]


@pytest.mark.parametrize(("passed_at", "count"), [(START - 14.9, 1), (START - 15, 0)])
def test_a_pair_needs_recent_acks_from_both(passed_at, count):
    bench = reporting(MISSES_ANN)
    bench.path("ann").passed_at["ping"] = passed_at
    assert len(bench.findings.between_others(START)) == count


def test_a_pair_is_left_out_for_a_minute_after_this_node_has_had_a_finding_about_either():
    bench = reporting(MISSES_ANN)
    path = bench.find("ann", "tcp", "tcp")
    assert bench.findings.between_others(START) == []
    bench.findings.refresh(START)
    path.finding = None
    bench.findings.refresh(START + 59.9)
    assert bench.findings.between_others(START) == []
    bench.findings.refresh(START + 60)
    assert len(bench.findings.between_others(START)) == 1


def test_a_failed_member_has_had_its_trouble_since_its_test_first_failed():
    bench = Bench()
    bench.fail("ann")
    bench.find("ann", cause="udp there", since=START - 9)
    assert bench.only().result.since == START - 9


def test_a_member_whose_address_leads_back_is_elsewhere_only_if_it_sends_from_another_host():
    bench = Bench()
    bench.signs.note_echo(ANN, START)
    bench.fail("ann")
    assert bench.current() == {}
    bench.signs.note_sender("ann", ANN, START - 1)
    assert bench.current() == {}


def test_a_finding_that_has_expired_is_not_reported_even_before_it_is_dropped():
    bench = Bench()
    bench.find("ann", "tcp", "tcp")
    bench.now += 99
    assert bench.current() == {}


def test_a_refused_node_that_has_since_joined_is_no_newcomer():
    bench = Bench()
    bench.refuse(ANN, "ann")
    bench.hear("ann", ANN)
    assert bench.newcomers() == {}


def test_a_member_whose_finding_is_passed_over_does_not_hide_the_next_ones():
    bench = Bench(("ann", "bea", "cal", "dan"))
    bench.find("ann", "tcp", "tcp")  # Its control comes later, so it must be observed again.
    bench.find("bea", cause="down")  # It suggests no test.
    bench.passes("dan", "tcp")
    bench.find("cal", "tcp", "tcp")
    assert (bench.current(), bench.findings.refresh(START)) == ({"bea": "down", "cal": "tcp"}, ["cal"])


def test_a_silent_refused_node_does_not_hide_a_newcomer():
    bench = Bench()
    bench.refuse(ELSEWHERE, "silent")
    bench.refuse(ELSEWHERE)
    bench.hear("new", ELSEWHERE)
    assert bench.newcomers() == {"new": "unreachable"}


def test_having_run_while_listed_as_failed_does_not_replace_a_specific_cause():
    bench = Bench()
    bench.findings.note_probe_from_failed("ann", START - 1)
    bench.find("ann", cause="key")
    assert bench.current() == {"ann": "key"}


def test_a_pair_is_left_out_if_either_member_has_never_passed_the_ping():
    bench = reporting(MISSES_ANN)
    bench.path("ann").passed_at.clear()
    assert bench.findings.between_others(START) == []


@pytest.mark.parametrize("cause", ["key", "rejected", "udp here"])
def test_a_pair_keeps_a_cause_that_concerns_the_path_between_them(cause):
    (trouble,) = reporting(Hint("ann", TroubleCause(cause))).findings.between_others(START)
    assert trouble.cause == cause


@pytest.mark.parametrize("has_control", [False, True])
def test_failed_members_and_newcomers_have_a_control_once_another_member_acknowledges(has_control):
    bench = Bench()
    bench.fail("ann")
    bench.refuse(ELSEWHERE)
    bench.hear("ann", ANN)
    bench.hear("new", ELSEWHERE)
    if has_control:
        bench.findings.note_timely_ack("bea", bench.now)
    assert [one.has_control for one in (bench.only(), *bench.findings.newcomers(bench.now))] == [has_control] * 2


def test_a_finding_ends_when_its_member_moves_to_another_port():
    bench = Bench()
    bench.find("ann", "tcp", "tcp")
    bench.member("ann").move(bench.member("ann").addr, 8000)
    assert bench.current() == {}


@pytest.mark.parametrize("name", ["ann", "bea"])
def test_a_finding_about_either_end_rules_out_a_pair(name):
    bench = reporting(MISSES_ANN)
    bench.find(name, "tcp", "tcp")
    assert bench.findings.between_others(START) == []
