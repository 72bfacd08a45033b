"""A cluster of daemons in virtual time with `unique` jobs, a handler for alerts, disks, and clocks that differ."""

from __future__ import annotations

import json
import shutil
from contextlib import asynccontextmanager
from dataclasses import replace
from functools import partial
from random import Random
from unittest.mock import patch

import trio

from gossipd.core.commands import ForgetMany, Leave, SendEvent
from gossipd.core.serf.config import SerfConfig
from gossipd.core.serf.snapshot.file_format import SnapshotParser
from gossipd.daemon.handlers.alerts.alerter import AlertSources
from gossipd.daemon.handlers.dispatch.dispatcher import run_handlers
from gossipd.daemon.member_list_readiness import ViewReadiness
from gossipd.daemon.rpc.jobs import job_records
from gossipd.daemon.state import record_file
from gossipd.model.members.stops import StopKind
from gossipd.model.services.tags import JOB_MARK
from tests.support.memory import MemoryNetwork
from tests.support.virtual import call_without_thread
from tests.unit.daemon.handlers.support import FakeLauncher, Script, table
from tests.unit.daemon.test_cluster import Daemon

EPOCH = 1_800_000_000
MAIL = table("mail", ("trouble", ""), once="mail", after_s=5.0)


def job(name="backup", overdue_s=0.0):
    return table(name, ("user", name), once=name, unique=True, timeout_s=600.0, overdue_s=overdue_s)


def scheduled(schedule="*/5 * * * * UTC", name="backup", catch_up=False):
    return replace(job(name), schedule=schedule, timeout_s=12 * 3600.0, catch_up=catch_up)


def _tags(handlers):
    return {f"once:{handler.once}": JOB_MARK if handler.unique else "yes" for handler in handlers}


class Process(Daemon):
    """One run of the daemon of the member `n<number>`."""

    def __init__(self, cluster, number):
        self._cluster = cluster
        self._number = number
        self._offset_s = EPOCH + cluster.skews.get(number, 0)
        self.path = cluster.path / f"n{number}/snapshot"
        self.path.parent.mkdir(exist_ok=True)
        parser = SnapshotParser(wall_offset_s=self._offset_s)
        parser.feed(self.path.read_bytes() if self.path.exists() else b"")
        seeds = tuple(f"127.0.0.{other}" for other in cluster.handlers if other != number)
        serf = SerfConfig(managed_tags=_tags(cluster.handlers[number]))
        super().__init__(cluster.network, number, seeds, serf, parser.finish(), seed=cluster.rng.random())
        self.engine._wall = lambda: self._offset_s + trio.current_time()
        self.launcher = FakeLauncher()
        self.launcher.scripts = cluster.scripts
        self.power = trio.CancelScope()

    async def save_snapshot(self, wait_s=0.0):
        self.path.write_bytes(self.engine.node.host.snapshot.serializer(self._offset_s)())
        return True

    async def run(self):
        node = self.engine.node
        node.share_troubles(lambda: self.backend.health.shared_troubles())
        sources = AlertSources(lambda: self.backend.health.troubles(), str(self.path))
        with self.power:
            async with trio.open_nursery() as nursery:
                readiness = ViewReadiness(self.engine, node.may_have_cluster)
                self.dispatcher = await nursery.start(
                    run_handlers, self.engine, self.launcher, readiness, self.save_snapshot, sources
                )
                self.dispatcher.start(self._cluster.handlers[self._number])
                await super().run()


