"""What `gossipctl web` reads from the daemon and the journal, and for which period."""

from __future__ import annotations

import os
from datetime import datetime
from json import loads

import pytest

from gossipd.ctl.cli.arguments import parse
from gossipd.ctl.commands.web.sources import period_start, read_changes, read_daemon
from gossipd.ctl.journal import NO_ACCESS
from tests.support.web_readings import trouble


@pytest.mark.parametrize(
    ("troubles", "address", "has_address"),
    [
        ([trouble("address")], "", False),
        ([trouble("disk"), trouble("address"), trouble("address", "beta")], "", False),
        ([trouble("address")], "192.0.2.11:7946", True),
        ([trouble("address", "beta"), trouble("disk")], "", True),
    ],
)
def test_a_lost_address_counts_only_if_the_node_advertises_none(
    ctl, daemon, monkeypatch, troubles, address, has_address
):
    daemon.backend.troubles = troubles
    monkeypatch.setattr("gossipd.client.blocking.Client.stats", lambda _: {"gossipd": {"advertise": address}})
    assert read_daemon(parse(["web"])).has_address == has_address


def test_the_newest_events_of_the_journal_are_read_and_returned_oldest_first(ctl, machine):
    shared = {"GOSSIPD_EVENT": "trouble"}
    machine.journal(
        shared | {"__REALTIME_TIMESTAMP": "3000000", "GOSSIPD_MEMBER": ["b", "c"]},
        shared | {"__REALTIME_TIMESTAMP": "2000000", "GOSSIPD_MEMBER": "a", "GOSSIPD_REASON": "why"},
    )
    changes = [change.about_members() for change in read_changes(parse(["web"]))]
    assert changes == [(2, "trouble", ["a"], "why"), (3, "trouble", ["b", "c"], None)]
    assert {"--reverse", "--lines=10000"} <= set(machine.calls("journalctl")[-1])


def test_the_local_journal_is_not_read_for_a_remote_daemon(machine):
    machine.journal()
    assert read_changes(parse(["web", "--rpc-addr=127.0.0.1:7373"])) == [] and not machine.calls("journalctl")


def test_a_failure_of_journalctl_is_an_error_only_if_a_time_was_given(ctl, machine, tmp_path, monkeypatch):
    monkeypatch.setattr("gossipd.ctl.commands.web.sources.time", lambda: 10_000)
    machine.journal(then="exit 1")
    error = "gossipctl: option --since: journalctl cannot read the events since '2h'\n"
    assert ctl("web", f"--write={tmp_path}/page", "--since=2h") == (1, "", error)
    assert not (tmp_path / "page").exists()
    assert ctl("web", f"--write={tmp_path}/page") == (0, "", "")
    assert "--since=@6400.000000" in machine.calls("journalctl")[-1]


def test_a_user_without_access_to_the_journal_gets_the_page_and_a_warning(ctl, machine, monkeypatch, tmp_path):
    machine.journal()
    monkeypatch.setattr("os.getuid", lambda: os.geteuid() + 1)
    warning = f"gossipctl: the page shows no past events, because {NO_ACCESS}\n"
    assert ctl("web", f"--write={tmp_path}/page") == (0, "", warning)


@pytest.mark.parametrize("has_access", [True, False])
def test_a_silent_reading_of_the_journal_neither_warns_nor_fails(ctl, machine, monkeypatch, capsys, has_access):
    machine.journal(then="exit 1" if has_access else "")
    monkeypatch.setattr("os.getuid", lambda: os.geteuid() + (not has_access))
    assert (read_changes(parse(["web", "--since=2h"]), silent=True), capsys.readouterr().err) == ([], "")


@pytest.mark.parametrize(
    ("since", "start"),
    [
        ("", "2026-06-10 11:00"),
        (" -5min ", "2026-06-10 11:55"),
        ("1h 30m", "2026-06-10 10:30"),
        ("2 days ago", "2026-06-08 12:00"),
        ("yesterday", "2026-06-09 00:00"),
        ("9:15", "2026-06-10 09:15"),
        ("2026-06-01 10:30", "2026-06-01 10:30"),
        ("2026-06-01t10:30:00z", "2026-06-01 10:30+00:00"),
        ("9" * 30 + "y", "1970-01-01 00:00+00:00"),
        ("1960-01-01", "1970-01-01 00:00+00:00"),
    ],
)
def test_the_start_of_the_period_is_known_without_journalctl(since, start):
    expected = datetime.fromisoformat(start).timestamp()
    assert period_start(since, datetime(2026, 6, 10, 12).timestamp()) == expected


@pytest.mark.parametrize(
    ("since", "start"), [("22:00", "2026-06-10 22:00"), ("today", "2026-06-10"), ("yesterday", "2026-06-09")]
)
def test_the_period_does_not_move_at_midnight(ctl, machine, monkeypatch, tmp_path, since, start):
    machine.journal()
    started = datetime(2026, 6, 10, 23, 59).timestamp()
    monkeypatch.setattr("gossipd.ctl.commands.web.command.time", lambda: started)
    monkeypatch.setattr("gossipd.ctl.commands.web.sources.time", lambda: started + 120)
    assert ctl("web", f"--write={tmp_path}/page", f"--since={since}") == (0, "", "")
    data = loads((tmp_path / "page").read_text("utf-8").partition('id="data">')[2].partition("</script>")[0])
    moment = datetime.fromisoformat(start).timestamp()
    assert (data["timeline"]["since"], data["timeline"]["ranges"]["period"]["start"]) == (start, moment * 1000)
    assert f"--since=@{moment:.6f}" in machine.calls("journalctl")[-1]


@pytest.mark.parametrize(("command", "module", "status"), [("web", "web.command", 0), ("events", "events.command", 3)])
def test_a_time_in_the_future_is_pointed_out(ctl, machine, monkeypatch, tmp_path, command, module, status):
    machine.journal()
    now = datetime(2026, 6, 11, 0, 5).timestamp()
    monkeypatch.setattr(f"gossipd.ctl.commands.{module}.time", lambda: now)
    options = [f"--write={tmp_path}/page"] if command == "web" else []
    found, _, err = ctl(command, "--since=23:50", *options)
    assert found == status and "2026-06-11 23:50 is in the future" in err
    assert "future" not in ctl(command, "--since=0:01", *options)[2]
