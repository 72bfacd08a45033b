"""The actions of `gossipctl jobs` on one job. They have slower imports than the list."""

from __future__ import annotations

import sys

from gossipd.base.text import printable, to_text
from gossipd.client.blocking import Client
from gossipd.client.daemon_state import DaemonState
from gossipd.client.records import Job
from gossipd.ctl.cli.arguments import Arguments, UsageError
from gossipd.ctl.connection import connect
from gossipd.ctl.list_doubts import doubt_about_list
from gossipd.ctl.text.output import CommandFailed, Exit, show, show_message, warn
from gossipd.ctl.text.progress import Progress


def act(arguments: Arguments, action: str, names: list[str]) -> int:
    """Perform an action on the job that `names` has, and return the exit status."""
    actions = {"run": _run_job, "output": _show_output}
    if action not in actions:
        from gossipd.ctl.commands.job_pauses import pause, resume

        actions = {"pause": pause, "resume": resume}
    if not any(names):
        raise UsageError(f"jobs {action} needs the name of a job. To see the names, run:", "gossipctl jobs")
    with connect(arguments) as client:
        jobs = {job.name: job for job in client.jobs()}
        if names[0] not in jobs:
            raise _unknown_job(names[0], [*jobs], doubt_about_list(DaemonState(client.stats()), []))
        return actions[action](arguments, client, jobs[names[0]])


def _show_output(arguments: Arguments, client: Client, job: Job) -> int:
    with Progress(lambda: f"fetching the output from {printable(job.started_on)}"):
        result = client.job_output(job.name)
    text = to_text(result.output)
    record = {"member": result.member, "running": result.running, "left_out": result.left_out, "output": text}
    lines = "".join("\t".join(map(printable, line.split("\t"))) + "\n" for line in text.splitlines())
    if result.left_out:
        warn(
            f"the first {result.left_out} bytes are left out; on {result.member}, run:",
            f"journalctl GOSSIPD_JOB={job.name}",
        )
    show(arguments, {"name": job.name, **record}, lines)
    sys.stdout.flush()
    if result.running:
        warn(f"the run on {result.member} has no result yet")
    elif not text:
        warn(f"the last run, on {result.member}, has written nothing")
    return Exit.OK


def _run_job(arguments: Arguments, client: Client, job: Job) -> int:
    name = job.name
    with Progress(lambda: f"waiting for the job {printable(name)} to start"):
        result = client.run_job(name)
    record = {"name": name, "member": result.member, "started": result.started}
    if not result.started:
        text = f"{result.member} has accepted the run of the job {name}, but no start is known yet"
        show_message(arguments, record, f"{printable(text)}\n")
        return Exit.TIMEOUT
    text = printable(f"the job {name} has started on {result.member}")
    show_message(arguments, record, f"{text}\nTo see its result, run: gossipctl jobs\n")
    return Exit.OK


def _unknown_job(name: str, names: list[str], doubt: str) -> CommandFailed:
    """Return the error for a `name` that is not among the known `names`, which are incomplete if there is a `doubt`."""
    from gossipd.ctl.service_names import suggest_service

    suggestion = suggest_service([name], names)
    if doubt and not suggestion:
        error = f"cannot tell whether there is a job named {name!r}: {doubt}; for the reason, run:"
        return CommandFailed(Exit.ERROR, error, "gossipctl status")
    error = f"no job is named {name!r}{suggestion or '.'} To see all jobs, run:"
    return CommandFailed(Exit.NO_MATCH, error, "gossipctl jobs")
