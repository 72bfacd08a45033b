"""Whose trouble a finding is, and the reason and the advice that follow from that."""

from __future__ import annotations

import pytest

from gossipd.core.diagnosis.paths.path import Symptom
from gossipd.core.diagnosis.rules.blame import MemberFinding, assign_blame, trouble_of_member
from tests.unit.core.diagnosis.rig import failed

OWN = ("10.0.0.100", 7000)
HOSTS = {"ann": "10.0.0.1", "bea": "10.0.0.2", "cal": "10.0.0.3"}
NO_CONTROL = "no other member could be compared, so the fault may also be on this machine; "


def finding(name, test="ping", cause="down", since=5.0, symptom=None, has_control=False, **fields):
    result = failed(test, cause, since)._replace(symptom=symptom)
    return MemberFinding(name, (HOSTS[name], 7980), result, has_control, **fields)


def blame(*findings, twin=""):
    return assign_blame(findings, OWN, twin)


def blamed(*findings):
    """Return the cause for this machine or None, the blamed members, and whether this node is cut off."""
    result = blame(*findings)
    own = result.of_this_machine
    return own and own.cause, [trouble.members[0] for trouble in result.of_members], result.is_cut_off


@pytest.mark.parametrize(
    ("test", "cause", "alone", "together"),
    [
        ("ping", "down", None, "isolated"),
        ("ping", "key", None, "own key"),
        ("ping", "udp there", None, "udp here"),
        ("ping", "own firewall", "own firewall", "own firewall"),
        ("ping", "advertise", None, None),
        ("ping", "crash", None, None),
        ("ping", "unknown", None, None),
        ("delay", "overload", None, None),
        ("delay", "slow", None, "slow"),
        ("size", "packet size", None, "packet size"),
        ("listed", "unlisted", "unlisted", "unlisted"),
        ("incoming udp", "advertise", "advertise", "advertise"),
        ("incoming tcp", "tcp", None, "tcp"),
    ],
)
def test_without_a_control_this_machine_is_blamed_if_enough_members_fail(test, cause, alone, together):
    ann, bea = finding("ann", test, cause), finding("bea", test, cause)
    assert blamed(ann) == (alone, [] if alone else ["ann"], bool(alone) and test == "ping")
    assert blamed(ann, bea) == (together, [] if together else ["ann", "bea"], bool(together) and test == "ping")
    assert blamed(ann._replace(has_control=True), bea._replace(has_control=True)) == (None, ["ann", "bea"], False)


def test_a_member_that_nearly_failed_counts_as_a_second_one():
    trouble = blame(finding("bea", "loss", "loss", alike=("ann",))).of_this_machine
    assert trouble.reason == "loses packets with every member tested (ann, bea). bea: fails"
    assert trouble.advice.endswith("run: ip -s link; ping -c 100 10.0.0.2")


def test_the_first_test_that_fails_with_all_members_is_reported_from_its_earliest_failure():
    result = blame(finding("cal", "listed", "unlisted", 1.0), finding("ann", since=7.0), finding("bea", since=6.0))
    own = result.of_this_machine
    assert (own.cause, own.members, own.since, own.reason) == ("isolated", (), 6.0, "no member responds")
    assert result.is_cut_off


@pytest.mark.parametrize(
    ("test", "causes", "expected"),
    [
        ("ping", ("down", "down", "udp here"), "udp here"),
        ("ping", ("rejected", "udp here", "udp here"), "udp here"),
        ("listed", ("unlisted", "unlisted", "advertise"), "advertise"),
    ],
)
def test_the_most_telling_cause_describes_this_machine(test, causes, expected):
    own = blame(*(finding(name, test, cause) for name, cause in zip(HOSTS, causes, strict=True))).of_this_machine
    assert own.cause == expected and own.reason.endswith(f". {list(HOSTS)[causes.index(expected)]}: fails")


def test_the_local_firewall_needs_no_example():
    own = blame(finding("ann", cause="own firewall")).of_this_machine
    assert (own.reason, own.advice) == ("fails", "allow outgoing UDP to port 7980 in the firewall of this machine")


def test_a_twin_explains_only_why_members_do_not_reach_this_node():
    own = blame(finding("ann", "listed", "unlisted"), twin="cal").of_this_machine
    assert own.cause == "advertise" and own.reason.endswith("; cal advertises the same address as this machine")
    assert blame(finding("ann"), finding("bea"), twin="cal").of_this_machine.cause == "isolated"


