"""`gossipctl running`: lists the signed commands and the jobs that are running on members."""

from __future__ import annotations

from time import localtime, strftime

from gossipd.base.text import printable, rfc3339, to_text
from gossipd.client.blocking import Client, ClientError
from gossipd.client.operations.arrivals import Arrival
from gossipd.client.operations.pending_jobs import read_jobs
from gossipd.client.operations.query_summary import QuerySummary
from gossipd.client.operations.targets import Targets
from gossipd.client.records import Job
from gossipd.ctl.cli.arguments import Arguments
from gossipd.ctl.commands.query.options import QueryOptions
from gossipd.ctl.commands.query.signed_or_rolling import SignedOrRollingQuery
from gossipd.ctl.commands.query.views import View, describe_failure, write_pieces
from gossipd.ctl.text.columns import KEEP, TEXT, WHOLE
from gossipd.ctl.text.names import names_in_sentence
from gossipd.ctl.text.output import Exit, fit_prose, json_text, warn
from gossipd.ctl.text.tables import table
from gossipd.model.commands.command_list import LIST_PAYLOAD, RunningCommand, decode_list
from gossipd.model.commands.handlers import EXEC_QUERY
from gossipd.model.health.jobs import JobStatus
from gossipd.model.ranges import fold, name_order

TIME_FORMAT = "%b %d %H:%M"


def run(arguments: Arguments) -> int:
    """Send the signed request, print the commands and jobs, and return the exit status."""
    view = RunningView(arguments)
    RunningQuery(arguments, view).send()
    return view.exit_status()


class RunningQuery(SignedOrRollingQuery):
    """Asks the members for their commands, and then the daemon for the jobs, because a prompt may take long."""

    def __init__(self, arguments: Arguments, view: RunningView) -> None:
        super().__init__(QueryOptions(arguments), EXEC_QUERY, LIST_PAYLOAD, view=view)
        self._running_view = view

    def _run_operation(self, targets: Targets) -> QuerySummary:
        summary = super()._run_operation(targets)
        self._running_view.read_jobs(self._sender.client)
        return summary


