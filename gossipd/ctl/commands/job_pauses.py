"""`gossipctl jobs pause` and `resume`. A pause is a silence, and the modules for silences are slow to import."""

from __future__ import annotations

from time import time

from gossipd.client.blocking import Client
from gossipd.client.operations.query_sender import invoking_user
from gossipd.client.records import Job
from gossipd.ctl.cli.arguments import Arguments
from gossipd.ctl.commands.silence import WAITING, read_length_s, report_change
from gossipd.ctl.silences import describe_end
from gossipd.ctl.text.output import CommandFailed, Exit, show_message, warn
from gossipd.ctl.text.progress import Progress
from gossipd.model.health.silences import PAUSE


def pause(arguments: Arguments, client: Client, job: Job) -> int:
    length_s = read_length_s(arguments, "jobs pause")
    if not job.schedule:
        raise CommandFailed(Exit.ERROR, f"the job {job.name} has no schedule, so stop what sends its event instead")
    earlier = _pauses(client, job)
    reason = arguments.text("reason").strip() or "no reason given"
    with Progress(lambda: WAITING):
        change = client.add_silence(length_s, reason, check=PAUSE + job.name, author=invoking_user())
        for id in earlier:
            client.end_silence(id)
    text = f"paused the job {job.name} until {describe_end(change.silence, time())}"
    code = report_change(arguments, change, text, "may still run the job")
    if job.running_on:
        warn(f"the run on {job.running_on} continues")
    return code


def resume(arguments: Arguments, client: Client, job: Job) -> int:
    with Progress(lambda: WAITING):
        changes = [client.end_silence(id) for id in _pauses(client, job)]
    if changes:
        return report_change(arguments, changes[-1], f"resumed the job {job.name}", "may still skip its runs")
    show_message(arguments, {"silence": None}, f"the job {job.name} is not paused\n")
    return Exit.OK


def _pauses(client: Client, job: Job) -> list[str]:
    return [one.id for one in client.silences() if one.check == PAUSE + job.name]
