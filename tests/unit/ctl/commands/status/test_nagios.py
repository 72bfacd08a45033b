"""The level and the line of `gossipctl status --nagios`."""

from __future__ import annotations

import sys

import pytest

from gossipd.ctl.commands.status.nagios import Level, Thresholds, describe, level_of, performance_data, write_line
from gossipd.model.health.troubles import TroubleCause
from tests.unit.client.troubles import NOW, a_report, outages, trouble_record

OK, WARNING, CRITICAL, UNKNOWN = Level
TOLERANT = Thresholds(warning=1, critical=None)

LEVELS = {
    # cause: its level on this machine, and on another member
    "address": (WARNING, WARNING),
    "advertise": (CRITICAL, WARNING),
    "check": (WARNING, WARNING),
    "clock": (WARNING, WARNING),
    "unreached seed": (OK, OK),
    "crash": (WARNING, WARNING),
    "disk": (WARNING, WARNING),
    "down": (WARNING, WARNING),
    "drained": (OK, OK),
    "alert": (WARNING, WARNING),
    "left out": (OK, OK),
    "flapping": (WARNING, WARNING),
    "handler": (WARNING, WARNING),
    "isolated": (CRITICAL, WARNING),
    "key": (WARNING, WARNING),
    "loss": (WARNING, WARNING),
    "missing": (WARNING, WARNING),
    "name": (WARNING, WARNING),
    "outage": (CRITICAL, CRITICAL),
    "recurring": (WARNING, WARNING),
    "overload": (WARNING, WARNING),
    "own firewall": (CRITICAL, WARNING),
    "own key": (CRITICAL, WARNING),
    "own overload": (WARNING, WARNING),
    "packet size": (WARNING, WARNING),
    "reboot": (WARNING, WARNING),
    "rejected": (CRITICAL, WARNING),
    "renamed": (WARNING, WARNING),
    "resources": (WARNING, WARNING),
    "restart": (OK, OK),
    "seeds": (WARNING, WARNING),
    "service": (WARNING, WARNING),
    "settings": (WARNING, WARNING),
    "slow": (WARNING, WARNING),
    "split": (WARNING, WARNING),
    "starting": (WARNING, WARNING),
    "stranger": (OK, OK),
    "job": (WARNING, WARNING),
    "source": (WARNING, WARNING),
    "subsystem": (WARNING, WARNING),
    "tcp": (WARNING, WARNING),
    "udp here": (WARNING, WARNING),
    "udp there": (WARNING, WARNING),
    "unknown": (WARNING, WARNING),
    "unlisted": (CRITICAL, WARNING),
    "unreachable": (CRITICAL, WARNING),
}


def levels(cause):
    return tuple(level_of(a_report(trouble_record(cause, members)), TOLERANT) for members in ([], ["a"]))


def test_every_cause_has_its_level():
    assert {cause: levels(cause) for cause in TroubleCause} == LEVELS


def test_a_cause_of_a_later_version_is_a_warning():
    assert levels("new") == (WARNING, WARNING)


@pytest.mark.parametrize(
    ("failed", "missing", "level"),
    [(0, 0, OK), (1, 0, OK), (0, 1, OK), (2, 0, WARNING), (1, 1, WARNING), (2, 1, CRITICAL), (0, 3, CRITICAL)],
)
def test_failed_and_missing_members_count_towards_the_thresholds(failed, missing, level):
    names = [f"web{number}" for number in range(failed)]
    records = [trouble_record("crash", [name]) for name in names]
    if missing:
        records.append(trouble_record("missing", [f"old{number}" for number in range(missing)]))
    assert level_of(a_report(*records, failed=names), Thresholds(2, 3)) is level


@pytest.mark.parametrize("members", [[], ["web1", "web2"]])
def test_the_thresholds_do_not_excuse_a_trouble_of_a_machine_that_runs(members):
    assert level_of(a_report(trouble_record("disk", members), failed=["web1"]), Thresholds(2, 3)) is WARNING


@pytest.mark.parametrize(("cause", "level"), [("disk", WARNING), ("outage", CRITICAL)])
def test_one_trouble_among_tolerated_failures_sets_the_level(cause, level):
    records = trouble_record("crash", ["a"]), trouble_record(cause, ["b"]), trouble_record("crash", ["c"])
    assert level_of(a_report(*records, failed=["a", "c"]), Thresholds(3, 4)) is level


def test_too_few_members_are_a_warning():
    assert level_of(a_report(members_needed=1), TOLERANT) is WARNING


def test_the_text_has_the_important_troubles_first_and_the_members_that_left_last():
    report = a_report(trouble_record("restart"), trouble_record("tcp", ["a", "b"], reason="x\n"), left={"c": NOW - 190})
    assert describe(report, NOW) == "3 members, 1 trouble; a, b: x\\x0a; this machine: restart; c left 3m10s ago"


def test_names_do_not_displace_their_reason():
    names = [letter * 30 for letter in "abcdefghijklmnop"]
    text = describe(a_report(trouble_record("crash", names)), NOW)
    assert text == f"3 members, 1 trouble; {', '.join(names[:3])} and 13 more: crash"
    text = describe(a_report(left=dict.fromkeys(names, NOW)), NOW)
    assert text.endswith(f"; {', '.join(names[:3])} and 13 more left recently, the latest 0s ago")


@pytest.mark.parametrize(("thresholds", "limits"), [(Thresholds(2, 5), "1;4"), (TOLERANT, "0;")])
def test_the_performance_data_counts_all_troubles_that_are_not_harmless(thresholds, limits):
    report = a_report(*outages(50), trouble_record("restart"), failed=["a", "b"])
    assert performance_data(report, thresholds) == f"members=3 failed=2;{limits} troubles=50;0"


@pytest.mark.parametrize(
    ("text", "written"),
    [("a|b", "a/b"), ("x" * 800, "x" * 800), ("x" * 801, "x" * 800 + "..."), ("語" * 300, "語" * 266 + "...")],
    ids=["separator", "longest", "too long", "bytes"],
)
def test_the_text_leaves_the_performance_data_intact(capsys, text, written):
    assert write_line(WARNING, text, "a=1") == 1
    assert capsys.readouterr().out == f"WARNING: {written} | a=1\n"


def test_escapes_count_towards_the_length_of_the_text(capsys):
    sys.stdout.reconfigure(encoding="ascii")
    write_line(OK, "é" * 201)
    assert capsys.readouterr().out == "OK: " + "\\xe9" * 200 + "...\n"


def test_the_line_names_causes_before_their_consequences():
    crashes = [trouble_record("crash", [f"db{number}"], 9) for number in range(4)]
    caused = trouble_record("outage", ["db1"], 9, services=["db"])
    assert describe(a_report(*outages(1), caused, *crashes, trouble_record("disk")), NOW).split("; ")[1:] == [
        "this machine: disk",
        "db0, db1, db2, db3: crash",
        "1 service is down as a result: db",
        "web1: s0 is down",
    ]


def test_a_planned_outage_is_a_warning():
    assert level_of(a_report(trouble_record("outage", ["db1"]) | {"Planned": True}), TOLERANT) is WARNING
