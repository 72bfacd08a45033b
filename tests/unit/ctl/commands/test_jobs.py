"""`gossipctl jobs`."""

from __future__ import annotations

import json

import pytest

from gossipd.daemon.rpc.commands import COMMANDS
from tests.support.screens import assert_screen
from tests.unit.daemon.rpc.fakes import NEW_JOB, WEEKDAYS, a_job

NOW = 1_700_003_700


@pytest.fixture(autouse=True)
def clock(monkeypatch):
    monkeypatch.setattr("gossipd.ctl.commands.jobs.time", lambda: NOW)


def test_each_job_has_a_row(ctl, daemon):
    daemon.backend.jobs = [a_job(StartedOn="b\x1b"), NEW_JOB]
    assert ctl("jobs") == (
        0,
        "JOB     STATE    LAST SUCCESS       LAST START       OVERDUE AFTER  MEMBERS\n"
        "backup  failed   1h1m ago on alpha  1h ago on b\\x1b  1d6h           2\n"
        "report  not run  -                  -                -              2\n",
        "",
    )


def test_screen_of_jobs_in_a_pipe_and_on_a_terminal(transcript, daemon):
    text = transcript("jobs", columns=80)
    daemon.backend.jobs = [a_job(State="running", Overdue=0), NEW_JOB]
    text += transcript("jobs", columns=80)
    daemon.backend.jobs = [
        a_job(State="overdue", RunningOn="beta", Succeeded=NOW - 110_000, **WEEKDAYS),
        a_job("prune", State="missed", Overdue=0, Schedule="*/15 * * * *", Timezone="UTC", NextRun=NOW - 300),
        NEW_JOB | {"State": "no member", "Members": 0},
    ]
    assert_screen("jobs/list", text + transcript("jobs", columns=80) + transcript("jobs"))


@pytest.mark.parametrize(
    ("ahead_s", "text"), [(90, "in 1m30s"), (1, "in 1s"), (0.5, "due"), (-119, "due"), (-120, "due 2m ago")]
)
def test_a_next_run_that_has_only_just_passed_is_due(ctl, daemon, ahead_s, text):
    daemon.backend.jobs = [a_job(**WEEKDAYS | {"NextRun": NOW + ahead_s})]
    assert f"  {text}  " in ctl("jobs")[1]


def test_json_has_the_schedule_and_the_run_in_progress(ctl, daemon):
    daemon.backend.jobs = [a_job(RunningOn="gamma", **WEEKDAYS)]
    (job,) = json.loads(ctl("jobs", "--json")[1])["jobs"]
    assert (job["state"], job["running_on"], job["next_run"]) == ("failed", "gamma", "2023-11-15T03:30:00.000Z")
    assert (job["schedule"], job["timezone"]) == ("30 4 * * 1-5", "Europe/Berlin")


def test_json_has_the_time_and_the_member_of_each_run(ctl, daemon):
    daemon.backend.jobs = [a_job(), NEW_JOB]
    backup, report = json.loads(ctl("jobs", "--json")[1])["jobs"]
    assert backup["last_success"] == {"time": "2023-11-14T22:13:20.000Z", "member": "alpha"}
    assert (backup["last_failure"]["member"], backup["failure"], backup["overdue_s"]) == ("beta", "timed out", 108_000)
    assert {key for key in report if report[key] is not None} == {"name", "state", "members"}


def test_without_jobs_nothing_matches(ctl):
    status, out, err = ctl("jobs")
    assert (status, out) == (3, "") and "[[job]]" in err


def test_an_isolated_node_does_not_vouch_for_its_list(ctl, daemon, monkeypatch):
    monkeypatch.setattr("gossipd.ctl.commands.jobs.doubt_about_list", lambda *_: "this node is isolated")
    assert ctl("jobs")[0] == 1
    daemon.backend.jobs = [a_job()]
    status, _, err = ctl("jobs")
    assert status == 0 and "this node is isolated; the list may be" in err


