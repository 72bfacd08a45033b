"""A cluster of daemons in virtual time, each with the checks `disks` and `units` and a handler for alerts."""

from __future__ import annotations

import json
from collections import defaultdict
from functools import partial

import trio

from gossipd.config.checks import Check
from gossipd.daemon.checks.reports import CheckReports
from gossipd.daemon.checks.runner import CheckRunner
from gossipd.daemon.state.record_file import RecordFile
from gossipd.daemon.tasks import open_tasks
from tests.support.job_cluster import JobCluster, Process, job_cluster
from tests.unit.daemon.handlers.support import Script

CHECKS = Check("disks", "df"), Check("units", "systemctl")
NOTICED_S = 170.0  # By then, a failure has been confirmed and sent, or its end has.


class CheckedProcess(Process):
    def __init__(self, cluster, number):
        super().__init__(cluster, number)
        self.launcher.scripts = cluster.scripts_of[number]

    async def run(self):
        engine = self.engine
        file = RecordFile(engine.verdicts, "checks", str(self.path))
        await file.load()
        async with open_tasks(engine.guard) as tasks:
            self.runner = CheckRunner(engine, self.launcher, tasks)
            self.reports = CheckReports(engine, self.runner.reports)
            self.runner.replace(self._cluster.checks[self._number])
            tasks.start_loop(engine.verdicts.save_changes, file.save)
            await super().run()
            tasks.cancel_scope.cancel()


class CheckCluster(JobCluster):
    process_type = CheckedProcess

    def __init__(self, *arguments):
        super().__init__(*arguments)
        self.checks = defaultdict(lambda: CHECKS)
        self.scripts_of = defaultdict(lambda: {"mail": Script(0.1)})
        self._seen = set()

    def print(self, number, name, output="", status=2, errors="", duration_s=1.0):
        """Let a check print this from now on. Without any output, it passes."""
        check = next(one for one in self.checks[number] if one.name == name)
        merged = f"{output}\0{errors}".encode()
        self.scripts_of[number][check.script.script] = Script(duration_s, status if output else 0, merged)

    def reasons(self, number):
        """Return "MEMBERS: REASON" for each trouble that has a verdict."""
        troubles = (one for one in self.live[number].backend.health.troubles() if one.verdicts)
        return sorted(f"{', '.join(one.members) or f'n{number}'}: {one.reason}" for one in troubles)

    def delivered(self):
        """Return the documents of the messages that have been delivered since the last call."""
        runs = [run for run in self.runs("mail") if run.end and not run.status and id(run) not in self._seen]
        self._seen.update(map(id, runs))
        return [json.loads(run.stdin) for run in runs]

    async def news(self, after_s=NOTICED_S):
        await trio.sleep(after_s)
        return [mail["summary"].partition("; it lasted")[0] for mail in self.delivered()]


check_cluster = partial(job_cluster, candidates=0, size=3, updates=True, kind=CheckCluster)
