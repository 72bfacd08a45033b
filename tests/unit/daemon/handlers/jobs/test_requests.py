"""Running a job again, and passing a run on, in clusters of daemons in virtual time."""

from __future__ import annotations

from dataclasses import replace

import pytest
import trio

from gossipd.core.commands import SetTags
from gossipd.core.jobs.requests import SENT_MAX, request_key
from gossipd.core.jobs.table import EARLIER_PAYLOADS_MAX
from gossipd.daemon.handlers.jobs.requests import SHUTDOWN_AHEAD_S, SKIPPED_S, START_WAIT_S
from gossipd.errors import CommandError
from gossipd.model.members.shutdowns import Shutdown, ShutdownState
from gossipd.model.members.stops import StopKind
from tests.support.job_cluster import EPOCH, MAIL, job, job_cluster
from tests.support.virtual import in_virtual_time
from tests.unit.daemon.handlers.support import Script


def payloads(cluster):
    return [run.stdin.strip() for run in cluster.runs("backup")]


def runners(cluster):
    return [run.variables[b"SERF_SELF_NAME"].decode() for run in cluster.runs("backup")]


async def refusal(cluster, number, name="backup"):
    with pytest.raises(CommandError) as error:
        await cluster.run_job(number, name)
    return str(error.value)


async def drain(cluster, *numbers):
    for number in numbers:
        await cluster.live[number].engine.run_command(SetTags({"drain": "yes"}))


@in_virtual_time
async def test_any_member_can_have_the_last_payload_run_again(tmp_path):
    async with job_cluster(tmp_path, size=3) as cluster:
        assert await cluster.run_job(3) == ("n1", True)
        assert await refusal(cluster, 3) == "the job backup is already running on n1"
        await trio.sleep(3)
        await cluster.night(1, wait_s=3)
        assert "gossipctl jobs run backup" in cluster.live[3].backend.health.troubles()[0].advice
        cluster.scripts["backup"] = Script(1)
        for number in 1, 2:
            assert await cluster.run_job(number) == ("n1", True)
            await trio.sleep(3)
        assert payloads(cluster) == [b"", b"1", b"1", b"1"] and cluster.states() == {"succeeded"}
        assert cluster.runs("backup")[0].variables[b"GOSSIPD_JOB"] == b"backup"
        assert await refusal(cluster, 3, "other") == "no job is named 'other'"


@pytest.mark.slow
@in_virtual_time
async def test_a_lost_run_is_repeated_by_another_member_even_after_its_restart(tmp_path):
    async with job_cluster(tmp_path) as cluster:
        await cluster.night(run_s=500, wait_s=5)
        await cluster.kill(1, 2)
        cluster.boot(2)
        await trio.sleep(25)
        assert await refusal(cluster, 3) == "the job backup may still be running on n1"
        await trio.sleep(60)
        assert await cluster.run_job(3) == ("n2", True)
        await trio.sleep(1)
        assert payloads(cluster) == [b"1", b"1"]


@pytest.mark.slow
@in_virtual_time
async def test_a_run_that_cannot_be_repeated_is_refused_with_the_cause(tmp_path):
    async with job_cluster(tmp_path, candidates=1, size=3) as cluster:
        await cluster.night(1, wait_s=5)
        await cluster.kill(1)
        await trio.sleep(30)
        assert await refusal(cluster, 3) == "no live member has the job backup"
        cluster.reload(2, MAIL, job())
        await trio.sleep(5)
        assert "no live member knows the last payload" in await refusal(cluster, 3)
        del cluster.live[2].engine.node.ledger_exchange.responders[request_key("backup")]
        assert "has responded" in await refusal(cluster, 3)
        assert payloads(cluster) == [b"1"]


@in_virtual_time
async def test_a_run_that_does_not_start_in_time_is_not_reported_as_started(tmp_path):
    async with job_cluster(tmp_path, size=1) as cluster:
        cluster.live[1].dispatcher.jobs.of(job()).claim = lambda event: trio.sleep_forever()
        began = trio.current_time()
        assert await cluster.run_job(1) == ("n1", False)
        assert trio.current_time() - began == pytest.approx(START_WAIT_S)


@in_virtual_time
async def test_three_timers_run_a_failing_payload_once_each_time_that_they_fire(tmp_path):
    async with job_cluster(tmp_path, size=3) as cluster:
        for count, status, expected in (1, 1, "backup"), (2, 1, "backup"), (3, 0, ""), (3, 0, ""):
            cluster.scripts["backup"] = Script(0.1, status)
            skipped = []
            for number in 3, 1, 2:
                skipped.append(await cluster.send(number, b"monday"))
                await trio.sleep(2)  # Each timer fires after the failure.
            assert (len(payloads(cluster)), skipped) == (count, ["", expected, expected])


@in_virtual_time
async def test_the_note_about_a_skipped_payload_is_brief(tmp_path):
    async with job_cluster(tmp_path, size=2) as cluster:
        cluster.scripts["backup"] = Script(0.1, 1)
        await cluster.send(1, b"a")
        await trio.sleep(2)
        assert await cluster.send(2, b"a") == "backup"
        await trio.sleep(SKIPPED_S)
        assert cluster.live[2].dispatcher.jobs.requests.skipped() is None


@in_virtual_time
async def test_a_payload_that_is_sent_again_during_its_run_starts_no_other(tmp_path):
    async with job_cluster(tmp_path, size=2) as cluster:
        payload = await cluster.night(1, run_s=10, wait_s=3)
        assert await cluster.send(2, payload) == ""
        await trio.sleep(15)
        assert payloads(cluster) == [payload]


