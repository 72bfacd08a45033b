"""The troubles and alerts of `unique` jobs, in clusters of daemons in virtual time."""

from __future__ import annotations

import json
from dataclasses import replace
from datetime import datetime

import pytest
import trio

from gossipd.config.handlers import TIMEOUT_S
from gossipd.core.commands import AddSilence
from gossipd.core.jobs import table as job_table
from gossipd.core.jobs.members import OBSERVE_S
from gossipd.core.jobs.record import UNKNOWN_TIMEOUT_S, JobRecord
from gossipd.core.jobs.states import LOST_S, judge
from gossipd.core.jobs.table import JobState, Result, Setup
from gossipd.core.serf.members.lost_machines import LOST_AFTER_S
from gossipd.daemon.handlers.jobs.keeper import REVIEW_PAUSE_S, SAVES_PER_LIMIT
from gossipd.daemon.health.faults import Fault
from gossipd.model.health.jobs import GRACE_S, NO_RESULT
from gossipd.model.health.troubles import TroubleCause
from gossipd.model.members.stops import StopKind
from tests.support.job_cluster import EPOCH, MAIL, job, job_cluster
from tests.support.virtual import in_virtual_time

pytestmark = pytest.mark.slow

FAILED = "Trouble: n1: the last run of the job backup failed with status 1"
LOST = "Trouble: n1: the last run of the job backup has no result"
OVERDUE = "the job backup has not succeeded for more than 1m40s"
SUCCEEDED = "All clear: the job backup has succeeded on n{}".format
DISMISSED = "All clear: the job backup was dismissed without a success"


@in_virtual_time
async def test_each_job_of_a_member_has_its_own_alert_and_all_clear(tmp_path):
    async with job_cluster(tmp_path, job(), job("report"), size=3) as cluster:
        await cluster.night(2, "report", wait_s=20)
        payload = await cluster.night(1, wait_s=20)
        assert len(cluster.troubles(1)) == len(cluster.troubles(3)) == 2
        await cluster.repeat(payload, wait_s=30)
        assert await cluster.dismiss(3, "") == ["report"] and not cluster.troubles(3)
        await trio.sleep(30)
        assert not cluster.troubles(1) and not cluster.live[1].engine.faults.troubles()
        assert [subject.partition("; still open")[0] for subject in cluster.subjects()] == [
            "Trouble: n1: the last run of the job report failed with status 2",
            FAILED,
            SUCCEEDED(1),
            DISMISSED.replace("backup", "report"),
        ]
        assert (cluster.states(), cluster.states("report")) == ({"succeeded"}, {"dismissed"})


@pytest.mark.parametrize("fate", ["forgotten", "failed", "reinstalled", "rebooted"])
@in_virtual_time
async def test_a_run_whose_member_dies_is_a_trouble_until_it_is_repeated(tmp_path, fate):
    async with job_cluster(tmp_path) as cluster:
        payload = await cluster.night(run_s=300, wait_s=5)
        await cluster.kill(1)
        await trio.sleep(20)
        assert cluster.states() == {"unknown"}
        if fate == "forgotten":
            await cluster.forget(1)
        elif fate == "failed":
            await trio.sleep(LOST_S)
        else:
            if fate == "reinstalled":
                cluster.erase(1)
            cluster.boot(1)
        await trio.sleep(40)
        assert cluster.states() == {"no result"}
        await cluster.repeat(payload, run_s=40, wait_s=30)
        assert cluster.states() == {"no result"} and len(cluster.subjects()) == 1
        await trio.sleep(50)
        alert, over = cluster.subjects()
        assert alert.startswith(LOST) and over.startswith(SUCCEEDED(min(cluster.live)))


@in_virtual_time
async def test_the_success_of_an_overlapping_run_does_not_hide_the_loss_of_the_next(tmp_path):
    async with job_cluster(tmp_path) as cluster:
        await cluster.stop(1, StopKind.REBOOT)
        await trio.sleep(15)
        await cluster.night(run_s=100, wait_s=10)
        cluster.boot(1)
        await trio.sleep(30)
        await cluster.night(run_s=500, wait_s=80)
        assert cluster.states() == {"running"} and cluster.record(3)["SucceededOn"] == "n2"
        await cluster.kill(1)
        await trio.sleep(LOST_S + 50)
        assert cluster.subjects() == [LOST]
        await cluster.forget(1)
        await trio.sleep(30)
        assert cluster.record(3)["Failed"] == pytest.approx(cluster.record(3)["Started"], abs=1)


