"""`gossipctl query`: sends a query to all selected members at once or in batches, and decides the exit status."""

from __future__ import annotations

from gossipd.ctl.cli.arguments import Arguments, UsageError
from gossipd.ctl.commands.query.names import clause, expand_nodes, list_names, unmatched_nodes
from gossipd.ctl.commands.query.options import QueryOptions
from gossipd.ctl.commands.query.runner import Interruption, QueryRunner
from gossipd.ctl.commands.query.summary import QuerySummary, Targets
from gossipd.ctl.text.output import CommandFailed, Exit, warn
from gossipd.ctl.text.progress import Progress

TYPE_CHECKING = False
if TYPE_CHECKING:  # it is slow to import, and most queries are not signed
    from gossipd.ctl.commands.query.signer import Signer

EXEC_HANDLER_ADVICE = "no handler for query:exec; to add one, see: gossipctl exec --help"


def run(arguments: Arguments) -> int:
    """Send the query, print the responses and a summary, and return the exit status."""
    return run_query(arguments, QueryOptions(arguments))


def run_query(arguments: Arguments, options: QueryOptions) -> int:
    """Do the work of `run`, for `exec` as well. `arguments.words` holds the query's name and its payload."""
    summary = QuerySummary()
    wait_clauses: list[str] = []
    interruption: Interruption | CommandFailed | None
    with QueryRunner(arguments) as runner:
        nodes = expand_nodes(arguments.texts("node"), runner.client)
        targets = Targets(runner.client, nodes, options.tags)
        runner.expect(targets)
        with Progress(None):
            _check_targets(arguments, options, targets)
        signer = _make_signer(arguments, options, runner) if options.is_signed and targets.alive else None
        if options.batch:
            from gossipd.ctl.commands.query.batches import BatchedRun

            batched = BatchedRun(arguments, options, runner, signer, summary)
            batched.run(targets)
            interruption = batched.interruption
            wait_clauses = batched.wait_clauses
        elif options.is_signed:
            interruption = _run_signed(runner, signer, bool(nodes), options, targets, summary)
        else:
            interruption = _run_unsigned(runner, nodes, arguments, options, targets, summary)
    summary.add_not_alive(targets.not_alive, targets.unlisted)
    # A member that is not alive counts as a failure only if it was named, or if a batched run should include it.
    if nodes:
        missed = summary.not_alive
    elif options.batch:
        missed = targets.expected_back
    else:
        missed = []
    runner.show_summary(summary)
    _explain_members_that_ran_nothing(options, summary)
    if isinstance(interruption, Exception):
        warn(str(interruption))
    if options.batch:
        from gossipd.ctl.commands.query.resume import StoppedRun

        StoppedRun(arguments, options, summary, missed, wait_clauses).report(runner.payload, targets.member_names)
    if isinstance(interruption, KeyboardInterrupt):
        return Exit.INTERRUPTED
    if runner.lost_output:
        return Exit.ERROR
    return _exit_status(options, summary, bool(interruption or missed), targets.filter_error)


def _check_targets(arguments: Arguments, options: QueryOptions, targets: Targets) -> None:
    """Warn of probable errors in the selection. Raises UsageError if the query needs a list that gossipctl lacks."""
    warning_count = len(arguments.warnings)
    arguments.check_names(targets.unknown_names, "--node")
    is_explained = len(arguments.warnings) > warning_count
    suggestion = _suggest_members(arguments, targets) if targets.unknown_names and not is_explained else ""
    if suggestion or (targets.unknown_names and (options.is_signed or options.is_paced)):
        advice = suggestion or "; see: gossipctl members"
        arguments.warn(f"no member is named {list_names(targets.unknown_names)}{advice}")
    if not targets.filter_error:
        if targets.filtered_out:
            arguments.warn(f"not queried, because --tag does not match: {list_names(targets.filtered_out)}")
    elif options.batch:
        raise UsageError(f"option --batch: cannot determine which members match: {targets.filter_error}")
    elif options.is_signed:
        raise UsageError(
            f"option --tag: cannot determine which members match, and a signature names them: {targets.filter_error}"
        )


def _suggest_members(arguments: Arguments, targets: Targets) -> str:
    """Return the suggestion for the values of --node that match nothing. A range with gaps is not a mistake."""
    from gossipd.ctl.member_names import suggest_members

    return suggest_members(unmatched_nodes(arguments.texts("node"), targets.member_names), targets.member_names)


def _make_signer(arguments: Arguments, options: QueryOptions, runner: QueryRunner) -> Signer:
    from gossipd.ctl.commands.query.signer import Signer

    return Signer(runner.client, arguments, options, runner.payload or b"")


def _run_signed(
    runner: QueryRunner,
    signer: Signer | None,
    has_names: bool,
    options: QueryOptions,
    targets: Targets,
    summary: QuerySummary,
) -> Interruption | None:
    """Send a signed query to all live targets at once. `signer` is None if there are none."""
    if signer is None:
        return None
    signer.sign(targets.alive)
    result = runner.run(targets.alive if has_names else [], options.tags, signature=signer.signature)
    # The daemon does not expect an answer from a member that has failed while the user was at a prompt.
    summary.add(result.query, list(dict.fromkeys([*targets.alive, *(result.silent or ())])))
    return result.interruption


def _run_unsigned(
    runner: QueryRunner,
    nodes: list[str],
    arguments: Arguments,
    options: QueryOptions,
    targets: Targets,
    summary: QuerySummary,
) -> Interruption | None:
    """Send a query to all selected members at once."""
    # A name that was typed may belong to a member that the daemon has not learned of. The gaps of a range are not sent.
    gaps = set(targets.unknown_names) - set(arguments.texts("node"))
    recipients = [name for name in nodes if name not in gaps]
    if nodes and not recipients:  # a query without names would go to all members
        return None
    result = runner.run(recipients, options.tags)
    expected = result.silent
    if expected is None and not targets.filter_error:
        expected = targets.alive
    summary.add(result.query, expected)
    return result.interruption


def _explain_members_that_ran_nothing(options: QueryOptions, summary: QuerySummary) -> None:
    """Warn of the rows of the summary that look harmless, but mean that the command has not done its job."""
    if summary.unsupported:
        warn(
            f"{clause(summary.unsupported, 'runs', 'run')} Serf or an earlier gossipd, and ran nothing: "
            "those cannot receive a signed or large query"
        )
    if options.is_exec and summary.no_handler:
        warn(f"not run: {clause(summary.no_handler, 'has', 'have')} {EXEC_HANDLER_ADVICE}")
    if options.is_signed and summary.unknown:
        warn(f"{list_names(summary.unknown)} reported no result, so the script may or may not have run there")


def _exit_status(options: QueryOptions, summary: QuerySummary, is_incomplete: bool, filter_error: str) -> int:
    """Return the exit status for a finished query, with a warning if the summary alone does not explain it.

    `is_incomplete` means that the query was interrupted, or that a member which counts is not alive.
    """
    if summary.no_ack is None:
        warn(f"cannot determine which members match: {filter_error}")
        return Exit.PARTIAL
    if not summary.has_live_members():
        warn("no live member matches")
        return Exit.NO_MATCH
    failures = (summary.failed, summary.no_result, summary.no_ack, summary.unsupported)
    if is_incomplete or any(failures) or summary.not_asked or summary.not_back:
        return Exit.PARTIAL
    if summary.unknown and (options.batch or options.requires_handler or options.is_signed):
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
