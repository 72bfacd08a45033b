"""`gossipctl event`: sends a user event to all members. The command that follows events is in `events/`."""

from __future__ import annotations

from gossipd.ctl.cli.arguments import Arguments, UsageError
from gossipd.ctl.cli.payload import read_payload
from gossipd.ctl.connection import connect
from gossipd.ctl.text.output import Exit, show
from gossipd.text import printable


def run(arguments: Arguments) -> int:
    """Send the event and return the exit status."""
    if arguments.flag("coalesce") and arguments.flag("no_coalesce"):
        raise UsageError("--coalesce and --no-coalesce cannot be combined")
    name = arguments.words[0]
    payload = read_payload(arguments)
    with connect(arguments) as client:
        client.send_event(name, payload, coalesce=not arguments.flag("no_coalesce"))
    show(arguments, {"name": name}, f"event '{printable(name)}' sent\n")
    return Exit.OK