@in_virtual_time
async def test_a_run_that_is_in_progress_at_a_dismissal_still_counts(tmp_path):
    async with job_cluster(tmp_path, size=2) as cluster:
        await cluster.night(1, wait_s=5)
        for status, state in (1, "failed"), (0, "succeeded"):
            await cluster.night(status, run_s=10, wait_s=5)
            assert await cluster.dismiss(2) == ["backup"]
            await trio.sleep(10)
            assert cluster.states() == {state} and not cluster.live[1].engine.faults.troubles()


@pytest.mark.parametrize(("member", "subjects"), [("n1", [f"Trouble: n1: {OVERDUE}"]), ("", [])])
@in_virtual_time
async def test_only_a_silence_of_everything_holds_an_overdue_job(tmp_path, member, subjects):
    async with job_cluster(tmp_path, job(overdue_s=100), size=3) as cluster:
        await cluster.night(wait_s=5)
        await cluster.live[2].engine.run_command(AddSilence(3600.0, "repair", member, everything=not member))
        await trio.sleep(130)
        assert cluster.subjects() == subjects


@in_virtual_time
async def test_a_member_that_is_cut_off_does_not_claim_that_there_was_no_success(tmp_path):
    async with job_cluster(tmp_path, job(overdue_s=100), size=3) as cluster:
        await cluster.night(wait_s=5)
        cluster.split(3)
        await trio.sleep(110)
        assert cluster.troubles(3) == ["the job backup has had no known success for more than 1m40s"]


@in_virtual_time
async def test_a_removed_job_begins_anew_on_a_new_member(tmp_path):
    async with job_cluster(tmp_path, job(overdue_s=200), candidates=1, size=3) as cluster:
        await cluster.night(1, wait_s=150)
        cluster.reload(1, MAIL)
        await trio.sleep(40)
        cluster.handlers[4] = (MAIL, job(overdue_s=200))
        cluster.boot(4)
        await trio.sleep(120)
        assert cluster.subjects() == [FAILED, "All clear: the job backup has been removed"]
        assert cluster.states() == {"dismissed"}


@in_virtual_time
async def test_a_stopped_daemon_has_until_the_timeout(tmp_path):
    async with job_cluster(tmp_path, size=3) as cluster:
        cluster.network.refuses = True  # The machine keeps running.
        await cluster.night(run_s=3000, wait_s=5)
        await cluster.stop(1, StopKind.DAEMON)
        await trio.sleep(job().timeout_s + LOST_S - 10)
        assert cluster.states() == {"unknown"}
        await trio.sleep(60)
        assert cluster.subjects() == [LOST]


@pytest.mark.parametrize(("size", "ending", "patience_s"), [(3, "reboot", 600 + LOST_S), (2, "silence", LOST_AFTER_S)])
@in_virtual_time
async def test_a_machine_that_stays_away_does_not_get_a_long_timeout(tmp_path, size, ending, patience_s):
    async with job_cluster(tmp_path, replace(job(), timeout_s=TIMEOUT_S), size=size) as cluster:
        await cluster.night(run_s=3000, wait_s=5)
        if ending == "reboot":
            await cluster.stop(1, StopKind.REBOOT)
        else:
            cluster.split(1)
        await trio.sleep(patience_s - 10)
        assert cluster.states() - {"running"} == {"unknown"}
        await trio.sleep(40)
        assert cluster.states() - {"running"} == {"no result"}


@pytest.mark.parametrize("cause", ["no event", "members gone", "reinstalled without it"])
@in_virtual_time
async def test_a_job_that_does_not_run_becomes_overdue(tmp_path, cause):
    async with job_cluster(tmp_path, job(overdue_s=100), candidates=1, size=3) as cluster:
        if cause != "no event":
            await cluster.stop(1, StopKind.NONE)
        if cause == "members gone":
            await cluster.forget(1)
        elif cause != "no event":
            cluster.erase(1)
            cluster.handlers[1] = (MAIL,)
            cluster.boot(1)
        await trio.sleep_until(95)
        assert cluster.states() == {"not run"}
        await trio.sleep(30)
        assert cluster.subjects() == [f"Trouble: n1: {OVERDUE}"]
        assert await cluster.dismiss(3) == ["backup"]
        await trio.sleep(40)
        assert cluster.subjects()[1:] == [DISMISSED]
        assert cluster.states() == {"dismissed" if cause == "no event" else ""}


