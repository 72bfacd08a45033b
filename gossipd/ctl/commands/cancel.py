"""`gossipctl cancel`: ends a command that `gossipctl exec` has started.

The cancel is a signed query (model/commands/exec_payload.py). daemon/handlers/launch/ ends the processes on each
member.
"""

from __future__ import annotations

from gossipd.client.operations.query_summary import QuerySummary
from gossipd.ctl.cli.arguments import Arguments, UsageError
from gossipd.ctl.commands.query.options import QueryOptions
from gossipd.ctl.commands.query.signed_or_rolling import SignedOrRollingQuery
from gossipd.ctl.commands.query.views import clause
from gossipd.ctl.text.names import names_in_sentence
from gossipd.ctl.text.output import Exit, warn
from gossipd.model.commands.exec_payload import cancel_payload
from gossipd.model.commands.handlers import EXEC_QUERY, RUN_ID_DIGITS, is_run_id


def run(arguments: Arguments) -> int:
    """Send the signed cancel, and return the exit status."""
    run_id = arguments.words[0].strip().lower().removeprefix("id=")
    if not is_run_id(run_id):
        raise UsageError(
            f"cancel: {arguments.words[0]!a} is not the ID of a command, which has {RUN_ID_DIGITS} hexadecimal "
            "digits; to find it, run:",
            "gossipctl running",
        )
    _, summary = SignedOrRollingQuery(QueryOptions(arguments), EXEC_QUERY, cancel_payload(run_id)).send()
    return _explain_cancel(summary)


def _explain_cancel(summary: QuerySummary) -> int:
    """Say where a cancel has ended nothing, and return its exit status. Such a member sends no output."""
    if isinstance(summary.interruption, Exception):
        warn(str(summary.interruption))
    if doubtful := summary.failed + summary.no_result + summary.unsure + summary.missed:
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
