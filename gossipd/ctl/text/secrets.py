"""Prepares standard output for a key, an invitation or another secret."""

from __future__ import annotations

from gossipd.ctl.text.output import CommandFailed, Exit
from gossipd.files.secret_output import close_output_to_others


def require_private_output(group: str = "") -> None:
    """Do what `close_output_to_others` does. Raises CommandFailed if that is not possible."""
    if error := close_output_to_others(group):
        raise CommandFailed(Exit.ERROR, error)
