"""Late runs, pauses, differing scripts and many jobs, in clusters of daemons in virtual time."""

from __future__ import annotations

from dataclasses import replace
from math import inf

import pytest
import trio

from gossipd.config.handlers import TIMEOUT_S
from gossipd.core.commands import AddSilence, EndSilence
from gossipd.core.serf.tags import job_list_id
from gossipd.daemon.handlers.jobs.scheduler import DIFFERENCE_S, JOINING_S, LEAD_S, TICK_S
from gossipd.daemon.rpc.jobs import POLL_S, SPAWN_S, job_output
from gossipd.errors import CommandError
from gossipd.model.commands.live_output import Piece
from gossipd.model.health.jobs import GRACE_S
from gossipd.model.members.stops import StopKind
from tests.support.job_cluster import EPOCH, MAIL, job, job_cluster, scheduled
from tests.support.virtual import in_virtual_time
from tests.unit.daemon.handlers.jobs.test_scheduler import (
    CATCHING_UP,
    DAILY,
    DAY_S,
    EVERY_OTHER_MINUTE,
    due_times,
    faults,
    runners,
    skip_to,
    starts,
    state_on,
)
from tests.unit.daemon.handlers.support import Script

pytestmark = pytest.mark.slow

SKIPPED = "the job backup has skipped a run that could not start at its due time"
FILLERS = [job(f"a-rather-long-name-{number}") for number in range(20)]


async def switch_off_for(cluster, seconds):
    numbers = [*cluster.live]
    await cluster.kill(*numbers)
    cluster.step_clocks(seconds)
    cluster.boot(*numbers)


async def pause(cluster, length_s):
    command = AddSilence(length_s, "new disk", check="pause:backup")
    return await cluster.live[max(cluster.live)].engine.result_of(command)


# Late runs


@in_virtual_time
async def test_a_late_run_is_skipped_and_reported_until_it_is_run_by_hand(tmp_path):
    async with job_cluster(tmp_path, DAILY, size=3) as cluster:
        await switch_off_for(cluster, 3600)
        await trio.sleep(60)
        await switch_off_for(cluster, 0)
        await trio.sleep(60)
        assert (starts(cluster), cluster.states(), cluster.subjects()) == ([], {"missed"}, [f"Trouble: n1: {SKIPPED}"])
        assert cluster.record(3)["NextRun"] == EPOCH + DAY_S + 60
        await cluster.run_job(3)
        await trio.sleep(60)
        assert (due_times(cluster), cluster.states(), len(cluster.subjects())) == ([60], {"succeeded"}, 2)


@in_virtual_time
async def test_a_dismissed_skip_does_not_hide_the_next_one(tmp_path):
    async with job_cluster(tmp_path, DAILY, size=1) as cluster:
        for _ in range(2):
            await switch_off_for(cluster, DAY_S + 3600)
            await trio.sleep(20)
            assert cluster.troubles(1) == [SKIPPED] and await cluster.dismiss(1) == ["backup"]
            assert cluster.states() == {"dismissed"}


@in_virtual_time
async def test_the_skip_of_a_member_that_has_started_alone_ends_when_it_learns_of_the_run(tmp_path):
    async with job_cluster(tmp_path, DAILY, size=3) as cluster:
        await cluster.kill(1)
        await trio.sleep_until(200)
        cluster.split(1)
        cluster.boot(1)
        await trio.sleep(JOINING_S + 2 * TICK_S)
        assert cluster.troubles(1) == [SKIPPED]
        cluster.split()
        await trio.sleep(60)
        assert (runners(cluster), cluster.states()) == (["n2"], {"succeeded"})


@pytest.mark.parametrize(("handler", "expected"), [(DAILY, []), (CATCHING_UP, [DAY_S + 60])])
@in_virtual_time
async def test_a_run_that_was_waiting_at_a_stop_is_judged_anew(tmp_path, handler, expected):
    async with job_cluster(tmp_path, handler, size=1) as cluster:
        cluster.live[1].dispatcher.jobs.of(handler).claim = lambda event: trio.sleep_forever()
        await trio.sleep_until(70)
        for off_s in DAY_S + 3600, 0:
            await switch_off_for(cluster, off_s)
            await trio.sleep(30)
        assert due_times(cluster) == expected


