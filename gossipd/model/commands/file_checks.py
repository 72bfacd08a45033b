"""The rules that the --check commands of `render` and `copy` share.

The *candidate* is the file for which {} stands. It lies beside the destination, so that relative includes work. Its
name begins with a dot, so that `*.conf` does not match it, and ends like the destination's, from which checkers infer
the format.
"""

from __future__ import annotations

from gossipd.model.commands.shell import REDIRECTION_WARNING, has_bash_redirection, is_script_misread

PLAIN_CHARACTERS = "A-Za-z0-9._+@-"  # A candidate's name has only these, so that it needs no quoting.
NAME_END_LENGTH_MAX = 200  # This much of the destination's name is kept, which leaves room for a prefix.
# The name of a systemd unit selects its drop-ins and its partner. Its candidate therefore has that name, in a hidden
# directory, and SYSTEMD_UNIT_PATH leads to the destination's directory.
UNIT_SUFFIXES = (".service", ".socket", ".timer", ".path", ".target", ".slice", ".mount", ".automount", ".swap")


def check_shell(command: str) -> str:
    """Return the shell for a check. /bin/sh takes its place where it is not installed."""
    return "bash" if has_bash_redirection(command) else "/bin/sh"


def check_warning(command: str) -> str:
    """Return a warning if a shell may run the check in the background, and otherwise ""."""
    if is_script_misread(command):
        return f"--check {REDIRECTION_WARNING}"
    if has_bash_redirection(command):
        return (
            "--check has &>, so it runs with bash; where that is missing, /bin/sh may run it in the background, and it "
            "then always succeeds; write >FILE 2>&1"
        )
    return ""