class JobCluster:
    """`handlers` has the handlers of each member by its number, which are used from its next start."""

    process_type = Process

    def __init__(self, nursery, path, handlers, skews, seed):
        self.network = MemoryNetwork(refuses=False)
        self.path = path
        self.handlers = handlers
        self.skews = skews
        self.rng = Random(seed)
        self.scripts = {"mail": Script(0.1)}
        self.live = {}
        self.processes = []
        self.statuses = {}  # The exit status for each night's payload.
        self._nursery = nursery

    def boot(self, *numbers):
        for number in numbers:
            self.live[number] = self.process_type(self, number)
            self.processes.append(self.live[number])
            self._nursery.start_soon(self.live[number].run)

    async def kill(self, *numbers):
        for number in numbers:
            process = self.live.pop(number)
            await process.save_snapshot()
            process.power.cancel()
            self.network.crash(process.address)

    async def stop(self, number, kind=StopKind.POWEROFF):
        engine = self.live[number].engine
        engine.leave(lambda *_: None, Leave(bool(kind), kind, 600.0))
        await engine.life.may_stop.wait()
        await self.live[number].dispatcher.close()
        await self.kill(number)

    def erase(self, number):
        shutil.rmtree(self.path / f"n{number}")

    def split(self, *numbers):
        """Separate these members from the others. Without any, end the split."""
        self.network.groups = {f"127.0.0.{number}": 1 for number in numbers}

    def reload(self, number, *handlers):
        self.handlers[number] = handlers
        engine = self.live[number].engine
        engine.run_in_core(partial(engine.node.host.local_node.replace_managed_tags, _tags(handlers)))
        self.live[number].dispatcher.replace(handlers)

    async def forget(self, number):
        await self.live[max(self.live)].engine.run_command(ForgetMany([f"n{number}"]))

    async def dismiss(self, number, name="backup"):
        return await self.live[number].dispatcher.jobs.reset(name)

    def step_clocks(self, seconds, *numbers):
        """Step the wall clocks of these members, by default of all, whether or not they are running."""
        for number in numbers or self.handlers:
            self.skews[number] = self.skews.get(number, 0) + seconds
            if number in self.live:
                self.live[number]._offset_s += seconds

    def stop_schedulers(self, number):
        """Let a member that stays alive start no more runs by a schedule."""
        for scheduler in self.live[number].dispatcher.jobs._schedulers.values():
            scheduler.stop()

    async def send(self, number, payload, name="backup"):
        """Do what the RPC command `event` does. Return the job that has skipped the payload, or ""."""
        requests = self.live[number].dispatcher.jobs.requests
        await self.live[number].engine.run_command(SendEvent(name, payload, coalesce=False))
        await requests.repeat(requests.note_sent(name, payload))
        return skipped.job if (skipped := requests.skipped()) else ""

    async def run_job(self, number, name="backup"):
        return await self.live[number].dispatcher.jobs.requests.run(name)

    async def night(self, status=0, name="backup", run_s=1.0, wait_s=40.0):
        """Send the event from every member, as their timers do, and return its payload."""
        payload = b"%d" % (len(self.statuses) + 1)
        self.statuses[payload] = status
        self.scripts[name] = Script(run_s, status)
        for number in self.live:
            await self.send(number, payload, name)
        await trio.sleep(wait_s)
        return payload

    async def repeat(self, payload, name="backup", run_s=1.0, wait_s=40.0):
        """Send a payload again from the last member, and let its run succeed."""
        self.scripts[name] = Script(run_s)
        if await self.send(max(self.live), payload, name):  # A member that was reinstalled has never sent it.
            await self.send(max(self.live), payload, name)
        await trio.sleep(wait_s)

    def record(self, number, name="backup"):
        return next((one for one in job_records(self.live[number].engine) if one["Name"] == name), None)

    def states(self, name="backup"):
        """Return the states of a job on the running members. "" stands for a job that is not listed."""
        return {(self.record(number, name) or {}).get("State", "") for number in self.live}

    def troubles(self, number):
        return [one.reason for one in self.live[number].backend.health.troubles() if one.cause == "job"]

    def runs(self, script):
        runs = (run for process in self.processes for run in process.launcher.runs if run.script == script)
        return sorted(runs, key=lambda run: run.start)

    def mails(self):
        """Return the documents of the messages that are about a job."""
        documents = (json.loads(run.stdin) for run in self.runs("mail"))
        return [one for one in documents if any(group["cause"] == "job" for group in one["groups"] + one["resolved"])]

    def subjects(self):
        return [mail["summary"].partition("; it lasted")[0] for mail in self.mails()]


@asynccontextmanager
async def job_cluster(path, *jobs, candidates=2, size=4, updates=False, skews=None, seed=1, kind=JobCluster):
    """Run a cluster in which the first members have the jobs, by default `job()`, and all send alerts."""
    mail = replace(MAIL, updates=updates)
    handlers = {number: (mail, *((jobs or [job()]) if number <= candidates else ())) for number in range(1, size + 1)}
    with (
        # Trio shuffles its tasks, and has only this private way to make that repeatable.
        patch.multiple("trio._core._run", _ALLOW_DETERMINISTIC_SCHEDULING=True, _r=Random(seed)),
        patch("gossipd.daemon.gossip.seeds.Random", partial(Random, seed)),
        patch("os.urandom", Random(seed).randbytes),
        patch.object(record_file, "in_thread", call_without_thread),
    ):
        async with trio.open_nursery() as nursery:
            cluster = kind(nursery, path, handlers, skews or {}, seed)
            cluster.boot(*handlers)
            await trio.sleep(25)
            yield cluster
            nursery.cancel_scope.cancel()
    assert not any(process.engine.counters.get("internal error") for process in cluster.processes)