class RunningView(View):
    """Prints the commands and jobs at the end. A member is idle only if it has sent an empty list and runs no job."""

    holds_outputs = True

    def __init__(self, arguments: Arguments) -> None:
        super().__init__()
        self._arguments = arguments
        self._lists: dict[str, list[RunningCommand]] = {}
        self._errors: dict[str, str] = {}
        self._jobs: list[Job] = []
        self._status = Exit.OK

    def read_jobs(self, client: Client) -> None:
        """Note the jobs. If that fails, the members without commands are unknown instead of idle."""
        try:
            self._jobs = read_jobs(client)
        except ClientError as error:
            for name in [name for name, commands in self._lists.items() if not commands]:
                del self._lists[name]
                self._errors[name] = f"its jobs cannot be listed: {error}"

    def add(self, arrival: Arrival) -> None:
        answer = arrival.answer
        if answer.ack:
            return
        if (commands := decode_list(answer.payload or b"")) is not None:
            self._lists[answer.node] = commands
        elif answer.failed:
            self._errors[answer.node] = to_text(answer.payload or b"").strip() or describe_failure(answer)
        else:
            self._errors[answer.node] = "its list is incomplete" if answer.left_out else "its handler has no signers"

    def finish(self, summary: QuerySummary, duration_ms: float) -> None:
        unknown = self._unknown_members(summary)
        names = sorted(self._lists, key=name_order)
        jobs = [job for job in self._jobs if job.running_on in self._lists or job.running_on in unknown]
        jobs.sort(key=lambda job: (name_order(job.running_on), job.started))
        busy = {job.running_on for job in jobs}
        idle = [name for name in names if not self._lists[name] and name not in busy]
        commands = [(name, command) for name in names for command in self._lists[name]]
        if self._arguments.json:
            write_pieces([json_text(_document(commands, jobs, idle, unknown))])
        else:
            tables = filter(None, [self._table(commands), self._job_table(jobs)])
            write_pieces(["\n".join(tables), _footer(idle, unknown)])
        if isinstance(summary.interruption, Exception):
            warn(str(summary.interruption))
        if isinstance(summary.interruption, KeyboardInterrupt):
            self._status = Exit.INTERRUPTED
        elif not summary.has_live_members():
            warn("no live member matches")
            self._status = Exit.NO_MATCH
        elif summary.missed or unknown.keys() - summary.not_alive:
            self._status = Exit.PARTIAL

    def exit_status(self) -> int:
        return self._status

    def _unknown_members(self, summary: QuerySummary) -> dict[str, str]:
        """Return the reason for each selected member without a list. A command can outlive its daemon and handler."""
        reasons = {
            **dict.fromkeys([*summary.acked, *summary.unsuccessful(True)], "it has not responded"),
            **dict.fromkeys(summary.unsupported, "it runs Serf"),
            **dict.fromkeys(summary.no_handler, "it has no handler for query:exec"),
            **dict.fromkeys(summary.not_alive, "it is not alive"),
            **self._errors,
        }
        for job in self._jobs:
            if job.state == JobStatus.UNKNOWN and job.started_on in reasons:
                reasons[job.started_on] += f", and may still be running the job {job.name}"
        return {name: reasons[name] for name in sorted(reasons.keys() - self._lists, key=name_order)}

    def _table(self, commands: list[tuple[str, RunningCommand]]) -> str:
        """Return a row for each command, oldest first, with all of its members and its earliest start."""
        groups: dict[tuple[str, str, str], dict[str, int]] = {}
        for name, each in sorted(commands, key=lambda pair: pair[1].started):
            groups.setdefault((each.run_id, each.signer, each.command), {})[name] = each.started
        rows = []
        for (run_id, signer, command), starts in groups.items():
            started = strftime(TIME_FORMAT, localtime(min(starts.values())))
            rows.append([*map(printable, (run_id, fold(starts), signer, started, command.replace("\n", "; ")))])
        heading = ["ID", "MEMBERS", "SIGNER", "STARTED", "COMMAND"]
        roles = [KEEP, TEXT, KEEP, WHOLE, TEXT]
        return table(heading, rows, roles=roles, arguments=self._arguments) if rows else ""

    def _job_table(self, jobs: list[Job]) -> str:
        """Return a row for each job, oldest first."""
        rows = [
            [printable(job.name), printable(job.running_on), strftime(TIME_FORMAT, localtime(job.started))]
            for job in sorted(jobs, key=lambda job: job.started)
        ]
        heading = ["JOB", "MEMBER", "STARTED"]
        return table(heading, rows, roles=[KEEP, TEXT, WHOLE], arguments=self._arguments) if rows else ""


def _footer(idle: list[str], unknown: dict[str, str]) -> str:
    by_reason: dict[str, list[str]] = {}
    for name, reason in unknown.items():
        by_reason.setdefault(reason, []).append(name)
    lines = [f"idle: {names_in_sentence(idle)}\n"] if idle else []
    lines += [f"unknown: {names_in_sentence(names)} ({printable(reason)})\n" for reason, names in by_reason.items()]
    return fit_prose("".join(lines))


def _document(
    commands: list[tuple[str, RunningCommand]], jobs: list[Job], idle: list[str], unknown: dict[str, str]
) -> object:
    return {
        "commands": [
            {"node": name, "id": run_id, "signer": signer, "started": rfc3339(started), "command": command}
            for name, (run_id, signer, started, command) in commands
        ],
        "jobs": [{"node": job.running_on, "name": job.name, "started": rfc3339(job.started)} for job in jobs],
        "idle": idle,
        "unknown": [{"node": name, "why": reason} for name, reason in unknown.items()],
    }
