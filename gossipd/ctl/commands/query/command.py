"""`gossipctl query`: sends a query to all selected members at once or in batches, and decides the exit status."""

from __future__ import annotations

from gossipd.client.blocking import ClientError
from gossipd.ctl.arguments import Arguments, UsageError
from gossipd.ctl.commands.query.runner import Interruption, QueryRunner
from gossipd.ctl.commands.query.summary import QuerySummary, Targets
from gossipd.ctl.output import Exit, pluralize, printable, warn, warn_verbatim
from gossipd.text import to_bytes, to_text

BATCH_MAX = 65536  # the upper limit of --batch N


def run(arguments: Arguments) -> int:
    """Send the query, print the responses and a summary, and return the exit status."""
    nodes = arguments.texts("node")
    tags = arguments.tag_filters()
    batch = arguments.text("batch")
    require_handler = arguments.flag("require_handler")
    if (batch or require_handler) and arguments.flag("no_ack"):
        raise UsageError(f"{'--batch' if batch else '--require-handler'} and --no-ack cannot be combined")
    if arguments.text("output_dir") and arguments.text("output"):
        raise UsageError("--output-dir and --output cannot be combined")
    summary = QuerySummary()
    with QueryRunner(arguments) as runner:
        targets = Targets(runner.client, nodes, tags)
        runner.member_count = len(targets.alive)
        arguments.check_names(targets.unknown_names, "--node")
        if targets.filtered_out and not targets.filter_error:
            arguments.warn(f"not queried, because --tag does not match: {', '.join(targets.filtered_out)}")
        if batch and targets.filter_error:
            raise UsageError(f"option --batch: cannot determine which members match: {targets.filter_error}")
        if batch:
            interruption = _run_batches(runner, batch, targets.alive, summary, require_handler)
        else:
            result = runner.run(nodes, tags)
            interruption = result.interruption
            expected = result.silent
            if expected is None and not targets.filter_error:
                expected = targets.alive
            summary.add(result.query, expected)
    summary.add_not_alive(targets.not_alive)
    # A member that is not alive counts as a failure only if it was named, or if a batched run should include it.
    if nodes:
        missed = summary.not_alive
    elif batch:
        missed = targets.expected_back
    else:
        missed = []
    runner.show_summary(summary)
    if isinstance(interruption, ClientError):
        warn(str(interruption))
    remaining = summary.unsuccessful(require_handler) + missed + summary.not_asked
    if batch and remaining:
        reason = _stop_reason(summary, missed, require_handler)
        warn_verbatim(f"stopped: {reason}. To resume: {_resume_command(arguments, runner.payload, remaining)}")
    if isinstance(interruption, KeyboardInterrupt):
        return Exit.INTERRUPTED
    if runner.lost_output:
        return Exit.ERROR
    incomplete = bool(interruption or missed or ((batch or require_handler) and remaining))
    return _exit_status(summary, incomplete, targets.filter_error)


def _run_batches(
    runner: QueryRunner, batch: str, members: list[str], summary: QuerySummary, require_handler: bool
) -> Interruption | None:
    """Query the `members` one batch at a time, and stop after a batch in which a member does not succeed.

    `batch` is the value of --batch. The results go into `summary`. Returns the exception that ended the run early, if
    any. Raises ClientError if a query cannot be sent before any member has acknowledged one.
    """
    size = _batch_size(batch, len(members))
    waiting = members
    number = 0
    interruption: Interruption | None = None
    while waiting and interruption is None and not summary.unsuccessful(require_handler):
        names = waiting[:size]
        number += 1
        try:
            result = runner.run(names, {}, f"batch {number} of {_divide_rounding_up(len(members), size)}")
            interruption = result.interruption
            summary.add(result.query, names)
            waiting = waiting[size:]
        except KeyboardInterrupt as interrupt:  # it arrived between two queries
            interruption = interrupt
        except ClientError as error:  # for example, the names are too long for one query
            if not summary.acked:
                raise
            interruption = error
    summary.add_not_asked(waiting)
    return interruption


def _batch_size(text: str, member_count: int) -> int:
    """Return the members per batch for a --batch value: a number, or a percentage rounded up. Raises UsageError."""
    is_percentage = text.endswith("%")
    number = text.removesuffix("%")
    maximum = 100 if is_percentage else BATCH_MAX
    if not (number.isascii() and number.isdigit() and len(number) < 9 and 0 < int(number) <= maximum):
        raise UsageError(f"option --batch: {text!r} is not a number of members like 2, or a percentage like 25%")
    return _divide_rounding_up(member_count * int(number), 100) if is_percentage else int(number)


def _divide_rounding_up(dividend: int, divisor: int) -> int:
    return (dividend + divisor - 1) // divisor


def _stop_reason(summary: QuerySummary, missed: list[str], require_handler: bool) -> str:
    """Return why a batched run is incomplete, such as "web3 failed", as printable text.

    `missed` names the members that should have been queried but are not alive.
    """
    # Each group is a list of names, and what to say about one member and about several.
    groups = (
        (summary.failed, "failed", "failed"),
        (summary.no_result, "sent no result", "sent no result"),
        (summary.unknown, "did not report a result", "did not report a result"),
        (summary.no_ack, "did not acknowledge", "did not acknowledge"),
        (summary.no_handler if require_handler else [], "has no handler", "have no handler"),
        (missed, "is not alive", "are not alive"),
    )
    clauses = [
        f"{', '.join(sorted(names))} {singular if len(names) == 1 else plural}"
        for names, singular, plural in groups
        if names
    ]
    return printable("; ".join(clauses)) or f"{pluralize(len(summary.not_asked), 'member')} not queried"


def _resume_command(arguments: Arguments, payload: bytes | None, nodes: list[str]) -> str:
    """Return a shell command line that repeats this query for the members in `nodes` only."""
    words = ["gossipctl", "query"]
    for key in ("rpc_socket", "rpc_addr", "batch", "timeout", "relay_factor", "output"):
        if arguments.text(key):
            words += ["--" + key.replace("_", "-"), arguments.text(key)]
    if arguments.flag("require_handler"):
        words.append("--require-handler")
    words += [*(f"--node={node}" for node in nodes), "--", arguments.words[0]]
    if payload:
        words.append(to_text(payload))
    return " ".join(map(_shell_quote, words))


def _shell_quote(word: str) -> str:
    """Quote `word` for a shell, using the $'...' form if it contains characters that are not printable."""
    from shlex import quote

    if word.isprintable():
        return quote(word)
    raw = to_bytes(word).replace(b"\\", rb"\\").replace(b"'", rb"\'")
    return "$'" + "".join(chr(byte) if 32 <= byte < 127 else f"\\x{byte:02x}" for byte in raw) + "'"


def _exit_status(summary: QuerySummary, incomplete: bool, filter_error: str) -> int:
    """Return the exit status for a finished query, with a warning if the summary alone does not explain it.

    `incomplete` means that the command did not do all that its options demand, even if no handler failed.
    """
    if summary.no_ack is None:
        warn(f"cannot determine which members match: {filter_error}")
        return Exit.PARTIAL
    if not summary.has_live_members():
        warn("no live member matches")
        return Exit.NO_MATCH
    if summary.failed or summary.no_result or summary.no_ack or incomplete:
        return Exit.PARTIAL
    if summary.answered or summary.done or summary.unknown:
        return Exit.OK
    warn("no member has a handler for this query")
    return Exit.NO_MATCH
