"""One short history for each named rule of alerts, and what the log says about it."""

from fnmatch import fnmatch

import pytest

from gossipd.core.alerting import decisions, endings, holds, picture
from tests.sim.histories.mails import A_REFUSES, START, fleet_after
from tests.support.processes import ROOT

pytestmark = pytest.mark.slow

B_IS_DOWN = "Trouble: b: its machine or its network is down"

# Each subject comes with the earliest time at which it may be sent, counted from the end of START. Nothing is repaired.
HOLDS = {
    "silenced": ("silence a 100 c; wait 2; cut c; wait 50", {}),
    "drained": ("drain a; wait 5; cut a; wait 50", {}),
    "rebooted": ("reboot a c; wait 5; reboot b; wait 5; start a c; wait 44", {}),
    "starting": ("new d; service d; wait 50", {}),
    "restarted": (
        "mail *; service c; wait 40; cut a b c; service c; start a b c; wait 1; service c; mail; wait 35",
        {60: "Trouble (late, already over): db was unavailable; *", 61: "All clear: *"},
    ),
    "returning": ("mail *; cut b; wait 60; mail; start b; wait 15", {70: "Trouble (late*"}),
    "recent": ("service a; wait 25; service c; wait 45", {30: A_REFUSES, 61: "Trouble: db is unavailable; *"}),
    "unsettled": ("cut b; wait 45; mail *; start b; wait 25; service b; mail; wait 25", {30: B_IS_DOWN}),
    "recovering": ("service a; service c; wait 65; service c; wait 25", {30: "Trouble: db is unavailable; *"}),
    "unsteady": ("service a; wait 35; service a; wait 9; flap a 2 2 9; wait 12", {30: A_REFUSES, 70: "All clear: *"}),
}
ENDINGS = {
    "back": ("cut b; wait 45; start b; wait 20", {30: B_IS_DOWN, 55: "All clear: b is back; *"}),
    "up": ("service a; wait 35; service a; wait 15", {30: A_REFUSES, 45: "All clear: web is up on a; *"}),
    "subsided": ("service a; wait 35; service a; wait 15", {30: A_REFUSES, 45: "All clear: the affected instances *"}),
    "gone": ("cut b; wait 45; forget a b; wait 20", {30: B_IS_DOWN, 55: "All clear: b is no longer in the cluster; *"}),
    "removed": (
        f"leave c; wait 40; forget a c; wait {endings.GONE_S + 20}",
        {30: "Trouble: db is unavailable; *", 640: "All clear: db has been removed; *"},
    ),
    "replaced": (
        "drain a; wait 5; service b; wait 40; drain a; drain b; wait 20",
        {35: "Trouble: web is unavailable; b: *", 55: "All clear: web is available; web is up on a; *"},
    ),
}
RULES = HOLDS | ENDINGS


def logged(fleet):
    hosts = fleet._world.hosts.values()
    return [(host.name, text) for host in hosts for _, _, text in host.notices if text.startswith("alert ")]


def play(rule, monkeypatch):
    """Return the fleet, and whether it has sent what the rule demands."""
    if rule == "subsided":
        monkeypatch.setattr(picture, "TOPICS_MAX", 1)
    history, expected = RULES[rule]
    fleet = fleet_after(f"updates; {START}{history}")
    sent = [(mail.at - 25, mail.document["summary"]) for mail in fleet.promises.mails]
    return fleet, len(sent) == len(expected) and all(
        at >= earliest and fnmatch(subject, pattern)
        for (at, subject), (earliest, pattern) in zip(sent, expected.items(), strict=True)
    )


@pytest.mark.parametrize("rule", RULES)
def test_a_rule_decides_what_is_sent_and_a_hold_is_logged_once(rule, monkeypatch):
    fleet, is_as_expected = play(rule, monkeypatch)
    lines = [line for line in logged(fleet) if f" rule={rule} " in line[1]]
    assert is_as_expected and bool(lines) == (rule in HOLDS) and len(lines) == len(set(lines))


@pytest.mark.parametrize("rule", RULES)
def test_its_history_needs_the_rule(rule, monkeypatch):
    for name in "TOPIC_HOLDS", "MESSAGE_HOLDS":
        monkeypatch.setattr(holds, name, [one for one in getattr(holds, name) if one.__name__ != rule])
    monkeypatch.setattr(endings, "ENDINGS", [pair for pair in endings.ENDINGS if pair[0].__name__ != rule])
    if rule == "unsteady":
        monkeypatch.setattr(endings, "unsteady", lambda *_: False)
    assert not play(rule, monkeypatch)[1]


def test_each_rule_has_a_history_and_is_in_the_manual():
    named = [*holds.TOPIC_HOLDS, *holds.MESSAGE_HOLDS, holds.unsteady, *(rule for rule, _ in endings.ENDINGS)]
    names = [rule.__name__ for rule in named]
    # Jobs and checks need the daemon, so their histories are in test_job_scenarios.py and test_check_scenarios.py.
    assert [name for name in names if name not in ("settled", "passed")] == [*RULES]
    assert HOLDS.keys() <= decisions.RULES.keys()
    manual = (ROOT / "docs/reference/gossipd-handlers.7.md").read_text()
    assert [rule for rule in (*names, *decisions.RULES) if f"| **{rule}** |" not in manual] == []


def test_a_hold_is_logged_only_when_the_alert_would_be_due():
    history = START + "silence a 100 b; wait 2; service b; wait 25"
    assert logged(fleet_after(history)) == []
    line = "alert held about='web on b' rule=silenced reason='a silence covers it' handler=mail"
    assert logged(fleet_after(history + "; wait 40")) == [(name, line) for name in "abc"]


@pytest.mark.parametrize(
    ("history", "member", "line"),
    [
        ("service b; wait 50", "b", "alert left to another member member='a' about='web on b' rule=taken *"),
        (
            "mail c; split c; wait 70; heal; wait 30",
            "[abc]",
            "alert withdrawn about='outage of web, a, b' rule=split *",
        ),
    ],
)
def test_the_log_says_who_has_an_alert_and_why_one_was_withdrawn(history, member, line):
    lines = logged(fleet_after(START + history))
    assert any(fnmatch(name, member) and fnmatch(text, line) for name, text in lines), lines
