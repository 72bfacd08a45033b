"""Runs a plain query, on which the other kinds build: sends it, explains its results, and decides the exit status.

The script of a query may upgrade or remove gossipd on this machine, so gossipctl must not need its files afterwards.
The imports that look unused are those that other modules make only on first use. tests/project/test_query_imports.py
fails if one is missing.
"""

from __future__ import annotations

from math import inf
from time import monotonic

import gossipd.client.serf_errors  # noqa: F401
import gossipd.ctl.text.wrapping  # noqa: F401
from gossipd.base.cpython import signal
from gossipd.client.operations.query import run_unsigned
from gossipd.client.operations.query_sender import QuerySender, Request
from gossipd.client.operations.query_summary import QuerySummary
from gossipd.client.operations.targets import Targets
from gossipd.ctl.cli.spec_types import FOLD, JSON, JSONL
from gossipd.ctl.commands.query.options import QueryOptions
from gossipd.ctl.commands.query.output.dry_run import show_batches
from gossipd.ctl.commands.query.output.fold_view import FoldView
from gossipd.ctl.commands.query.output.text_view import TextView
from gossipd.ctl.commands.query.reporter import Reporter
from gossipd.ctl.commands.query.selection import select_targets
from gossipd.ctl.commands.query.views import View, clause
from gossipd.ctl.connection import connect
from gossipd.ctl.text.names import names_in_sentence
from gossipd.ctl.text.output import CommandFailed, Exit, warn
from gossipd.ctl.text.progress import Progress

SIGNAL_COPY_S = 0.1  # a signal that follows another within this time is not a second Ctrl-C


class PlainQuery:
    """An unsigned query that all selected members get at once. signed_or_rolling.py extends it to the other kinds."""

    def __init__(self, options: QueryOptions, name: str, payload: bytes | None, view: View | None = None) -> None:
        """Connect to the daemon. Without a `view`, the options choose one."""
        self._options = options
        self._reporter = Reporter()
        self._view = view or _choose_view(options, name, self._reporter.progress)
        self._sender = self._create_sender(options.request(name, payload))

    def run(self) -> int:
        """Send the query, print and explain its results, and return the exit status."""
        if self._options.is_dry_run:
            return self._dry_run()
        targets, summary = self.send()
        _explain_members_that_ran_nothing(self._options, summary)
        self._explain_missing_results(targets, summary)
        self._explain_stop(targets, summary)
        if isinstance(summary.interruption, KeyboardInterrupt):
            return Exit.INTERRUPTED
        return self._view.exit_status() or _exit_status(self._options, summary, targets.filter_error)

    def send(self) -> tuple[Targets, QuerySummary]:
        """Send the query and print its results. Raises ClientError, CommandFailed or UsageError if it is not sent."""
        _interrupt_on_signals()
        with self._sender as sender, self._reporter.progress:
            targets = select_targets(self._options, sender.client)
            self._view.expect(targets)
            self._view.start(sender)
            self._reporter.watch(sender, targets)
            summary = self._run_operation(targets)
        self._show_results(summary)
        return targets, summary

    def _show_results(self, summary: QuerySummary) -> None:
        self._view.finish(summary, self._sender.elapsed_ms())
        self._view.explain_incomplete_outputs()

    def _create_sender(self, request: Request) -> QuerySender:
        return QuerySender(lambda: connect(self._options.arguments), request, self._view)

    def _run_operation(self, targets: Targets) -> QuerySummary:
        gaps_in_ranges = set(targets.unknown_names) - set(self._options.arguments.texts("node"))
        return run_unsigned(self._sender, targets, skipped=gaps_in_ranges)

    def _dry_run(self) -> int:
        with self._sender as sender:
            targets = select_targets(self._options, sender.client)
            if not targets.alive:
                raise CommandFailed(Exit.NO_MATCH, "no live member matches")
            self._show_preview(targets)
        return Exit.OK

    def _show_preview(self, targets: Targets) -> None:
        show_batches(self._options, targets, [targets.alive], [])

    def _explain_missing_results(self, targets: Targets, summary: QuerySummary) -> None:
        """Say where the script is still running, because Ctrl-C and --timeout look as if they had cancelled it."""
        clauses = []
        if summary.no_result:
            clauses.append(f"is still running on {names_in_sentence(summary.no_result)}")
        if (summary.interruption or self._options.is_signed) and summary.unsure:
            clauses.append(f"may still be running on {names_in_sentence(summary.unsure)}")
        if clauses and (summary.interruption or self._sender.has_timed_out):
            what = "command" if self._options.is_exec else "script"
            warn(f"not cancelled: gossipctl has only stopped waiting, and the {what} {', and '.join(clauses)}")
            self._offer_cancel(targets, summary.no_result + summary.unsure)
        elif self._options.is_signed and summary.unknown:
            names = names_in_sentence(summary.unknown)
            warn(f"{names} reported no result, so the script may or may not have run there")

    def _offer_cancel(self, targets: Targets, names: list[str]) -> None:
        """Say how to end the script on these members. For a plain query, there is no way."""

    def _explain_stop(self, targets: Targets, summary: QuerySummary) -> None:
        """Say why the query has ended early, if it has."""
        if isinstance(summary.interruption, Exception):
            warn(str(summary.interruption))


