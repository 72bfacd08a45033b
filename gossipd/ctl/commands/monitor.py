"""`gossipctl monitor`: follows the daemon's log."""

from __future__ import annotations

import sys

from gossipd.base.text import printable
from gossipd.client.blocking import ConnectionLost
from gossipd.ctl.cli.arguments import Arguments
from gossipd.ctl.connection import connect
from gossipd.ctl.text.output import CommandFailed, Exit
from gossipd.ctl.text.progress import exit_when_reader_closes

SERF_LEVEL_NAMES = {"warning": "warn", "error": "err"}  # the levels that the RPC protocol spells differently


def run(arguments: Arguments) -> int:
    """Print log lines until the command is interrupted or the daemon stops, and return the exit status."""
    level = arguments.text("level") or "info"
    with connect(arguments) as client:
        exit_when_reader_closes()
        try:
            for line in client.logs(SERF_LEVEL_NAMES.get(level, level)):
                sys.stdout.write("\n".join(map(printable, line.split("\n"))) + "\n")
                sys.stdout.flush()
        except KeyboardInterrupt:
            pass
        except ConnectionLost as error:
            raise CommandFailed(Exit.UNREACHABLE, str(error)) from None
    return Exit.OK
