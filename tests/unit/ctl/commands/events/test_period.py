"""`gossipctl events --until`: which period is read from the journal, and what is shown at its end."""

from __future__ import annotations

import json
import os
from datetime import datetime

import pytest

from gossipd.ctl import journal
from gossipd.ctl.commands.events import command as events
from gossipd.ctl.history import NO_RESULT
from gossipd.ctl.since import period_options

pytestmark = pytest.mark.usefixtures("central_europe")


def unix(text: str) -> float:
    return datetime.fromisoformat(text).timestamp()


@pytest.fixture(autouse=True)
def day_after_summer_time(monkeypatch):
    monkeypatch.setattr(events, "time", lambda: unix("2026-10-26T12:00+01"))


def command(second: int, id: str, result: str = "") -> dict[str, str]:
    fields = {"EVENT": "command-over" if result else "command", "ID": id, "MEMBER": "a", "SIGNER": "ann"}
    fields |= {"COMMAND": f"run {id}"} | ({"RESULT": result} if result else {})
    return {f"GOSSIPD_{key}": value for key, value in fields.items()} | {"__REALTIME_TIMESTAMP": f"{second}000000"}


@pytest.mark.parametrize(
    ("options", "start", "end"),
    [
        (["--since=yesterday", "--until=today"], "2026-10-25T00:00+02", "2026-10-26T00:00+01"),  # 25 hours
        (["--since=3h", "--until=2h"], "2026-10-26T09:00+01", "2026-10-26T10:00+01"),
        (["--since=yesterday 22:00", "--until=06:00"], "2026-10-25T22:00+01", "2026-10-26T06:00+01"),
        (["--since=Oct 25 02:30 CEST", "--until=Oct 25 02:30 CET"], "2026-10-25T00:30Z", "2026-10-25T01:30Z"),
        (["--until=Oct 20"], None, "2026-10-20T00:00+02"),
        (["--until=tomorrow"], None, "2026-10-27T00:00+01"),
    ],
)
def test_the_journal_is_asked_only_for_the_period_without_its_end(ctl, machine, options, start, end):
    machine.journal()
    ctl("events", *options)
    (call,) = machine.calls("journalctl")
    since = [f"--since=@{unix(start):.0f}.000000"] if start else []
    assert [word for word in call if "=@" in word] == [*since, f"--until=@{unix(end) - 1:.0f}.999999"]


def test_journalctl_gets_no_end_before_the_start_or_the_epoch():
    assert period_options(None, 0.0) == ["--until=@0.000000"]
    assert period_options(5.0, 5.0000001) == ["--since=@5.000000", "--until=@5.000000"]


@pytest.mark.parametrize(
    ("options", "status", "message"),
    [
        (["--since=1h", "--until=2h"], 2, "10:00:00 CET is not after --since, which is 2026-10-26 11:00:00 CET; a dur"),
        (["--since=Oct 20", "--until=Oct 20"], 2, "CEST; a date means the start of that day"),
        (["--since=22:00", "--until=06:00"], 2, "is not after --since, which is 2026-10-26 22:00:00 CET (see"),
        (["--since=1h", "--until=noon"], 1, "option --until: 'noon' is not a time"),
        (["--until="], 2, "--until"),
        (["--until=1h", "--type=user"], 2, "option --until: the journal has no user events"),
        (["--until=1h"], 1, "option --until needs journalctl"),
    ],
)
def test_an_error_names_its_cause(ctl, machine, options, status, message):
    found, out, err = ctl("events", *options)
    assert (found, out) == (status, "") and message in err


@pytest.mark.parametrize(
    ("options", "message"),
    [
        (["--until=2h"], "journal before 2026-10-26 10:00:00 CET;"),
        (["--since=yesterday", "--until=today"], "from 2026-10-25 00:00:00 CEST until 2026-10-26 00:00:00 CET;"),
        (["--since=22:00", "--until=23:00"], "option --since: 2026-10-26 22:00 is in the future"),
    ],
)
def test_a_period_without_events_is_shown_as_it_was_understood(ctl, machine, options, message):
    machine.journal()
    status, out, err = ctl("events", *options)
    assert (status, out) == (3, "") and message in err


def test_a_command_that_ends_after_the_period_has_its_result(ctl, machine, monkeypatch):
    within = [command(1, "slow"), command(2, "lost"), command(3, "quick"), command(4, "quick", "ok")]
    calls = []

    def read_entries(options, silent):
        calls.append(options)
        return within if len(calls) == 1 else [command(20, "slow", "failed"), command(21, "slow", "ok")]

    monkeypatch.setattr(journal, "read_entries", read_entries)
    records = [json.loads(line) for line in ctl("events", "--until=@10", "--type=all", "--json")[1].splitlines()]
    assert [(one["id"], one["result"]) for one in records] == [("slow", "failed"), ("lost", None), ("quick", "ok")]
    assert NO_RESULT in records[1]["reason"]
    ids = ["GOSSIPD_ID=lost", "GOSSIPD_ID=slow"]
    assert calls[1:] == [["--since=@10.000000", f"_UID={os.geteuid()}", *ids, "GOSSIPD_EVENT=command-over"]]


def test_the_journal_is_read_once_if_all_commands_have_ended(ctl, machine):
    machine.journal(command(1, "quick"), command(2, "quick", "ok"))
    assert ctl("events", "--until=@10")[0] == 0 and len(machine.calls("journalctl")) == 1