@in_virtual_time
async def test_late_runs_start_in_the_order_of_their_last_due_times(tmp_path):
    hours = {"a-stop": 9, "b-clean": 7, "c-start": 10, "d-report": 11}
    handlers = [scheduled(f"0 {hour} * * * UTC", name, catch_up=True) for name, hour in hours.items()]
    async with job_cluster(tmp_path, *handlers, size=2) as cluster:
        cluster.scripts["d-report"] = Script(3600)
        await switch_off_for(cluster, DAY_S + 9000)
        await trio.sleep(60)
        runs = sorted((run for name in hours for run in cluster.runs(name)), key=lambda run: run.start)
        assert [run.script for run in runs] == ["d-report", "b-clean", "a-stop", "c-start"]
        assert LEAD_S <= runs[1].start - runs[0].start <= LEAD_S + 2 and runs[2].end <= runs[3].start


@in_virtual_time
async def test_jobs_with_one_script_run_side_by_side(tmp_path):
    async with job_cluster(tmp_path, DAILY, replace(scheduled("1 8 * * * UTC", "twin"), script="backup")) as cluster:
        cluster.scripts["backup"] = Script(30)
        await trio.sleep_until(70)
        assert starts(cluster) == [60, 60]


@in_virtual_time
async def test_long_jobs_hold_up_neither_each_other_nor_alerts(tmp_path, monkeypatch):
    monkeypatch.setattr("gossipd.daemon.handlers.dispatch.executor.CHILDREN_MAX", 1)
    async with job_cluster(tmp_path, DAILY, scheduled("1 8 * * * UTC", "report"), candidates=1, size=1) as cluster:
        cluster.scripts |= {"backup": Script(3600), "report": Script(status=1)}
        await trio.sleep_until(100)
        assert starts(cluster) == [60] and len(cluster.subjects()) == 1


# Absences


@in_virtual_time
async def test_a_job_without_a_time_limit_has_no_result_some_time_after_its_daemon_has_stopped(tmp_path):
    async with job_cluster(tmp_path, replace(DAILY, timeout_s=inf), size=3) as cluster:
        cluster.scripts["backup"] = Script(DAY_S)
        await trio.sleep_until(70)
        assert state_on(cluster, 3).start.timeout_s == TIMEOUT_S


@in_virtual_time
async def test_the_last_member_runs_the_job_once_the_others_are_forgotten(tmp_path):
    async with job_cluster(tmp_path, CATCHING_UP, size=3) as cluster:
        await cluster.kill(2, 3)
        await trio.sleep_until(60 + 2 * GRACE_S)
        assert not starts(cluster)
        for number in 2, 3:
            await cluster.forget(number)
        await trio.sleep(5)
        assert due_times(cluster) == [60]


@in_virtual_time
async def test_a_member_that_is_cut_off_leaves_the_run_to_the_cluster(tmp_path):
    async with job_cluster(tmp_path, DAILY, size=3) as cluster:
        cluster.split(1)
        await trio.sleep_until(60 + 2 * GRACE_S)
        assert "waits here" in cluster.troubles(1)[0] and not any("due time" in one for one in cluster.subjects())
        cluster.split()
        await trio.sleep(90)
        assert (runners(cluster), cluster.states()) == (["n2"], {"succeeded"})


@pytest.mark.parametrize(("size", "candidates"), [(2, 2), (3, 1)])
@in_virtual_time
async def test_the_survivor_of_two_and_the_only_member_with_the_job_do_not_wait(tmp_path, size, candidates):
    async with job_cluster(tmp_path, DAILY, size=size, candidates=candidates) as cluster:
        await cluster.kill(*range(2, size + 1))
        await trio.sleep_until(70)
        assert starts(cluster) == [60]


