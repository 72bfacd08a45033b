"""The table of causes, and the values of which a trouble consists."""

from __future__ import annotations

import re

import pytest

from gossipd.model.health.troubles import CAUSES, Reason, Traits, TroubleCause, first_few, traits_of
from tests.support.paths import ROOT

CUTS_OFF = {"advertise", "isolated", "own firewall", "own key", "rejected", "unlisted", "unreachable"}
LOGGED_ELSEWHERE = {
    "crash",
    "down",
    "drained",
    "isolated",
    "outage",
    "recurring",
    "seeds",
    "service",
    "split",
    "starting",
    "unknown",
    "unreached seed",
}


def test_every_cause_has_a_row_and_an_unknown_one_is_an_ordinary_trouble():
    assert list(CAUSES) == list(TroubleCause)
    assert traits_of("gremlins") == Traits()
    assert traits_of("disk") == Traits(is_local_fault=True)


def test_the_causes_are_those_that_the_documentation_promises():
    (row,) = re.findall(r"^\| `cause` \| string \| (`address`.*)", (ROOT / "docs/json.md").read_text(), re.M)
    assert re.findall("`(.*?)`", row) == list(TroubleCause)


@pytest.mark.parametrize(
    ("trait", "causes"),
    [
        ("is_harmless", {"drained", "left out", "restart", "stranger", "unreached seed"}),
        ("cuts_off", CUTS_OFF),
        (
            "is_local_fault",
            {"check", "clock", "disk", "handler", "job", "name", "resources", "settings", "source", "subsystem"}
            | {"alert"},
        ),
        (
            "may_be_load",
            {"down", "loss", "overload", "packet size", "slow", "tcp", "udp here", "udp there", "unknown"}
            | {"unreachable"},
        ),
        ("is_searching", {"seeds", "starting"}),
        (
            "common_reason",
            {"advertise", "crash", "down", "flapping", "loss", "name", "outage", "overload", "packet size", "renamed"}
            | {"clock", "service", "slow", "split", "tcp", "unreachable"},
        ),
        ("hides_cluster", CUTS_OFF | {"seeds", "starting"}),
        ("prevents_joining", CUTS_OFF | {"address", "key"}),
        ("concerns_service", {"check", "drained", "outage", "recurring", "service"}),
        ("may_be_gone", {"crash", "down", "missing", "reboot", "renamed", "split"}),
        ("is_logged", set(TroubleCause) - LOGGED_ELSEWHERE),
    ],
)
def test_the_causes_with_each_trait(trait, causes):
    assert {cause for cause in TroubleCause if getattr(traits_of(cause), trait)} == causes


def test_members_that_are_down_are_alike_however_they_are_combined_and_services_only_by_name():
    assert traits_of("split").common_reason == traits_of("down").common_reason != ""
    assert {cause for cause, traits in CAUSES.items() if "{service}" in traits.common_reason} == {"outage", "service"}


def test_both_forms_of_a_reason_are_filled_in_and_extended():
    reason = Reason("is at {where}", "are at {where}").format(where="{x}") + Reason("!")
    assert (reason.for_count(1), reason.for_count(2)) == ("is at {x}!", "are at {x}!")
    assert Reason("lost").format().for_several == "lost"
    assert Reason("often ") + Reason("fails", "fail") == Reason("often fails", "often fail")
    assert reason.for_count(0) == reason.singular


def test_only_the_first_few_names_are_listed():
    assert (first_few("abc"), first_few("abcd")) == ("a, b, c", "a, b, c and 1 more")