@in_virtual_time
async def test_a_payload_that_is_sent_anew_during_the_run_of_another_follows_it(tmp_path):
    async with job_cluster(tmp_path, size=2) as cluster:
        failed = await cluster.night(1, wait_s=3)
        running = await cluster.night(run_s=10, wait_s=3)
        assert await cluster.send(2, failed) == ""
        await trio.sleep(15)
        assert payloads(cluster) == [failed, running, failed]


@pytest.mark.parametrize(("status", "repetitions"), [(0, 1), (1, 2)])
@in_virtual_time
async def test_of_two_waiting_attempts_the_second_runs_only_if_the_first_has_failed(tmp_path, status, repetitions):
    async with job_cluster(tmp_path, size=2) as cluster:
        failed = await cluster.night(1, wait_s=3)
        running = await cluster.night(run_s=10, wait_s=3)
        cluster.scripts["backup"] = Script(1, status)
        for _ in range(2):
            await cluster.send(2, failed)
        await trio.sleep(15)
        assert payloads(cluster) == [failed, running, *[failed] * repetitions]


@pytest.mark.slow
@pytest.mark.parametrize(("status", "repetitions"), [(0, 0), (1, 1)])
@in_virtual_time
async def test_an_overtaken_run_can_be_repeated_only_if_it_has_failed(tmp_path, status, repetitions):
    async with job_cluster(tmp_path, size=3) as cluster:
        await cluster.stop(1, StopKind.REBOOT)
        await trio.sleep(10)
        overtaken = await cluster.night(status, run_s=60, wait_s=10)
        cluster.boot(1)
        await trio.sleep(30)
        later = await cluster.night(wait_s=30)
        await cluster.send(3, overtaken)
        await trio.sleep(5)
        assert runners(cluster)[:2] == ["n2", "n1"]
        assert payloads(cluster) == [overtaken, later, *[overtaken] * repetitions]


@pytest.mark.slow
@in_virtual_time
async def test_a_waiting_attempt_survives_a_restart(tmp_path):
    async with job_cluster(tmp_path, candidates=1, size=2) as cluster:
        failed = await cluster.night(1, wait_s=3)
        running = await cluster.night(run_s=20, wait_s=3)
        for payload in failed, b"next":
            await cluster.send(2, payload)
        await trio.sleep(3)
        await cluster.stop(1, StopKind.DAEMON)
        cluster.boot(1)
        await trio.sleep(60)
        assert payloads(cluster) == [failed, running, failed, b"next"]


@pytest.mark.slow
@in_virtual_time
async def test_a_payload_can_be_sent_anew_after_the_reboot_that_has_cut_its_run_short(tmp_path):
    async with job_cluster(tmp_path, candidates=1, size=2) as cluster:
        payload = await cluster.night(run_s=500, wait_s=5)
        await cluster.kill(1)
        cluster.boot(1)
        await trio.sleep(30)
        await cluster.send(1, payload)
        await trio.sleep(2)
        assert payloads(cluster) == [payload] * 2


@in_virtual_time
async def test_only_the_latest_payloads_without_a_success_can_be_sent_anew(tmp_path):
    async with job_cluster(tmp_path, size=1) as cluster:
        dropped, oldest, *_ = [await cluster.night(1, wait_s=2) for _ in range(EARLIER_PAYLOADS_MAX + 1)]
        succeeded = await cluster.night(wait_s=2)
        requests = cluster.live[1].dispatcher.jobs.requests
        for number in range(2 * SENT_MAX):
            requests.note_sent("other", b"%d" % number)
        assert len(requests._keeper.sent) == SENT_MAX
        for payload in dropped, succeeded, oldest, oldest:
            await cluster.send(1, payload)
            await trio.sleep(2)
        assert payloads(cluster)[-2:] == [succeeded, oldest]


@pytest.mark.parametrize(("drained", "runner"), [([1], "n2"), ([1, 2], "n3"), ([1, 2, 3], "n1"), ([2], "n1")])
@in_virtual_time
async def test_a_drained_member_is_passed_over_while_another_has_the_job(tmp_path, drained, runner):
    async with job_cluster(tmp_path, candidates=3, size=3) as cluster:
        await drain(cluster, *drained)  # The others do not know of that yet.
        await cluster.night(wait_s=4)
        await cluster.send(3, None)
        await trio.sleep(4)
        assert await cluster.run_job(1) == (runner, True)
        await trio.sleep(1)
        assert runners(cluster) == [runner] * 3


@pytest.mark.parametrize(("ahead_s", "runner"), [(SHUTDOWN_AHEAD_S - 5, "n2"), (SHUTDOWN_AHEAD_S + 5, "n1")])
@in_virtual_time
async def test_a_member_that_shuts_down_soon_is_passed_over(tmp_path, ahead_s, runner):
    async with job_cluster(tmp_path, size=2) as cluster:
        shutdown = Shutdown(ShutdownState.SCHEDULED, int(EPOCH + trio.current_time() + ahead_s))
        cluster.live[1].engine.node.host.rolling_runs.pending_shutdown = lambda: shutdown
        await cluster.night(wait_s=3)
        assert runners(cluster) == [runner]


@pytest.mark.slow
@pytest.mark.parametrize("other", ["dead", "stopped", "older", "other event"])
@in_virtual_time
async def test_a_drained_member_runs_the_job_if_no_other_takes_it(tmp_path, other):
    async with job_cluster(tmp_path, size=3) as cluster:
        await drain(cluster, 1)
        if other == "dead":
            await cluster.kill(2)
        elif other == "stopped":
            await cluster.stop(2, StopKind.DAEMON)
        elif other == "older":
            del cluster.live[2].engine.node.ledger_exchange.responders[request_key("backup")]
        else:
            cluster.reload(2, MAIL, replace(job("other"), once="backup"))
        await cluster.night(wait_s=20)
        assert runners(cluster) == ["n1"]
