"""Reading the systemd journal, with a script in place of journalctl."""

from __future__ import annotations

import os
from datetime import datetime

import pytest

from gossipd.base.text import rfc3339
from gossipd.ctl.cli.arguments import parse
from gossipd.ctl.event_lines import change_line
from gossipd.ctl.history import entry_json
from gossipd.ctl.journal import change_json, daemon_match, may_read_system_journal, read_events
from gossipd.ctl.main import main
from gossipd.ctl.since import future_warning, with_date

MORNING = datetime(2023, 11, 14, 9, 8, 7).timestamp()


def test_an_event_has_its_time_in_seconds_and_only_the_fields_of_gossipd(machine):
    entry = {
        "__REALTIME_TIMESTAMP": "1700000000250000",
        "MESSAGE": "text",
        "GOSSIPD_EVENT": "member-join",
        "GOSSIPD_MEMBER": ["ann", list(b"bea")],
    }
    machine.journal(entry, {"__REALTIME_TIMESTAMP": "2000000", "GOSSIPD_EVENT": "isolated", "_GOSSIPD_X": "y"})
    assert list(read_events("--boot", "_UID=7", kinds=("member-join", "isolated"), member="ann")) == [
        (1700000000.25, {"event": "member-join", "member": ["ann", "bea"]}),
        (2.0, {"event": "isolated"}),
    ]
    ((*_, boot, user, join, isolated, member),) = machine.calls("journalctl")
    assert (boot, user, member) == ("--boot", "_UID=7", "GOSSIPD_MEMBER=ann")
    assert (join, isolated) == ("GOSSIPD_EVENT=member-join", "GOSSIPD_EVENT=isolated")


@pytest.mark.parametrize(("script", "may_read"), [("echo '{}'", True), ("exit 0", False), ("exit 1", False)])
def test_the_system_journal_is_readable_only_if_it_shows_an_entry(machine, script, may_read):
    machine.journal(then=script)
    assert may_read_system_journal() is may_read
    assert machine.calls("journalctl") == [["--output=json", "--all", "--no-pager", "--quiet", "--system", "--lines=1"]]


def test_a_machine_without_journalctl_has_no_permission_problem(machine):
    assert may_read_system_journal()


@pytest.mark.parametrize(("options", "said"), [({}, "denied\n"), ({"silent": True}, "")])
def test_journalctl_explains_its_own_failure_unless_it_is_silenced(machine, capfd, options, said):
    machine.journal(then="echo denied >&2; exit 3")
    with pytest.raises(ValueError, match="status 3"):
        list(read_events(**options))
    assert capfd.readouterr().err == said


def test_the_daemons_user_owns_the_default_socket_and_not_a_link_to_it(monkeypatch, tmp_path):
    monkeypatch.delenv("GOSSIPCTL_RPC", raising=False)
    monkeypatch.setattr("gossipd.ctl.journal.default_socket", lambda: f"{tmp_path}/link")
    monkeypatch.setattr(os, "getuid", lambda: 4242)
    (tmp_path / "link").symlink_to("rpc.sock")
    assert daemon_match(parse(["events"])) == "_UID=4242"
    (tmp_path / "rpc.sock").touch()
    assert daemon_match(parse(["events"])) == f"_UID={os.geteuid()}"


def test_an_event_is_shown_with_all_its_members_and_its_reason_if_it_has_one():
    joined = {"event": "member-join", "member": "ann"}
    assert change_line(MORNING, joined) == "Nov 14 09:08:07  member-join    ann\n"
    assert change_json(0.5, joined) == {
        "time": "1970-01-01T00:00:00.500Z",
        "event": "member-join",
        "names": ["ann"],
        "reason": None,
        "services": [],
    }
    failed = {"event": "member-failed", "member": ["ann", "bea"], "reason": "a\nb"}
    assert change_line(MORNING, failed) == "Nov 14 09:08:07  member-failed  ann, bea  a\\x0ab\n"


@pytest.mark.parametrize(
    ("typed", "dated"),
    [
        ("today", "2104-02-28"),
        ("yesterday", "2104-02-27"),
        ("7:05", "2104-02-28 07:05"),
        ("7:05:09", "2104-02-28 07:05:09"),
        ("Feb 28 23:00", "2104-02-28 23:00"),
        ("Mar 1 1:02:03", "2103-03-01 01:02:03"),
        (" Feb 29 ", "2096-02-29"),
    ],
)
def test_a_relative_time_gets_its_date_even_if_that_is_eight_years_ago(typed, dated):
    assert with_date(typed, datetime(2104, 2, 28, 12).timestamp()) == dated


@pytest.mark.parametrize(
    ("since", "warns"),
    [("09:08:07", False), ("09:08:08", True), ("2023-11-20t00:00z", True), ("today", False), ("2h", False)],
)
def test_only_a_time_that_has_not_come_yet_gets_a_warning(since, warns):
    assert bool(future_warning(since, MORNING)) == warns


def test_journalctl_does_not_get_the_users_wish_for_colors(machine, monkeypatch):
    monkeypatch.setenv("SYSTEMD_COLORS", "1")
    machine.journal({"__REALTIME_TIMESTAMP": "1000000"}, then='[ "$SYSTEMD_COLORS" = 0 ] || echo colors')
    assert [*read_events()] == [(1.0, {})]


def test_output_that_is_not_json_is_reported(machine, capsys, tmp_path):
    machine.install("journalctl", "nonsense")
    assert main(["--rpc-socket", str(tmp_path), "events", "--since", "1h"]) == 1
    assert "journalctl is not JSON" in capsys.readouterr().err


@pytest.mark.parametrize(("age", "ending"), [("10", ""), ("120", "; began Nov 14 09:06:07"), ("-5", "")])
def test_a_trouble_that_is_logged_late_says_when_it_began(age, ending):
    fields = {"event": "trouble", "member": "ann", "reason": "why", "age": age, "trouble_id": "/job/backup"}
    assert change_line(MORNING, fields) == f"Nov 14 09:08:07  trouble        ann  why{ending}\n"
    record = entry_json(MORNING, fields)
    assert (record["ids"], record["since"]) == (["/job/backup"], rfc3339(MORNING - max(int(age), 0)))
