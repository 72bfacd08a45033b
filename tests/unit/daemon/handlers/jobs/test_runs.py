"""Handlers with `once` and `unique`, in clusters of daemons in virtual time."""

from __future__ import annotations

from contextlib import asynccontextmanager
from dataclasses import replace
from functools import partial

import pytest
import trio

from gossipd.core.commands import SendEvent
from gossipd.core.events import UserEvent
from gossipd.core.jobs.record import EVENTS_MAX, JobRecord, job_digest
from gossipd.core.jobs.states import with_job_troubles
from gossipd.core.serf.config import SerfConfig
from gossipd.core.serf.shared_log import ENTRIES_AT_ONCE, TEXT_BYTES_MAX
from gossipd.daemon.handlers.alerts.alerter import AlertSources
from gossipd.daemon.handlers.dispatch.dispatcher import run_handlers
from gossipd.daemon.handlers.jobs.runs import REVIEW_S
from gossipd.daemon.member_list_readiness import ViewReadiness
from gossipd.daemon.state import record_file
from gossipd.errors import WireError
from tests.support.memory import MemoryNetwork
from tests.support.virtual import call_without_thread, in_virtual_time
from tests.unit.daemon.handlers.support import FakeLauncher, Script, table
from tests.unit.daemon.test_cluster import Daemon

BACKUP = table("backup", ("user", "backup"), once="backup", unique=True)
PLAIN = replace(BACKUP, unique=False)


@pytest.fixture(autouse=True)
def without_threads(monkeypatch):
    monkeypatch.setattr(record_file, "in_thread", call_without_thread)


async def saved(wait_s=0.0):
    return True


class Machine(Daemon):
    def __init__(self, network, number, path, handler):
        super().__init__(network, number, ("127.0.0.1",), SerfConfig(managed_tags={"once:backup": "yes"}))
        self.launcher = FakeLauncher()
        self.sources = AlertSources(list, path and f"{path}/{number}")
        self.handler = handler
        self.history = []
        self.engine.node.serf.shared_log.listeners.append(self.history.append)

    async def run(self):
        async with trio.open_nursery() as nursery:
            readiness = ViewReadiness(self.engine, bool)
            self.dispatcher = await nursery.start(
                run_handlers, self.engine, self.launcher, readiness, saved, self.sources
            )
            self.dispatcher.start([self.handler])
            await super().run()
            nursery.cancel_scope.cancel()

    async def send(self, payload, wait_s=3):
        await self.engine.run_command(SendEvent("backup", payload, coalesce=False))
        await trio.sleep(wait_s)

    def troubles(self):
        engine, now = self.engine, self.engine.clock()
        troubles = with_job_troubles(engine.node, engine.faults.troubles(), engine.wall(now), now)
        return [f"{one.cause}: {one.reason}" for one in troubles]


@asynccontextmanager
async def machines(count, path="", handler=BACKUP):
    network = MemoryNetwork(refuses=False)
    cluster = [Machine(network, number, path, handler) for number in range(1, count + 1)]
    async with trio.open_nursery() as nursery:
        for machine in cluster:
            nursery.start_soon(machine.run)
        await trio.sleep(5)
        yield cluster
        nursery.cancel_scope.cancel()
    assert not any(machine.engine.counters.get("internal error") for machine in cluster)


def runs(cluster):
    return [[run.stdin.strip() for run in machine.launcher.runs] for machine in cluster]


@pytest.mark.parametrize("skew_s", [0, 0.5, 8])
@pytest.mark.parametrize("off", [None, 0, 2])
@in_virtual_time
async def test_three_timers_cause_one_run_even_if_a_member_has_just_died(skew_s, off):
    async with machines(3) as cluster:
        if off is not None:
            cluster.pop(off).scope.cancel()
        for machine in reversed(cluster):
            await machine.send(b"monday", skew_s)
        await trio.sleep(20)
        await cluster[1].send(b"tuesday")
        assert runs(cluster)[0] == [b"monday", b"tuesday"] and not any(runs(cluster)[1:])
        assert cluster[1].history == cluster[0].history and len(cluster[0].history) == 4


@in_virtual_time
async def test_each_event_without_a_payload_runs_once_although_its_runner_then_dies():
    async with machines(3) as cluster:
        await cluster[1].send(None)
        await cluster[1].send(None)
        cluster[0].scope.cancel()
        await trio.sleep(20)
        assert runs(cluster) == [[b"", b""], [], []]


@in_virtual_time
async def test_events_without_a_payload_run_although_the_event_clock_has_begun_anew(tmp_path):
    for _ in range(2):
        async with machines(2, tmp_path) as cluster:
            for payload in (None, None, b"monday"):
                await cluster[1].send(payload)
    assert runs(cluster) == [[b"", b""], []]


