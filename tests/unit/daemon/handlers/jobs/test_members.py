"""What is reported about jobs as their members vanish, are replaced, or have very many of them."""

from __future__ import annotations

import pytest
import trio

from gossipd.core.commands import AddSilence
from gossipd.core.jobs import table as job_table
from gossipd.core.jobs.members import OBSERVE_S
from gossipd.core.jobs.states import CUT_OFF_GRACE_S
from gossipd.core.jobs.table import JobState, Setup
from gossipd.core.serf.shared_log import ROWS_AT_ONCE, ROWS_PER_S
from gossipd.daemon.handlers.jobs.keeper import AUTHOR_AWAY_S
from gossipd.model.health.jobs import GRACE_S
from gossipd.model.members.stops import StopKind
from tests.support.job_cluster import EPOCH, MAIL, job, job_cluster, scheduled
from tests.support.virtual import in_virtual_time
from tests.unit.daemon.handlers.support import Script

pytestmark = pytest.mark.slow

NO_MEMBER = "the job backup has no live member"


def trouble(cluster, number):
    (found,) = (one for one in cluster.live[number].backend.health.troubles() if one.cause == "job")
    return found


@in_virtual_time
async def test_a_job_without_members_is_a_trouble_until_one_returns(tmp_path):
    async with job_cluster(tmp_path, candidates=1, size=3) as cluster:
        await cluster.night(wait_s=5)
        await cluster.stop(1)
        await trio.sleep(GRACE_S - 5)
        assert cluster.states() == {"succeeded"}
        await trio.sleep(OBSERVE_S + 30)
        assert cluster.subjects() == [f"Trouble: n1: {NO_MEMBER}"] and "bring n1 back" in trouble(cluster, 2).advice
        for number in 2, 3:  # A restart forgets for how long the members have been gone.
            await cluster.stop(number, StopKind.DAEMON)
            cluster.boot(number)
            await trio.sleep(20)
        await trio.sleep(GRACE_S + 20)
        assert len(cluster.subjects()) == 1 and cluster.states() == {"no member"}
        cluster.boot(1)
        await trio.sleep(400)
        assert cluster.subjects()[1:] == ["All clear: the job backup has a live member again"]


@pytest.mark.parametrize("fate", ["left", "forgotten"])
@in_virtual_time
async def test_the_advice_names_no_retired_machine_and_removes_the_job(tmp_path, fate):
    async with job_cluster(tmp_path, candidates=1, size=3) as cluster:
        await cluster.night(1, wait_s=5)
        await cluster.stop(1, StopKind.NONE if fate == "left" else StopKind.POWEROFF)
        if fate == "forgotten":
            await cluster.forget(1)
        await trio.sleep(20)
        assert "n1" not in trouble(cluster, 2).advice
        await trio.sleep(GRACE_S)
        found = trouble(cluster, 2)
        assert (found.reason, found.members) == (NO_MEMBER, ()) and "n1" not in found.advice
        assert await cluster.dismiss(2) == ["backup"]
        await trio.sleep(60)
        assert cluster.states() == {""} and cluster.subjects()[-1] == "All clear: the job backup has been removed"


@in_virtual_time
async def test_a_job_that_was_dismissed_without_members_is_followed_again_when_one_returns(tmp_path):
    async with job_cluster(tmp_path, candidates=1, size=3) as cluster:
        await cluster.stop(1)
        await trio.sleep(GRACE_S + 20)
        assert await cluster.dismiss(2) == ["backup"]
        await trio.sleep(5)
        assert cluster.states() == {""}
        cluster.boot(1)
        await trio.sleep(30)
        assert cluster.states() == {"not run"}


@pytest.mark.parametrize(("cause", "patience_s"), [("reboot", 600), ("cut off", CUT_OFF_GRACE_S)])
@in_virtual_time
async def test_a_member_that_may_well_return_gets_more_time(tmp_path, cause, patience_s):
    async with job_cluster(tmp_path, candidates=1, size=3) as cluster:
        if cause == "reboot":
            await cluster.stop(1, StopKind.REBOOT)
        else:
            cluster.split(3)
        await trio.sleep(patience_s - 10)
        assert not cluster.troubles(3)
        await trio.sleep(50)
        assert cluster.troubles(3) == [NO_MEMBER if cause == "reboot" else "the job backup has no reachable member"]


@in_virtual_time
async def test_a_job_that_passes_its_limit_while_it_runs_is_reported_as_running(tmp_path):
    async with job_cluster(tmp_path, job(overdue_s=60), size=2) as cluster:
        await cluster.night(run_s=100, wait_s=50)
        found = trouble(cluster, 2)
        assert found.reason.endswith("a run is still in progress on n1") and "timers" not in found.advice
        assert (cluster.record(2)["State"], cluster.record(2)["RunningOn"]) == ("overdue", "n1")


