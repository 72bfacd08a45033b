"""`gossipctl reset-failed`: dismisses the trouble of a job, of a run for a user event, or of a service that is gone."""

from __future__ import annotations

from gossipd.ctl.cli.arguments import Arguments, UsageError
from gossipd.ctl.connection import connect
from gossipd.ctl.text.output import CommandFailed, Exit, show


def run(arguments: Arguments) -> int:
    if arguments.words == [""]:
        raise UsageError("the name is empty")
    name = arguments.words[0] if arguments.words else ""
    with connect(arguments) as client:
        names = client.reset_failed(name)
    if not names:
        what = "no job, event or service" + (f" named {name!r}" if name else "")
        error = f"{what} has a trouble that this member can dismiss. To see all troubles, run:"
        raise CommandFailed(Exit.NO_MATCH, error, "gossipctl status")
    show(arguments, {"names": names}, f"reset: {', '.join(names)}\n")
    return Exit.OK
