"""Which ages are exact, and which are lower bounds, after restarts and on new members."""

from dataclasses import replace

import pytest

from gossipd.core.ages import may_be_older
from gossipd.model.health.troubles import Trouble, TroubleCause
from tests.sim.histories.mails import START, fleet_after, mails_of


def process_of(fleet, name):
    return fleet._processes[name]


@pytest.mark.parametrize(
    ("history", "observer", "expected"),
    [
        ("service b; wait 30", "a", {"service": False}),
        ("service b; wait 30", "b", {"service": False}),
        ("service b; wait 30; restart a; wait 9", "a", {"service": True}),
        ("service b; wait 30; restart a; wait 9", "c", {"service": False}),
        ("service b; wait 30; restart b; wait 9", "b", {"service": True}),
        ("service b; wait 30; kill b; wait 30; start b; wait 9", "a", {"service": True}),
        ("service b; wait 30; new d; wait 9", "d", {"service": True}),
        ("restart a; wait 30; service b; wait 9", "a", {"service": False}),
        ("pause a 40; wait 1; service b; wait 105", "a", {"service": True}),
        ("split a; service b; wait 40; heal; wait 35", "a", {"service": True}),
        ("split a; wait 40; heal; wait 60; service b; wait 9", "a", {"service": False}),
        ("kill c; wait 30", "a", {"crash": False, "outage": False}),
        ("kill c; wait 30; restart a; wait 30", "a", {"missing": False, "outage": True}),
        ("kill c; wait 30; new d; wait 30", "d", {"crash": False, "outage": True}),
        ("kill a; kill c; wait 30; start a; wait 40", "a", {"missing": True, "outage": True}),
    ],
)
def test_the_age_of_a_trouble_is_exact_only_if_its_start_was_seen(history, observer, expected):
    process = process_of(fleet_after(START + history), observer)
    assert {one.cause: may_be_older(process.node, one) for one in process.troubles()} == expected


def test_each_source_of_troubles_has_its_own_rule():
    process = process_of(fleet_after(START + "wait 5"), "a")
    node, now = process.node, process.clock()
    found_at = node.member("b").watched_since
    check = Trouble(TroubleCause.CHECK, ("b",), now, "", verdicts=("disks/1",))
    exact = [
        check,
        replace(check, since=found_at - 21),
        Trouble(TroubleCause.DISK, (), now, ""),
        Trouble(TroubleCause.JOB, ("b",), found_at, "", job="backup"),
    ]
    bounds = [
        replace(check, since=found_at + 19),
        Trouble(TroubleCause.DISK, (), found_at, ""),
        Trouble(TroubleCause.DISK, ("b",), now, ""),
        Trouble(TroubleCause.TCP, ("b",), now, ""),
        Trouble(TroubleCause.DRAINED, ("b", "c"), found_at, "", starts={"b": now}),
    ]
    assert [one for one in exact + bounds if may_be_older(node, one)] == bounds


def test_a_member_is_alive_since_a_known_time_only_after_its_return():
    node = process_of(fleet_after(START + "kill b; wait 30; start b; wait 9"), "a").node
    assert [node.member(name).may_be_older for name in "abc"] == [True, False, True]


@pytest.mark.parametrize(("restarts", "words"), [("", ""), ("restart a; restart b; restart c; ", "at least ")])
def test_an_alert_and_its_all_clear_say_if_the_start_was_not_seen(restarts, words):
    begun, over = mails_of(f"{START}service c; wait 5; {restarts}wait 70")
    assert begun["groups"][0]["may_be_older"] == bool(words) == ("at least" in begun["text"])
    assert f"lasted {words}1m" in over["summary"]