@in_virtual_time
async def test_the_shortest_limit_applies_and_a_longer_one_is_no_success(tmp_path):
    async with job_cluster(tmp_path, job(overdue_s=100)) as cluster:
        await cluster.night(wait_s=1)
        cluster.reload(2, MAIL, job())
        await trio.sleep(130)
        assert cluster.troubles(4) == [OVERDUE]
        cluster.reload(1, MAIL, job(overdue_s=1000))
        await trio.sleep(40)
        assert cluster.subjects()[1:] == [
            "All clear: the job backup is no longer overdue, because its settings have changed"
        ]
        assert cluster.record(4)["Overdue"] == 1000


async def short_split(cluster):
    await cluster.night(run_s=50, wait_s=5)
    cluster.split(1, 3)
    await trio.sleep(40)
    cluster.split()


async def reboot_after_the_run(cluster):
    await cluster.night(wait_s=2)
    await cluster.stop(1, StopKind.REBOOT)
    await trio.sleep(70)
    cluster.boot(1)


async def removed_handlers(cluster):
    for number in (1, 2):
        cluster.reload(number, MAIL)
    await trio.sleep(300)
    assert cluster.states() == {""}
    cluster.reload(2, MAIL, job(overdue_s=200))
    await trio.sleep(120)


async def handlers_removed_while_stopped(cluster):
    for number in (1, 2):
        await cluster.stop(number, StopKind.DAEMON)
        cluster.handlers[number] = (MAIL,)
        cluster.boot(number)
        await trio.sleep(10)
        assert cluster.states() == {"not run" if number == 1 else ""}
    await trio.sleep(300)


async def reinstalled_candidate(cluster):
    await cluster.night(wait_s=5)
    await cluster.kill(1)
    cluster.erase(1)
    cluster.boot(1)
    await trio.sleep(10)
    assert cluster.record(1)["SucceededOn"] == "n1"


async def weekend(cluster):
    await cluster.night(wait_s=150)
    for number in (1, 2, 3, 4):
        await cluster.stop(number)
    await trio.sleep(500)
    cluster.boot(1, 2, 3, 4)
    await trio.sleep(120)


@pytest.mark.parametrize(
    "work",
    [
        short_split,
        reboot_after_the_run,
        removed_handlers,
        handlers_removed_while_stopped,
        reinstalled_candidate,
        weekend,
    ],
)
@in_virtual_time
async def test_ordinary_work_sends_no_alert_about_the_job(tmp_path, work):
    async with job_cluster(tmp_path, job(overdue_s=200)) as cluster:
        await work(cluster)
        await trio.sleep(50)
        assert not cluster.mails() and cluster.states() <= {"succeeded", "not run", ""}


@in_virtual_time
async def test_the_all_clear_after_a_long_split_says_that_the_run_continues(tmp_path):
    async with job_cluster(tmp_path) as cluster:
        await cluster.night(run_s=400, wait_s=5)
        cluster.split(1)
        await trio.sleep(120)
        cluster.split()
        await trio.sleep(120)
        alert, over = cluster.subjects()
        assert alert == LOST and "the job backup is running on n1" in over


@in_virtual_time
async def test_an_overdue_job_stays_so_over_a_weekend(tmp_path):
    async with job_cluster(tmp_path, job(overdue_s=100), size=2) as cluster:
        await trio.sleep(120)
        await cluster.kill(1, 2)
        await trio.sleep(500)
        cluster.boot(1, 2)
        await trio.sleep(60)
        assert cluster.states() == {"overdue"} and len(cluster.mails()) == 1


@in_virtual_time
async def test_a_member_that_has_left_for_good_keeps_no_jobs_of_others(tmp_path):
    async with job_cluster(tmp_path, candidates=1, size=2) as cluster:
        await cluster.stop(2, StopKind.NONE)
        cluster.split(2)
        cluster.boot(2)
        await trio.sleep(2)
        assert cluster.record(1) and not cluster.record(2)


@in_virtual_time
async def test_a_cluster_without_jobs_stores_and_sends_nothing_about_them(tmp_path):
    async with job_cluster(tmp_path, candidates=0, size=2) as cluster:
        assert b"Jobs" not in cluster.live[1].engine.node.serf.local_state(False, trio.current_time())
        await cluster.stop(1)
        assert not list(tmp_path.glob("*/*job*"))