def _choose_view(options: QueryOptions, name: str, progress: Progress) -> View:
    """Return the view that the options select. Those that are slow to import are loaded only if they are needed."""
    arguments = options.arguments
    output_format = arguments.text("output") or (FOLD if options.is_exec else "")
    if options.is_dry_run:
        return View()  # there will be no answers, and no directory must be created for them
    if arguments.flag("follow"):
        from gossipd.ctl.commands.query.output.follow_view import FollowView

        return FollowView(progress)
    if directory := arguments.text("output_dir"):
        from gossipd.ctl.commands.query.output.directory_view import DirectoryView

        return DirectoryView(directory, options.ack)
    if output_format in (JSON, JSONL):
        from gossipd.ctl.commands.query.output.json_views import JsonLinesView, JsonView

        return JsonView(name) if output_format == JSON else JsonLinesView(progress)
    return FoldView(options.ack) if output_format == FOLD else TextView(progress, options.ack)


def _interrupt_on_signals() -> None:
    """Treat SIGHUP and SIGTERM like Ctrl-C, so that the summary still says which members are done."""
    interrupted_at = -inf

    def interrupt(signal_number: int, frame: object) -> None:
        nonlocal interrupted_at
        if monotonic() - interrupted_at > SIGNAL_COPY_S:  # wrappers such as `timeout` send a signal twice
            interrupted_at = monotonic()
            raise KeyboardInterrupt

    for number in (signal.SIGHUP, signal.SIGINT, signal.SIGTERM):
        if signal.getsignal(number) != signal.SIG_IGN:  # under nohup, a run must outlast its terminal
            signal.signal(number, interrupt)


def _explain_members_that_ran_nothing(options: QueryOptions, summary: QuerySummary) -> None:
    """Warn of the rows of the summary that look harmless, but mean that the command has not done its job."""
    if summary.unsupported:
        warn(
            f"{clause(summary.unsupported, 'runs', 'run')} Serf, and ran nothing: "
            "its agent cannot receive a signed or large query"
        )
    if options.is_exec and summary.no_handler:
        warn(
            f"not run: {clause(summary.no_handler, 'has', 'have')} no handler for query:exec; to add one, see:",
            "gossipctl exec --help",
        )


def _exit_status(options: QueryOptions, summary: QuerySummary, filter_error: str) -> int:
    """Return the exit status for a finished query, with a warning if the summary alone does not explain it."""
    if summary.no_ack is None:
        warn(f"cannot determine which members match: {filter_error}")
        return Exit.PARTIAL
    if not summary.has_live_members():
        warn("no live member matches")
        return Exit.NO_MATCH
    failures = (summary.failed, summary.no_result, summary.no_ack, summary.unsupported)
    if summary.interruption or summary.missed or any(failures) or summary.not_asked or summary.not_back:
        return Exit.PARTIAL
    if summary.unknown and (options.plan or options.requires_handler or options.is_signed):
        return Exit.PARTIAL
    has_run = summary.answered or summary.done or summary.differs or summary.unknown
    if options.is_exec and not has_run:
        return Exit.NO_MATCH
    if summary.no_handler and options.requires_handler:
        return Exit.PARTIAL
    if has_run:
        return Exit.DIFFERENT if summary.differs else Exit.OK
    warn("no member has a handler for this query")
    return Exit.NO_MATCH