def test_screen_of_running_a_job(transcript, daemon, monkeypatch):
    daemon.backend.jobs = [a_job(), NEW_JOB]
    text = transcript("jobs run backup", "jobs run bakup", "jobs run x", "jobs run", "jobs backup", columns=80)
    daemon.backend.job_requests.outcome = "beta", False
    text += transcript("jobs run backup", columns=80)
    daemon.backend.job_requests.error = "the job backup is already running on beta"
    text += transcript("jobs run backup", columns=80)
    monkeypatch.delitem(COMMANDS, "run-job")
    assert_screen("jobs/run", text + transcript("jobs run backup", columns=80))


@pytest.mark.parametrize(("started", "status"), [(True, 0), (False, 5)])
def test_only_a_known_start_is_a_success(ctl, daemon, started, status):
    daemon.backend.jobs = [a_job(), NEW_JOB]
    daemon.backend.job_requests.outcome = "b\x1b", started
    code, out, _ = ctl("jobs", "run", "report", "--json")
    assert (code, daemon.backend.job_requests.asked) == (status, ["report"])
    assert json.loads(out) == {"name": "report", "member": "b\x1b", "started": started}
    assert "b\\x1b" in ctl("jobs", "run", "report")[1]


@pytest.mark.parametrize(
    ("words", "status"),
    [(["run", "backu"], 3), (["run", ""], 2), (["run", "backup", "report"], 2), (["list", "backup"], 2), (["list"], 0)],
)
def test_nothing_runs_without_the_name_of_one_job(ctl, daemon, words, status):
    daemon.backend.jobs = [a_job(), NEW_JOB]
    assert (ctl("jobs", *words)[0], daemon.backend.job_requests.asked) == (status, [])


def test_an_isolated_node_does_not_deny_that_a_job_exists(ctl, monkeypatch):
    monkeypatch.setattr("gossipd.ctl.commands.job_actions.doubt_about_list", lambda *_: "this node is isolated")
    status, _, err = ctl("jobs", "run", "backup")
    assert status == 1 and "this node is isolated" in err


def test_screen_of_the_output_of_a_job(transcript, daemon):
    daemon.backend.jobs = [a_job()]
    text = transcript("jobs output backup", "jobs output", "jobs output backup --for 1h", columns=80)
    daemon.backend.output = {"Output": b"a\tb\r\n\x1b[2J\xff", "LeftOut": 9, "Running": True}
    text += transcript("jobs output backup", columns=80)
    daemon.backend.output = {"Output": b""}
    assert_screen("jobs/output", text + transcript("jobs output backup", columns=80))


def test_a_pause_replaces_the_earlier_one_of_its_job(ctl, daemon):
    backend, changes = daemon.backend, []
    pauses = [backend.alerts.SILENCE | {"Id": name, "Check": f"pause:{name}"} for name in ("backup", "report")]

    async def change_silence(command):
        changes.append(command)
        members = {"Confirmed": ["alpha"], "Unconfirmed": [], "Unsupported": ["beta", "gamma"], "Failed": []}
        return {"Silence": pauses[0], "Saved": True, **members}

    backend.jobs = [a_job(**WEEKDAYS), NEW_JOB]
    backend.alerts.silences, backend.alerts.change_silence = lambda: pauses, change_silence
    assert ctl("jobs", "pause", "backup", "--for", "3h")[0] == 0
    added, ended = changes
    assert (added.check, added.length_s, ended.silence_id) == ("pause:backup", 10800, "backup")
    assert "job backup (paused)" in ctl("silence", "list")[1]


@pytest.mark.parametrize(
    ("words", "status", "text"),
    [
        ("pause backup", 2, "--for"),
        ("pause backup --for 3", 2, "unit"),
        ("pause report --for 3h", 1, "no schedule"),
        ("resume backup", 0, "is not paused"),
        ("list", 0, "paused for 1h"),
    ],
)
def test_pauses_that_cannot_be_made_or_ended_are_explained(ctl, daemon, words, status, text):
    daemon.backend.jobs = [a_job(**WEEKDAYS, PausedUntil=NOW + 3600), NEW_JOB]
    code, out, err = ctl("jobs", *words.split())
    assert code == status and text in out + err
