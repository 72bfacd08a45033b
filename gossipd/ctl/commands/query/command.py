"""`gossipctl query`: runs a query as the options say, explains its results, and decides the exit status."""

from __future__ import annotations

import sys
from math import inf
from time import monotonic

from gossipd.base.cpython import signal
from gossipd.client.operations.query import run_at_once
from gossipd.client.operations.query_sender import QuerySender, Request
from gossipd.client.operations.query_summary import QuerySummary
from gossipd.client.operations.signing_errors import SigningError
from gossipd.client.operations.targets import Targets, UnknownTargets
from gossipd.ctl.cli.arguments import Arguments, UsageError
from gossipd.ctl.cli.payload import read_payload
from gossipd.ctl.cli.spec_types import FOLD, JSON, JSONL
from gossipd.ctl.commands.query.options import QueryOptions
from gossipd.ctl.commands.query.preload import preload
from gossipd.ctl.commands.query.reporter import Reporter
from gossipd.ctl.commands.query.selection import select_targets
from gossipd.ctl.commands.query.views import TextView, View, clause
from gossipd.ctl.connection import connect
from gossipd.ctl.text.names import names_in_sentence
from gossipd.ctl.text.output import CommandFailed, Exit, warn, warn_verbatim
from gossipd.ctl.text.progress import Progress

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable

SIGNAL_COPY_S = 0.1  # a signal that follows another within this time is not a second Ctrl-C


def run(arguments: Arguments) -> int:
    """Send the query, print the responses and a summary, and return the exit status."""
    options = QueryOptions(arguments)
    payload = read_payload(arguments)
    return run_query(arguments, options, arguments.words[0], payload, typed_payload=payload)


def run_query(
    arguments: Arguments,
    options: QueryOptions,
    name: str,
    payload: bytes | None,
    typed_payload: bytes | None,
    create_sender: Callable[[Request, View, Reporter], QuerySender] | None = None,
    own_view: View | None = None,
) -> int:
    """Do the work of `run`, for the other commands too. The command that resumes a run repeats `typed_payload`.

    `create_sender` is for a request that takes more than one query. `own_view` explains the results itself, and
    decides the exit status.
    """
    preload(is_rolling=options.plan is not None, is_signed=options.is_signed)
    request = options.request(name, payload)
    if arguments.flag("dry_run") and not options.is_diff:
        return _dry_run(arguments, options, request)
    reporter = Reporter()
    view = own_view or _choose_view(arguments, options, name, reporter.progress)
    if create_sender:
        sender = create_sender(request, view, reporter)
    else:
        sender = QuerySender(lambda: connect(arguments), request, view)
    with sender:
        _interrupt_on_signals()
        with reporter.progress:
            targets = select_targets(arguments, options, sender.client)
            view.expect(targets)
            view.start(sender)
            reporter.watch(sender, targets)
            summary = _send(arguments, options, sender, targets, reporter)
    view.finish(summary, sender.elapsed_ms())
    view.explain_incomplete_outputs()
    _explain_refusals(sender, summary)
    if own_view:
        return own_view.exit_status()
    if options.is_cancel:
        return _explain_cancel(summary)
    _explain_members_that_ran_nothing(options, summary)
    _explain_missing_results(arguments, options, summary, sender, targets.member_names)
    if isinstance(summary.interruption, SigningError):
        failure = _signing_failure(summary.interruption, options)
        warn(failure.text, failure.command)
    elif isinstance(summary.interruption, Exception):
        warn(str(summary.interruption))
    if options.plan:
        from gossipd.ctl.commands.query.resume import StoppedRun

        # The command that resumes the run has no filters, so it must not name a dead member that lacks the tag.
        names = targets.member_names.difference(targets.selected_by_accident() if options.is_exec else ())
        StoppedRun(arguments, options, summary).report(typed_payload, names, targets.nodes or ())
    if isinstance(summary.interruption, KeyboardInterrupt):
        return Exit.INTERRUPTED
    return view.exit_status() or _exit_status(options, summary, targets.filter_error)


def _dry_run(arguments: Arguments, options: QueryOptions, request: Request) -> int:
    from gossipd.ctl.commands.query.dry_run import show_batches

    return show_batches(arguments, options, request)


def _choose_view(arguments: Arguments, options: QueryOptions, name: str, progress: Progress) -> View:
    """Return the view that the options select. Only its own module is imported, which keeps the start fast."""
    output_format = arguments.text("output") or (FOLD if options.is_exec else "")
    if arguments.flag("follow"):
        from gossipd.ctl.commands.query.follow_view import FollowView

        return FollowView(progress)
    if directory := arguments.text("output_dir"):
        from gossipd.ctl.commands.query.directory_view import DirectoryView

        return DirectoryView(directory, options.ack)
    if output_format == FOLD:
        from gossipd.ctl.commands.query.fold_view import FoldView

        return FoldView(options.ack)
    if output_format in (JSON, JSONL):
        from gossipd.ctl.commands.query.json_views import JsonLinesView, JsonView

        return JsonView(name) if output_format == JSON else JsonLinesView(progress)
    if sys.stdout.isatty():
        from gossipd.ctl.commands.query.member_lines import TerminalTextView

        return TerminalTextView(progress, options.ack)
    return TextView(progress, options.ack)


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