@pytest.mark.parametrize("order", [(1, 2, 3), (3, 2, 1)])
@in_virtual_time
async def test_a_reboot_of_the_whole_site_allows_the_members_with_the_job_time_to_boot(tmp_path, order):
    async with job_cluster(tmp_path, scheduled("0 20 * * * UTC"), candidates=1, size=3) as cluster:
        for number in order:
            await cluster.stop(number, StopKind.REBOOT)
        cluster.boot(2, 3)
        await trio.sleep(550)
        assert (cluster.states(), cluster.subjects()) == ({"not run"}, [])
        await trio.sleep(100)
        assert cluster.states() == {"no member"}


@in_virtual_time
async def test_a_member_forgets_its_runs_when_it_enters_another_cluster(tmp_path):
    async with job_cluster(tmp_path, job(), size=1) as cluster:
        payload = await cluster.night(wait_s=5)
        cluster.live[1].engine.run_in_core(cluster.live[1].engine.node.serf.adoption.forget_cluster)
        await trio.sleep(5)
        await switch_off_for(cluster, 0)
        await trio.sleep(5)
        assert cluster.states() == {"not run"}
        await cluster.send(1, payload)
        await trio.sleep(5)
        assert len(starts(cluster)) == 2


# Pauses


@pytest.mark.parametrize("catch_up", [False, True])
@in_virtual_time
async def test_a_pause_drops_due_times_without_a_trouble_and_ends_by_itself(tmp_path, catch_up):
    async with job_cluster(tmp_path, replace(EVERY_OTHER_MINUTE, catch_up=catch_up), size=3) as cluster:
        assert (await pause(cluster, 400)).confirmed == ["n1", "n2", "n3"]
        assert (cluster.record(1)["NextRun"], round(cluster.record(1)["PausedUntil"] - EPOCH)) == (0, 425)
        await trio.sleep_until(490)
        assert (starts(cluster), cluster.subjects(), cluster.record(1)["PausedUntil"]) == ([480], [], 0)


@in_virtual_time
async def test_a_paused_job_can_be_run_by_hand_and_resumed(tmp_path):
    async with job_cluster(tmp_path, EVERY_OTHER_MINUTE, size=3) as cluster:
        silence = (await pause(cluster, 3600)).silence
        await trio.sleep_until(150)
        await cluster.run_job(3)
        await cluster.live[1].engine.result_of(EndSilence(silence.id))
        await trio.sleep_until(250)
        assert starts(cluster) == [150, 240]


@in_virtual_time
async def test_a_run_that_was_owed_before_a_pause_follows_it(tmp_path):
    async with job_cluster(tmp_path, scheduled("1,5 8 * * * UTC", catch_up=True), size=4) as cluster:
        await cluster.kill(1, 2)
        await trio.sleep_until(200)
        await pause(cluster, 200)
        cluster.boot(1, 2)
        await trio.sleep_until(450)
        assert due_times(cluster) == [60] and starts(cluster)[0] >= 400


@pytest.mark.parametrize("is_resumed", [False, True])
@in_virtual_time
async def test_a_due_time_in_a_pause_is_not_owed_by_members_that_return_after_it(tmp_path, is_resumed):
    async with job_cluster(tmp_path, CATCHING_UP, size=4) as cluster:
        silence = (await pause(cluster, 3600 if is_resumed else 300)).silence
        await cluster.kill(1, 2)
        await trio.sleep_until(320)
        assert cluster.states() == {"not run"}
        if is_resumed:
            await cluster.live[3].engine.result_of(EndSilence(silence.id))
        cluster.boot(1, 2)
        await trio.sleep(2 * GRACE_S)
        assert (starts(cluster), cluster.subjects(), cluster.record(3)["NextRun"]) == ([], [], EPOCH + DAY_S + 60)


# Differences between members


