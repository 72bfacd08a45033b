"""The command line of `gossipctl silence`, and silences in `status`. tests/processes/test_silences.py has daemons."""

from __future__ import annotations

from datetime import datetime

import pytest

from gossipd.client.records import Job, Silence
from gossipd.ctl.cli.arguments import UsageError, parse
from gossipd.ctl.commands.silence import run, seconds_until
from gossipd.ctl.commands.status.screen import SILENCES_MAX, Room, _silences_paragraph
from tests.unit.daemon.rpc.fakes import a_job, a_member


@pytest.mark.parametrize(
    "line",
    [
        "add --for 1h --reason x",
        "add --all --node a --for 1h --reason x",
        "add --node a --node b --for 1h --reason x",
        "add web1 --all --for 1h --reason x",
        "add --all --for 1h",
        "add --all --reason x",
        "add --all --for 2 --reason x",
        "add --all --for 31d --reason x",
        "add --all --for 1h --until 9:00 --reason x",
        "add --all --until 25:00 --reason x",
        "add --all --until 2020-01-01 --reason x",
        "add --all --until 2999-01-01 --reason x",
        "--all --for 1h --reason x",
        "end",
        "end 3fa85f64 --node a",
    ],
)
def test_a_mistake_is_found_before_connecting(line, tmp_path):
    with pytest.raises(UsageError):
        run(parse(["silence", *line.split(), "--rpc-socket", str(tmp_path / "none")]))


@pytest.mark.parametrize(("text", "hours"), [("18:00", 6), ("9:30", 21.5), ("2026-12-24 12:00", 48)])
def test_an_end_is_in_local_time_and_a_past_time_of_day_means_tomorrow(text, hours):
    assert seconds_until(text, datetime(2026, 12, 22, 12).timestamp()) == hours * 3600


def test_the_members_that_lack_a_change_are_named(ctl, daemon):
    code, _, errors = ctl("silence", "end", "3f")
    assert code == 4 and "beta" in errors and "gamma" in errors


def test_a_terminal_shows_only_the_broadest_silences():
    record = {"Id": "a", "Service": "", "Check": "", "Reason": "x", "Author": "", "Since": 0, "Until": 60}
    silences = [Silence(record | {"Member": name}) for name in [*["db1"] * SILENCES_MAX, ""]]
    cut = _silences_paragraph(silences, 0, Room(80, 24))
    assert cut.is_cut and "everything" in cut.body[0]
    assert not _silences_paragraph(silences[1:], 0, Room(80, 24)).is_cut
    assert not _silences_paragraph(silences, 0, Room()).is_cut


@pytest.fixture
def with_jobs(daemon):
    """Give the cluster the jobs backup and db, and alpha the services db and web."""
    daemon.backend.jobs = [a_job(), a_job("db")]
    daemon.backend.member_list[0] = a_member("alpha", 11, tags={"service:db": "5432", "service:web": "80"})
    return daemon.backend.alerts


@pytest.mark.parametrize(
    ("member", "name", "scope"),
    [
        ("", "backup", "job backup on all members"),
        ("beta", "backup", "job backup on beta"),
        ("", "db", "job and service db on all members"),
        ("beta", "db", "job db on beta"),
        ("", "web", "service web on all members"),
    ],
)
def test_a_job_is_silenced_like_a_service(ctl, with_jobs, member, name, scope):
    with_jobs.SILENCE = with_jobs.SILENCE | {"Member": member, "Service": name}
    node = ["--node", member] if member else []
    assert f" for {scope} until " in ctl("silence", "add", *node, "--service", name, "--for", "1h", "--reason", "x")[1]
    assert ("SERVICE OR JOB" in ctl("silence", "list")[1]) == ("job" in scope)
    assert (f"job or service {name}" in ctl("silence", "end", "3f")[1]) == ("job" in scope)


@pytest.mark.parametrize(
    ("words", "text"), [("--service bakup", "did you mean 'backup'?"), ("--service backup --node x", "no member is")]
)
def test_a_silence_of_a_job_needs_names_that_exist(ctl, with_jobs, words, text):
    code, _, errors = ctl("silence", "add", *words.split(), "--for", "1h", "--reason", "x")
    assert code == 3 and text in errors


def test_status_does_not_call_a_silenced_job_a_service():
    record = {
        "Id": "a",
        "Member": "",
        "Service": "backup",
        "Check": "",
        "Reason": "x",
        "Author": "",
        "Since": 0,
        "Until": 60,
    }
    assert "job or service backup" in _silences_paragraph([Silence(record)], 0, Room(), [Job(a_job())]).body[0]
