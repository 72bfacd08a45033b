"""`gossipctl exec`: sends a shell command to members, as the signed query "exec"."""

from __future__ import annotations

from gossipd.ctl.arguments import Arguments
from gossipd.ctl.commands.query import command
from gossipd.ctl.spec_types import FOLD


def run(arguments: Arguments) -> int:
    """Turn the command line into that of the equivalent `gossipctl query`, run that, and return the exit status."""
    arguments.words = ["exec", " ".join(arguments.words)]
    arguments.values["sign"] = True
    if not arguments.text("output_dir"):
        arguments.values.setdefault("output", FOLD)
    return command.run(arguments)