def test_a_record_keeps_the_events_from_before_the_restored_clock():
    record = JobRecord()
    digests = [job_digest(UserEvent("backup", None, ltime, False)) for ltime in (6, 7)]
    for digest in digests:
        record.note_start(digest, 100)
    record.forget_events_from(7)
    assert [*record.started] == digests[:1]


@in_virtual_time
async def test_only_one_of_the_members_that_claim_a_run_together_gets_it():
    async def claim(machine):
        claims.append(await machine.dispatcher.jobs.of(BACKUP).claim(UserEvent("backup", b"monday", 1, False)))

    claims = []
    async with machines(3) as cluster, trio.open_nursery() as nursery:
        for machine in cluster:
            nursery.start_soon(claim, machine)
    assert sorted(claims) == [False, False, True]


@pytest.mark.parametrize(("handler", "cause"), [(BACKUP, "job"), (PLAIN, "handler")])
@in_virtual_time
async def test_the_first_failure_outlasts_an_edit_and_a_restart_until_it_is_reset(tmp_path, handler, cause):
    failure = [f"{cause}: the last run of the job backup failed with status 3"]
    async with machines(1, tmp_path, handler) as (machine,):
        machine.launcher.scripts["backup"] = Script(status=3)
        await machine.send(b"monday")
        machine.dispatcher.replace([replace(handler, script="edited")])
        assert machine.troubles() == failure
    async with machines(1, tmp_path, handler) as (machine,):
        assert await machine.dispatcher.jobs.reset("other") == [] and machine.troubles() == failure
        assert await machine.dispatcher.jobs.reset("backup") == ["backup"] and not machine.troubles()
    async with machines(1, tmp_path, handler) as (machine,):
        assert not machine.troubles() and not machine.launcher.runs


@pytest.mark.parametrize("handler", [BACKUP, PLAIN])
@pytest.mark.parametrize("runner", [0, 1])
@in_virtual_time
async def test_a_success_on_any_member_ends_the_failure(handler, runner):
    async with machines(2, handler=handler) as cluster:
        cluster[0].launcher.scripts["backup"] = Script(status=3)
        await cluster[0].send(b"monday", 2 * REVIEW_S)
        assert [bool(machine.troubles()) for machine in cluster] == [True, handler.unique]
        cluster[0].launcher.scripts.clear()
        cluster[runner].dispatcher._run_once_handlers("backup", UserEvent("backup", b"monday", 9, False, attempt=2))
        await trio.sleep(2 * REVIEW_S)
        assert not cluster[0].troubles()


@in_virtual_time
async def test_a_run_that_loses_power_is_a_failure_and_is_not_repeated(tmp_path):
    async with machines(1, tmp_path) as (machine,):
        await machine.send(b"monday", 0.5)
    async with machines(1, tmp_path) as (machine,):
        await machine.send(b"monday")
        assert "has no result" in machine.troubles()[0] and not machine.launcher.runs


@in_virtual_time
async def test_a_claimed_run_starts_although_the_daemon_stops_while_a_member_is_silent():
    async with machines(3) as cluster:
        cluster[2].scope.cancel()
        await cluster[1].send(b"monday", 3.3)
        cluster[0].engine.life.end_requested.set()
        await cluster[0].dispatcher.close()
        cluster[0].scope.cancel()
        await trio.sleep(30)
        assert runs(cluster) == [[b"monday"], [], []]


def test_a_lost_result_does_not_outweigh_a_later_success_elsewhere():
    own, other = JobRecord(), JobRecord()
    own.note_start("monday", 100)
    other.note_end("b", "", 200)
    own.note_late_end("a", "no result", own.running_since)
    assert own.last.failure
    own.merge(other.encode(), is_from_peer=True)
    assert own.last == other.last


@in_virtual_time
async def test_members_get_a_limited_amount_of_history_from_each_other():
    async with machines(3) as cluster:
        for machine in cluster[:2] * (ENTRIES_AT_ONCE + 10):
            machine.engine.run_in_core(partial(machine.engine.node.serf.shared_log.write, "alert", "x" + "é" * 999))
        await trio.sleep(20)
        assert ENTRIES_AT_ONCE <= len(cluster[2].history) <= ENTRIES_AT_ONCE + 10
        assert {len(entry.text.encode()) for entry in cluster[2].history} == {TEXT_BYTES_MAX - 1}


def test_a_record_keeps_the_latest_runs_even_if_the_clock_goes_back():
    record = JobRecord()
    for number in range(EVENTS_MAX + 1):
        record.note_start(str(number), 1000 - number)
    other = JobRecord()
    other.merge(record.encode(), is_from_peer=True)
    assert [*other.started] == [str(number + 1) for number in range(EVENTS_MAX)] and not other.running_since


@pytest.mark.parametrize("text", [b"", b"[]", b'{"last":[1,"a","b"],"started":[]}', b'{"last":[1e999,0,0]}'])
def test_a_damaged_record_changes_nothing(text):
    record = JobRecord()
    with pytest.raises(WireError):
        record.merge(text)
    assert record.encode() == JobRecord().encode()
