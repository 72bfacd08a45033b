"""`gossipctl reload`: makes the daemon reload its settings."""

from __future__ import annotations

from gossipd.client.blocking import ClientError
from gossipd.ctl.cli.arguments import Arguments
from gossipd.ctl.connection import connect
from gossipd.ctl.text.output import Exit, show_message, warn


def run(arguments: Arguments) -> int:
    """Request the reload, show which settings were applied and which need a restart, and return the exit status."""
    with connect(arguments) as client:
        try:
            result = client.reload()
        except ClientError as error:
            if arguments.json or type(error) is not ClientError:
                raise
            for line in str(error).splitlines():  # the daemon sends one line for each error in the settings
                warn(line)
            return Exit.ERROR
    lines = [
        f"{label}: {', '.join(names)}\n"
        for label, names in (("applied", result.applied), ("needs a restart", result.needs_restart))
        if names
    ]
    show_message(
        arguments,
        {"applied": result.applied, "needs_restart": result.needs_restart, "warnings": result.warnings},
        "".join(lines) or "nothing changed\n",
    )
    if not arguments.json:
        for warning in result.warnings:
            warn(f"warning: {warning}")
    return Exit.OK
