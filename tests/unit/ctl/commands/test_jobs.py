"""`gossipctl jobs`."""

from __future__ import annotations

import json

from tests.unit.daemon.rpc.fakes import NEW_JOB, a_job


def test_each_job_has_a_row(ctl, daemon, monkeypatch):
    monkeypatch.setattr("gossipd.ctl.commands.jobs.time", lambda: 1_700_003_700)
    daemon.backend.jobs = [a_job(StartedOn="b\x1b"), NEW_JOB]
    assert ctl("jobs") == (
        0,
        "JOB     STATE    LAST SUCCESS       LAST START       OVERDUE AFTER  MEMBERS\n"
        "backup  failed   1h1m ago on alpha  1h ago on b\\x1b  1d6h           2\n"
        "report  not run  -                  -                -              2\n",
        "",
    )


def test_json_has_the_time_and_the_member_of_each_run(ctl, daemon):
    daemon.backend.jobs = [a_job(), NEW_JOB]
    backup, report = json.loads(ctl("jobs", "--json")[1])["jobs"]
    assert backup["last_success"] == {"time": "2023-11-14T22:13:20.000Z", "member": "alpha"}
    assert (backup["last_failure"]["member"], backup["failure"], backup["overdue_s"]) == ("beta", "timed out", 108_000)
    assert {key for key in report if report[key] is not None} == {"name", "state", "members"}


def test_without_jobs_nothing_matches(ctl):
    status, out, err = ctl("jobs")
    assert (status, out) == (3, "") and "no handler with unique = true" in err


def test_an_isolated_node_does_not_vouch_for_its_list(ctl, daemon, monkeypatch):
    monkeypatch.setattr("gossipd.ctl.commands.jobs.doubt_about_list", lambda *_: "this node is isolated")
    assert ctl("jobs")[0] == 1
    daemon.backend.jobs = [a_job()]
    status, _, err = ctl("jobs")
    assert status == 0 and "this node is isolated; the list may be" in err