@pytest.mark.parametrize(("schedule", "is_fault"), [("", True), ("0 0 1 1 * UTC", False)])
@in_virtual_time
async def test_a_long_run_with_the_default_timeout_is_ordinary_for_a_scheduled_job(tmp_path, schedule, is_fault):
    async with job_cluster(tmp_path, scheduled(schedule), size=1) as cluster:
        await cluster.night(run_s=3000, wait_s=700)
        assert bool(cluster.live[1].backend.health.troubles()) == is_fault


@pytest.mark.parametrize("fate", ["forgotten", "left", "failed", "reinstalled"])
@in_virtual_time
async def test_the_limit_of_a_replaced_member_ceases_to_apply(tmp_path, fate):
    async with job_cluster(tmp_path, job(overdue_s=5000), candidates=1, size=3) as cluster:
        await (cluster.stop(1, StopKind.NONE) if fate == "left" else cluster.kill(1))
        if fate == "reinstalled":
            cluster.erase(1)
            cluster.handlers[1] = (MAIL, job(overdue_s=9000))
            cluster.boot(1)
        else:
            cluster.reload(3, MAIL, job(overdue_s=9000))
        await trio.sleep(30)
        if fate == "forgotten":
            await cluster.forget(1)
        elif fate == "failed":
            await trio.sleep(AUTHOR_AWAY_S - 40)
            assert cluster.record(2)["Overdue"] == 5000
        await trio.sleep(50)
        assert cluster.record(2)["Overdue"] == 9000


@pytest.mark.parametrize(
    ("member", "name", "status", "is_held"),
    [("", "backup", 1, True), ("", "backup", 0, True), ("n1", "backup", 1, True), ("n2", "backup", 1, False)]
    + [("", "other", 1, False)],
)
@in_virtual_time
async def test_a_silence_can_name_a_job(tmp_path, member, name, status, is_held):
    async with job_cluster(tmp_path, job(overdue_s=0 if status else 60), size=2) as cluster:
        await cluster.live[2].engine.run_command(AddSilence(200.0, "repair", member, name))
        await cluster.night(status, wait_s=120)
        assert cluster.troubles(2) and bool(cluster.mails()) != is_held
        await trio.sleep(150)
        assert len(cluster.mails()) == 1


@pytest.mark.parametrize("step_s", [-86400, 3600])
@in_virtual_time
async def test_ages_stay_right_after_a_step_of_the_clocks(tmp_path, step_s):
    async with job_cluster(tmp_path, size=3) as cluster:
        await cluster.night(wait_s=20)
        await cluster.night(1, wait_s=30)
        cluster.step_clocks(step_s)
        await cluster.kill(3)
        cluster.boot(3)
        await trio.sleep(10)
        wall_time = EPOCH + step_s + trio.current_time()
        for record in map(cluster.record, cluster.live):
            ages = [wall_time - record[key] for key in ("Started", "Succeeded", "Failed")]
            assert ages == pytest.approx([40, 59, 39], abs=3)


@in_virtual_time
async def test_the_results_of_many_jobs_that_end_together_reach_all_members_at_once(tmp_path):
    names = [f"j{number}" for number in range(29)]
    async with job_cluster(tmp_path, *map(job, names), size=3) as cluster:
        for status, state in (1, "failed"), (0, "succeeded"), (1, "failed"):
            for name in names:
                cluster.scripts[name] = Script(2, status)
                await cluster.send(3, None, name)
            await trio.sleep(10)
            assert set().union(*map(cluster.states, names)) == {state}


@in_virtual_time
async def test_changes_beyond_the_rate_wait_and_are_sent_together(tmp_path):
    async with job_cluster(tmp_path, candidates=0, size=2) as cluster:
        engine = cluster.live[1].engine
        log = engine.node.host.shared_log
        for number in [*range(ROWS_AT_ONCE + 10)] * 2:
            news = JobState(Setup(log._jobs.get(f"j{number}", 0).setup.order + 1, "n1", 1))
            engine.run_in_core(lambda now, out, number=number, news=news: log.change_job(f"j{number}", news, now, out))
        assert len(log.unsent_rows) == ROWS_AT_ONCE + 10
        await trio.sleep(10)
        assert len(log.unsent_rows) == pytest.approx(ROWS_AT_ONCE + 10 - 10 * ROWS_PER_S, abs=ROWS_PER_S)
        await trio.sleep(15)
        assert not log.unsent_rows


@in_virtual_time
async def test_a_job_beyond_the_limit_is_a_trouble_although_each_member_follows_its_own(tmp_path, monkeypatch):
    monkeypatch.setattr(job_table, "JOBS_MAX", 1)
    async with job_cluster(tmp_path, size=1) as cluster:
        cluster.handlers[2] = (MAIL, job("report"))
        cluster.boot(2)
        await trio.sleep(45)
        faults = cluster.live[1].engine.faults
        assert "a job is not followed" in faults.troubles()[0].reason
        cluster.reload(2, MAIL)
        await trio.sleep(45)
        assert not faults.troubles() and cluster.states() == {"not run"}