@pytest.mark.parametrize(("has_control", "cause"), [(True, "unreachable"), (False, "isolated")])
def test_members_without_a_route_are_excused(has_control, cause):
    result = blame(
        finding("bea", cause="unreachable", since=4.0, symptom=Symptom.NO_ROUTE),
        finding("ann", cause="unreachable", symptom=Symptom.NO_ROUTE, has_control=has_control),
    )
    own = result.of_this_machine
    assert (own.cause, own.since, own.reason) == (cause, 4.0, "has no route to ann, bea")
    assert own.advice == "on this machine, run: ip addr; ip route get 10.0.0.2"
    assert (result.of_members, result.excused, result.is_cut_off) == ([], {"ann", "bea"}, not has_control)


@pytest.mark.parametrize(
    ("test", "cause", "symptom", "for_member", "for_this_machine"),
    [
        ("tcp", "tcp", None, "allow TCP from this machine to port 7980 of ann", "allow outgoing TCP to port 7980"),
        (
            "tcp",
            "tcp",
            Symptom.UNSERVED,
            "a firewall, a proxy or a wrong MTU may",
            "a firewall, a proxy or a wrong MTU at",
        ),
        (
            "ping",
            "unreachable",
            None,
            "gossipd cannot tell whether another machine has taken the address 10.0.0.1, or a firewall or a route "
            "blocks port 7980",
            "gossipd cannot tell whether another machine has the same address, or a firewall or a route "
            "blocks port 7000",
        ),
        (
            "ping",
            "unreachable",
            Symptom.NO_WAY_BACK,
            "allow incoming UDP and TCP on port 7000 of this machine, and outgoing traffic on ann",
            "allow incoming UDP and TCP on port 7000 in the firewall",
        ),
        ("incoming udp", "unreachable", None, "allow UDP from ann to port 7000", "allow incoming UDP and TCP on port"),
        (
            "incoming udp",
            "advertise",
            None,
            "allow UDP from ann to port 7000",
            "on this machine, set network.advertise",
        ),
        ("incoming tcp", "tcp", None, "allow TCP from ann to port 7000", "allow incoming TCP on port 7000"),
    ],
)
def test_advice_follows_from_the_test_the_cause_and_the_symptom(test, cause, symptom, for_member, for_this_machine):
    ann, bea = (finding(name, test, cause, symptom=symptom) for name in ("ann", "bea"))
    assert trouble_of_member(ann._replace(has_control=True), OWN).advice.startswith(for_member)
    assert blame(ann, bea).of_this_machine.advice.startswith(for_this_machine)


def test_a_members_trouble_has_the_values_of_its_finding():
    trouble = trouble_of_member(finding("ann", "loss", "loss", has_control=True), OWN)
    assert (trouble.cause, trouble.members, trouble.since) == ("loss", ("ann",), 5.0)
    assert (trouble.reason, trouble.plural_reason, trouble.advice_member) == ("fails", "fail", "ann")


@pytest.mark.parametrize(
    ("cause", "has_control", "admits_doubt"), [("down", False, True), ("down", True, False), ("crash", False, False)]
)
def test_advice_admits_doubt_only_if_a_needed_control_is_missing(cause, has_control, admits_doubt):
    advice = trouble_of_member(finding("ann", cause=cause, has_control=has_control), OWN).advice
    assert advice.startswith(NO_CONTROL) == admits_doubt


@pytest.mark.parametrize(
    ("cause", "is_up", "line"),
    [("key", True, "gossipctl keys list"), ("key", False, "gossipctl invite"), ("down", False, "ping 10.0.0.1")],
)
def test_only_a_member_that_its_key_locks_out_needs_an_invitation(cause, is_up, line):
    trouble = trouble_of_member(finding("ann", cause=cause, is_up=is_up), OWN)
    assert [part.text for part in trouble.advice_parts if part.is_command] == [line]


def test_a_missing_route_is_reported_before_another_trouble_of_this_machine():
    unrouted = finding("ann", cause="unreachable", symptom=Symptom.NO_ROUTE, has_control=True)
    assert blamed(unrouted, finding("bea", "listed", "unlisted")) == ("unreachable", [], False)
