"""Decides which jobs hold up the next batch of a rolling run, whose script might kill them.

A member of that batch is not ready while it runs a job. Nor is it ready around a due time at which it would start one,
because the job could start while the script is on its way, and the news of a start takes a moment to arrive. Two limits
keep a schedule from blocking the run:

* A due time counts only from DUE_SOON_S before it until START_DELAY_S after it, so a missed one holds nothing up.
* A batch waits for only one due time of each job, because a job may leave no longer gap between its runs.

The state of a job is irrelevant. A trouble names the member of an earlier run, and says nothing about that member.
"""

from __future__ import annotations

from collections.abc import Container, Iterable
from time import time

from gossipd.base.text import to_bytes
from gossipd.client.blocking import Client, Member
from gossipd.client.daemon_state import DaemonState
from gossipd.client.operations.query_progress import AwaitedJob, Obstacle, Unready
from gossipd.client.records import Job
from gossipd.model.services.tags import DRAIN_ALL, JOBS_TAG, ONCE_PREFIX, YES

DUE_SOON_S = 15.0
START_DELAY_S = 10.0  # Due times are whole minutes, so these two leave 35 s of each minute free.


def read_jobs(client: Client) -> list[Job]:
    """Return the jobs, or none from Serf's agent, which cannot list them. Raises ClientError."""
    return client.jobs() if DaemonState(client.stats()).is_gossipd else []


class PendingJobs:
    """Remembers the due times for which the next batch has waited. The `ignored` jobs hold up nothing."""

    def __init__(self, ignored: Container[str]) -> None:
        self._ignored = ignored
        self._awaited_due_times: dict[str, float] = {}

    def begin_batch(self) -> None:
        self._awaited_due_times.clear()

    def unready(
        self, client: Client, batch: list[str], members: Iterable[Member], shutting_down: Container[str]
    ) -> list[Unready]:
        """Return the members of `batch` that run a job or are about to. Raises ClientError."""
        alive = [member for member in members if member.status == "alive"]
        awaited: dict[str, list[AwaitedJob]] = {name: [] for name in batch}
        for job in read_jobs(client):
            if job.name in self._ignored:
                continue
            if job.running_on in awaited:
                awaited[job.running_on].append(AwaitedJob(job.name, job.started, is_running=True))
            elif self._is_due(job):
                for name in awaited.keys() & _possible_runners(job.name, alive, shutting_down):
                    self._awaited_due_times[job.name] = job.next_run
                    awaited[name].append(AwaitedJob(job.name, job.next_run, is_running=False))
        return [Unready(name, Obstacle.JOB, jobs=tuple(jobs)) for name, jobs in awaited.items() if jobs]

    def _is_due(self, job: Job) -> bool:
        is_first = self._awaited_due_times.get(job.name, job.next_run) == job.next_run
        return is_first and -START_DELAY_S <= job.next_run - time() <= DUE_SOON_S


def _possible_runners(job: str, alive: list[Member], shutting_down: Container[str]) -> list[str]:
    """Return the member that would start a job now, and its successors as long as each may pass the run on."""
    candidates = [member for member in alive if member.tags.get(ONCE_PREFIX + job) == YES]
    candidates.sort(key=lambda member: to_bytes(member.name))
    runners = []
    for member in candidates:
        if member.tags.get(DRAIN_ALL) != YES:
            runners.append(member.name)
            if member.shown_status == "alive" and member.name not in shutting_down:
                return runners
    listed = [member.name for member in alive if JOBS_TAG in member.tags]  # Their tags do not say which jobs they have.
    return runners + listed + [member.name for member in candidates[:1]]
