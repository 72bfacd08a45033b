"""`gossipctl jobs`: lists the `unique` jobs of the cluster, with their last successes and starts."""

from __future__ import annotations

from time import time

from gossipd.base.text import format_duration, printable, rfc3339
from gossipd.client.daemon_state import DaemonState
from gossipd.client.records import Job
from gossipd.ctl.cli.arguments import Arguments
from gossipd.ctl.connection import connect
from gossipd.ctl.list_doubts import doubt_about_list
from gossipd.ctl.text.columns import KEEP, MINOR, TEXT
from gossipd.ctl.text.output import CommandFailed, Exit, show, warn
from gossipd.ctl.text.tables import table

HEADING = ["JOB", "STATE", "LAST SUCCESS", "LAST START", "OVERDUE AFTER", "MEMBERS"]


def run(arguments: Arguments) -> int:
    with connect(arguments) as client:
        doubt = doubt_about_list(DaemonState(client.stats()), [])
        jobs = client.jobs()
    if doubt and not jobs:
        error = f"cannot tell whether there are jobs: {doubt}; for the reason, run:"
        raise CommandFailed(Exit.ERROR, error, "gossipctl status")
    rows = [*map(_row, jobs)]
    text = table(HEADING, rows, roles=[KEEP, KEEP, TEXT, TEXT, MINOR, MINOR], arguments=arguments) if jobs else ""
    show(arguments, {"jobs": [*map(job_json, jobs)]}, text)
    if doubt:
        warn(f"{doubt}; the list may be incomplete or out of date")
    if not jobs:
        warn("this node knows of no handler with unique = true; to add one, see Jobs in:", "man gossipd-handlers")
        return Exit.NO_MATCH
    return Exit.OK


def _row(job: Job) -> list[str]:
    limit = format_duration(job.overdue) if job.overdue else "-"
    times = _when(job.succeeded, job.succeeded_on), _when(job.started, job.started_on)
    return [*map(printable, [job.name, job.state, *times, limit, str(job.members)])]


def _when(moment: float, member: str) -> str:
    return f"{format_duration(time() - moment)} ago on {member}" if member else "-"


def job_json(job: Job) -> dict[str, object]:
    """Return the JOB object of docs/json.md."""
    return {
        "name": job.name,
        "state": job.state,
        "members": job.members,
        "overdue_s": job.overdue or None,
        "last_start": _run_json(job.started, job.started_on),
        "last_success": _run_json(job.succeeded, job.succeeded_on),
        "last_failure": _run_json(job.failed, job.failed_on),
        "failure": job.failure or None,
    }


def _run_json(moment: float, member: str) -> dict[str, str] | None:
    return {"time": rfc3339(moment), "member": member} if member else None