@pytest.mark.parametrize(
    ("change", "is_fault"), [({"script": "tar"}, True), ({"user": "ann"}, True), ({"script": " backup\n"}, False)]
)
@in_virtual_time
async def test_a_member_with_another_task_under_the_same_name_is_a_fault(tmp_path, change, is_fault):
    async with job_cluster(tmp_path, DAILY, candidates=1, size=2) as cluster:
        cluster.reload(2, MAIL, replace(DAILY, **change))
        await trio.sleep(3 * TICK_S)
        reason = "the job backup has another run or user on n1, and only one member runs it"
        assert (faults(cluster, 1), faults(cluster, 2)) == ([], [reason] if is_fault else [])
        cluster.reload(1, MAIL)
        await trio.sleep(3 * TICK_S)
        assert not faults(cluster, 2)


@in_virtual_time
async def test_an_edit_of_the_script_has_time_to_reach_all_members(tmp_path):
    edited = replace(DAILY, script="tar")
    async with job_cluster(tmp_path, DAILY, size=2) as cluster:
        await cluster.stop(2, StopKind.DAEMON)
        cluster.handlers[2] = (MAIL, edited)
        cluster.boot(2)
        await trio.sleep_until(90)
        skip_to(DIFFERENCE_S - TICK_S)
        await trio.sleep(2 * TICK_S)
        assert faults(cluster, 1) == faults(cluster, 2) == []
        await trio.sleep(5 * TICK_S)
        assert len(faults(cluster, 1)) == 1 and not faults(cluster, 2)
        cluster.reload(1, MAIL, edited)
        await trio.sleep(1)
        assert not faults(cluster, 1)


@in_virtual_time
async def test_members_with_lists_are_known_to_all_and_follow_those_with_tags(tmp_path):
    async with job_cluster(tmp_path, EVERY_OTHER_MINUTE, candidates=3) as cluster:
        cluster.reload(1, MAIL, EVERY_OTHER_MINUTE, *FILLERS)
        cluster.reload(2, MAIL, EVERY_OTHER_MINUTE, *FILLERS[1:])
        await trio.sleep(5)
        node = cluster.live[4].engine.node
        assert job_list_id(node.member("n1").meta) and node.job_members.live("backup") == ["n3", "n1", "n2"]
        assert [cluster.record(4, one.once)["Members"] for one in FILLERS[:2]] == [1, 2]
        for name in "backup", FILLERS[0].once, FILLERS[1].once:
            await cluster.send(4, b"now", name)
        await trio.sleep_until(130)
        assert runners(cluster) == ["n3", "n3"] and [len(cluster.runs(one.once)) for one in FILLERS[:3]] == [1, 1, 0]

        await cluster.kill(1, 3, 4)
        cluster.handlers[5] = (MAIL,)
        cluster.boot(4, 5)
        await trio.sleep_until(370)
        assert runners(cluster)[2:] == ["n2", "n2"] and cluster.states(FILLERS[1].once) == {"succeeded"}
        assert cluster.states(FILLERS[0].once) == {"no member"}


@in_virtual_time
async def test_a_member_that_is_alone_queues_no_news_of_its_runs(tmp_path):
    async with job_cluster(tmp_path, DAILY, size=1) as cluster:
        await trio.sleep_until(70)
        assert starts(cluster) == [60] and not cluster.live[1].engine.node.serf._queues._query


# Outputs


@in_virtual_time
async def test_the_output_of_a_run_is_awaited_only_while_its_script_may_be_starting(tmp_path):
    async with job_cluster(tmp_path, DAILY, size=1) as cluster:
        cluster.scripts["backup"] = Script(30.0)
        await cluster.run_job(1)
        engine, started_at = cluster.live[1].engine, trio.current_time()

        async def read_late(request):
            return Piece(0, b"begun") if trio.current_time() > started_at + 1 else None

        async def read_nothing(request):
            return None

        assert (await job_output(engine, read_late, "backup"))["Output"] == b"begun"
        for _ in range(2):
            with pytest.raises(CommandError, match="has not kept any"):
                await job_output(engine, read_nothing, "backup")
            assert trio.current_time() - started_at == pytest.approx(SPAWN_S, abs=1 + POLL_S)
