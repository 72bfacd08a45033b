"""`gossipctl cancel`: ends a command that `gossipctl exec` has started."""

from __future__ import annotations

from gossipd.ctl.cli.arguments import Arguments, UsageError
from gossipd.ctl.commands.query.command import run_query
from gossipd.ctl.commands.query.options import QueryOptions
from gossipd.model.exec_payload import cancel_payload
from gossipd.model.handlers import EXEC_QUERY, RUN_ID_DIGITS, is_run_id


def run(arguments: Arguments) -> int:
    """Send the signed cancel, and return the exit status."""
    run_id = arguments.words[0].strip().lower().removeprefix("id=")
    if not is_run_id(run_id):
        raise UsageError(
            f"cancel: {arguments.words[0]!a} is not the ID of a command, which has {RUN_ID_DIGITS} hexadecimal "
            "digits; to find it, run:",
            "gossipctl running",
        )
    return run_query(arguments, QueryOptions(arguments), EXEC_QUERY, cancel_payload(run_id), typed_payload=None)