def _send(
    arguments: Arguments, options: QueryOptions, sender: QuerySender, targets: Targets, reporter: Reporter
) -> QuerySummary:
    """Send the query at once or in batches. Raises ClientError, CommandFailed or UsageError if it cannot be sent."""
    try:
        if options.plan:
            from gossipd.client.operations.rolling import run_in_batches

            return run_in_batches(sender, targets, options.plan, reporter.report)
        gaps_in_ranges = set(targets.unknown_names) - set(arguments.texts("node"))
        return run_at_once(sender, targets, reporter.report, skipped=gaps_in_ranges)
    except UnknownTargets as error:
        if options.plan:
            raise UsageError(f"option --batch: {error}") from None
        raise UsageError(
            f"option --tag: cannot determine which members match, and a signature names them: {error.filter_error}"
        ) from None
    except SigningError as error:
        raise _signing_failure(error, options) from None


def _signing_failure(error: SigningError, options: QueryOptions) -> CommandFailed:
    from gossipd.ctl.commands.query.signing_advice import signing_failure

    return signing_failure(error, options.key_source)


def _explain_members_that_ran_nothing(options: QueryOptions, summary: QuerySummary) -> None:
    """Warn of the rows of the summary that look harmless, but mean that the command has not done its job."""
    if summary.unsupported:
        warn(
            f"{clause(summary.unsupported, 'runs', 'run')} Serf or an earlier gossipd, and ran nothing: "
            "those cannot receive a signed or large query"
        )
    if options.is_exec and summary.no_handler:
        warn(
            f"not run: {clause(summary.no_handler, 'has', 'have')} no handler for query:exec; to add one, see:",
            "gossipctl exec --help",
        )


def _explain_refusals(sender: QuerySender, summary: QuerySummary) -> None:
    if sender.was_refused and summary.signing_key:
        from gossipd.ctl.commands.query.refusals import list_keys

        list_keys(summary.signing_key)


def _explain_missing_results(
    arguments: Arguments, options: QueryOptions, summary: QuerySummary, sender: QuerySender, member_names: set[str]
) -> None:
    """Say where the script is still running, because Ctrl-C and --timeout look as if they had cancelled it."""
    clauses = []
    unsure = summary.unknown + (summary.no_ack or [])
    if summary.no_result:
        clauses.append(f"is still running on {names_in_sentence(summary.no_result)}")
    if (summary.interruption or options.is_signed) and unsure:
        clauses.append(f"may still be running on {names_in_sentence(unsure)}")
    if clauses and (summary.interruption or sender.has_timed_out):
        what = "command" if options.is_exec else "script"
        warn(f"not cancelled: gossipctl has only stopped waiting, and the {what} {', and '.join(clauses)}")
        if options.is_exec:
            from gossipd.ctl.commands.query.resume import cancel_command

            warn_verbatim(
                "To cancel:", cancel_command(arguments, sender.request.run_id, summary.no_result + unsure, member_names)
            )
    elif options.is_signed and summary.unknown:
        warn(f"{names_in_sentence(summary.unknown)} reported no result, so the script may or may not have run there")


def _explain_cancel(summary: QuerySummary) -> int:
    """Say where a cancel has ended nothing, and return its exit status. Such a member sends no output."""
    if isinstance(summary.interruption, Exception):
        warn(str(summary.interruption))
    if doubtful := summary.failed + summary.no_result + summary.unknown + (summary.no_ack or []) + summary.missed:
        warn(f"not cancelled: the command may still be running on {names_in_sentence(doubtful)}")
        return Exit.INTERRUPTED if isinstance(summary.interruption, KeyboardInterrupt) else Exit.PARTIAL
    if summary.not_alive:
        warn(f"{clause(summary.not_alive, 'is', 'are')} not alive, so the command may still be running there")
    if not summary.answered:
        warn(
            "no selected live member is running a command with this ID; stop a run that is between batches with Ctrl-C"
        )
        return Exit.NO_MATCH
    if summary.done:
        warn(f"note: the command was not running on {names_in_sentence(summary.done)}")
    return Exit.OK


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
    has_run = summary.answered or summary.done or summary.unknown
    if options.is_exec and not has_run:
        return Exit.NO_MATCH
    if summary.no_handler and options.requires_handler:
        return Exit.PARTIAL
    if has_run:
        return Exit.OK
    warn("no member has a handler for this query")
    return Exit.NO_MATCH