@in_virtual_time
async def test_a_job_beyond_the_limit_is_reported_and_so_are_its_failures(tmp_path, monkeypatch):
    monkeypatch.setattr(job_table, "JOBS_MAX", 1)
    async with job_cluster(tmp_path, job("report"), job(), size=1) as cluster:
        await cluster.night(1, wait_s=15)
        assert any("a job is not followed" in one.reason for one in cluster.live[1].engine.faults.troubles())
        assert cluster.troubles(1) == [FAILED.removeprefix("Trouble: n1: ")]


@in_virtual_time
async def test_the_table_is_stored_at_a_limited_rate_and_while_a_job_waits(tmp_path):
    async with job_cluster(tmp_path, job(overdue_s=10 * SAVES_PER_LIMIT), size=1) as cluster:
        path, contents = tmp_path / "n1/snapshot.jobs", set()
        await trio.sleep(30)
        assert json.loads(path.read_text().splitlines()[1])[-1][-1] >= trio.current_time() - 10 - 2 * REVIEW_PAUSE_S
        for order in range(1, 101):
            cluster.live[1].engine.node.jobs.merge("other", JobState(Setup(order)), trio.current_time())
            await trio.sleep(REVIEW_PAUSE_S / 20)
            contents.add(path.read_text())
        assert 5 <= len(contents) <= 7


@in_virtual_time
async def test_a_removal_waits_for_a_departed_member_with_the_job(tmp_path):
    async with job_cluster(tmp_path, size=3) as cluster:
        await cluster.stop(2)
        await trio.sleep(5)
        cluster.reload(1, MAIL)
        await trio.sleep(30)
        assert cluster.states() == {"not run"}
        await cluster.forget(2)
        await trio.sleep(OBSERVE_S + 2)
        assert cluster.states() == {""}


# Earlier versions


@in_virtual_time
async def test_the_fault_that_a_member_shares_for_a_followed_job_is_ignored(tmp_path):
    async with job_cluster(tmp_path, size=2) as cluster:
        await cluster.night(wait_s=2)
        reason = "the last run of the job backup timed out"
        cluster.live[1].engine.faults.report(cluster, Fault(TroubleCause.JOB, "backup", reason, ()))
        await trio.sleep(120)
        assert cluster.troubles(1) == [reason] and not cluster.troubles(2)


def older_record(started, last, running=0):
    """Return a record as version 0.3 encodes it. The times are in virtual seconds."""
    started = {f"{at:016x}": (EPOCH + at) * 1000 for at in started}
    fields = {
        "started": started,
        "last": [(EPOCH + last[0]) * 1000, *last[1:]],
        "running": running and (EPOCH + running) * 1000,
    }
    return json.dumps(fields).encode()


@pytest.mark.parametrize(
    ("failure", "running", "state"),
    [("", 0, "succeeded"), ("timed out", 0, "failed"), ("\ud800", 0, "failed"), ("", 20, "no result")],
    ids=ascii,
)
@in_virtual_time
async def test_a_record_that_the_older_version_has_stored_fills_the_table(tmp_path, failure, running, state):
    (tmp_path / "n1").mkdir()
    (tmp_path / "n1/snapshot.job.backup-1").write_bytes(older_record([-9, running or -9], (-5, "n1", failure), running))
    async with job_cluster(tmp_path, candidates=1, size=2) as cluster:
        assert cluster.states() == {state}
        assert cluster.record(2)["Failure"] == (NO_RESULT if running else failure.replace("\ud800", "\ufffd"))


@pytest.mark.parametrize(("failure", "state"), [("", "succeeded"), ("timed out", "failed")])
@in_virtual_time
async def test_a_start_is_not_shown_as_the_last_if_the_job_has_run_during_a_rollback(tmp_path, failure, state):
    async with job_cluster(tmp_path, candidates=1, size=2) as cluster:
        await cluster.night()
        assert cluster.record(2)["StartedOn"] == "n1"
        await cluster.kill(1, 2)
        now = int(trio.current_time())
        (tmp_path / "n1/snapshot.job.backup-1").write_bytes(older_record([now + 1], (now + 2, "n1", failure)))
        await trio.sleep(10)
        cluster.boot(1, 2)
        await trio.sleep(25)
        assert cluster.states() == {state}
        assert [cluster.record(number)["StartedOn"] for number in (1, 2)] == ["", ""]
        await cluster.night()
        assert cluster.record(2)["StartedOn"] == "n1"


def news_in(*fields, state=None):
    record = JobRecord()
    record.merge(older_record(*fields))
    return record.news_for(state or JobState(), "n1")


def test_an_older_record_gives_only_its_own_failure_and_only_once():
    failure = news_in([1], (2, "n1", "timed out")).failure
    assert failure == Result((EPOCH + 2) * 1000, EPOCH + 2, "n1", "timed out")
    assert news_in([1], (2, "n2", "timed out")) == JobState()
    assert news_in([1], (2, "n1", "timed out"), state=JobState(failure=failure._replace(at=5))) == JobState()


def test_a_reset_during_a_run_on_an_older_member_is_no_success():
    news = news_in([3], (4, "n1", ""), 3)
    assert news.dismissal.order and not news.success.order and news.start.timeout_s == UNKNOWN_TIMEOUT_S


EARLIER = "the job backup has not succeeded for an earlier event"


def job_advice(cluster, number):
    (trouble,) = (one for one in cluster.live[number].backend.health.troubles() if one.cause == "job")
    return trouble.with_payloads().advice.partition(";")[0], trouble.advice


@in_virtual_time
async def test_the_success_for_another_payload_does_not_end_the_failure_of_a_job(tmp_path):
    async with job_cluster(tmp_path) as cluster:
        for status in 1, 0, 2, 0:
            await cluster.night(status, wait_s=3)
        await trio.sleep(600)
        await cluster.night()
        assert [mail["state"] for mail in cluster.mails()] == ["begun"]
        assert cluster.states() == {"failed"} and cluster.troubles(4) == [EARLIER]
        private, public = job_advice(cluster, 4)
        assert private == "without a success: backup 1, backup 3"
        assert "send that event again" in public and "backup 1" not in public + json.dumps(cluster.mails())
        assert "journalctl -e GOSSIPD_JOB=backup" in public and "jobs output" not in public
        await cluster.repeat(b"3")
        assert job_advice(cluster, 1)[0] == "without a success: backup 1"
        await cluster.repeat(b"1")
        assert cluster.states() == {"succeeded"} and cluster.subjects()[1:] == [SUCCEEDED(1)]


@in_virtual_time
async def test_a_dismissed_payload_does_not_return_with_the_failure_of_another(tmp_path):
    async with job_cluster(tmp_path) as cluster:
        for status in 1, 0:
            await cluster.night(status, wait_s=3)
        await cluster.night(1, run_s=10, wait_s=3)
        assert await cluster.dismiss(3) == ["backup"]
        await trio.sleep(20)
        assert job_advice(cluster, 4)[0] == "without a success: backup 3"
        await cluster.repeat(b"3")
        assert cluster.states() == {"succeeded"}


def start_in(mail):
    return datetime.fromisoformat(mail["groups"][0]["since"]).timestamp()


@in_virtual_time
async def test_a_job_that_keeps_failing_dates_from_its_first_failure_on_every_member(tmp_path):
    async with job_cluster(tmp_path) as cluster:

        def starts():
            engines = [cluster.live[number].engine for number in (2, 3)]
            return [one.wall(judge(one.node, "backup", one.wall_time(), one.clock()).since) for one in engines]

        await cluster.night(1)
        first = starts()[0]
        await cluster.stop(1)
        await cluster.kill(3)
        cluster.boot(3)
        await trio.sleep(20)
        for _ in range(3):
            await cluster.night(1)
        assert [*starts(), *map(start_in, cluster.mails())] == pytest.approx([first] * 3, abs=3)
        await cluster.dismiss(3)
        await cluster.night(1, wait_s=10)
        assert starts()[0] > first + 120


@in_virtual_time
async def test_a_job_without_members_dates_from_the_departure_of_the_last(tmp_path):
    async with job_cluster(tmp_path, candidates=1) as cluster:
        await cluster.stop(1)
        left_at = cluster.live[2].engine.wall_time()
        await trio.sleep(GRACE_S + 60)
        (mail,) = cluster.mails()
        assert mail["groups"][0]["ids"] == ["/job/backup"] and start_in(mail) == pytest.approx(left_at, abs=10)
