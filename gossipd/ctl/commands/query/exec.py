"""`gossipctl exec`: sends a shell command to members, as the signed query "exec"."""

from __future__ import annotations

import fcntl
import re
import sys
import termios

from gossipd.ctl.cli.arguments import Arguments, UsageError
from gossipd.ctl.cli.payload import read_payload
from gossipd.ctl.commands.query import command
from gossipd.ctl.commands.query.options import QueryOptions
from gossipd.ctl.text.output import warn
from gossipd.model.handlers import EXEC_QUERY

BYTE_ORDER_MARKS = {b"\xef\xbb\xbf": "UTF-8", b"\xff\xfe": "UTF-16", b"\xfe\xff": "UTF-16"}
INTERPRETER_LINE = re.compile(rb"#![ \t]*(?:\S*/env(?:[ \t]+-\S+)*[ \t]+)?(?:\S*/)?([\w.+-]{1,50})")
POSIX_SHELLS = ("sh", "dash", "ash")
OTHER_SHELLS = ("bash", "ksh", "zsh")  # many of their scripts also run in a POSIX shell


def run(arguments: Arguments) -> int:
    """Read the script, send it as `gossipctl query` would, and return the exit status."""
    options = QueryOptions(arguments)  # an invalid option is reported before the script is read
    script = _read_script(arguments)
    _validate_script(script)
    _validate_interpreter(script)
    status = command.run_query(arguments, options, EXEC_QUERY, script)
    # This is tested last, when the writer of a pipe has had its time. It is no error, because a loop may own the input.
    if arguments.words != ["-"] and _has_unread_input():
        warn(
            "warning: unlike ssh, exec has not passed its standard input to the command; "
            "add </dev/null, or send the data inside a script with:",
            "gossipctl exec -",
        )
    return status


def _has_unread_input() -> bool:
    """Return True if standard input is a pipe or a file in which data is waiting."""
    try:
        return not sys.stdin.isatty() and any(fcntl.ioctl(sys.stdin.fileno(), termios.FIONREAD, bytes(4)))
    except (AttributeError, OSError, ValueError):  # it is closed, or is a device such as /dev/null
        return False


def _validate_interpreter(script: bytes) -> None:
    """Warn if the script's first line names another shell, and raise UsageError if it names another language."""
    match = INTERPRETER_LINE.match(script)
    if not match or (name := match[1].decode()) in POSIX_SHELLS:
        return
    mismatch = (
        f"the script's first line asks for {name}, but the handler's shell runs it (/bin/sh in the example); "
        f"to use {name}, put the line {name} <<'END' before the script, and the line END after it"
    )
    if name not in OTHER_SHELLS:
        raise UsageError(f"exec: {mismatch}")
    warn(f"warning: {mismatch}")


def _read_script(arguments: Arguments) -> bytes:
    """Return the words, joined by spaces as ssh joins them, or standard input for "-". Raises UsageError."""
    words = arguments.words
    if words[0] == "-" and len(words) > 1:
        raise UsageError("exec: give either - for a script on standard input, or -- and a command, but not both")
    if words[0] == "-" and sys.stdin is not None and sys.stdin.isatty():
        warn("reading the script from the terminal; end it with Ctrl-D")
    arguments.words = [" ".join(words)]
    return read_payload(arguments, 0) or b""


def _validate_script(script: bytes) -> None:
    """Raise UsageError if the script is empty, or if a shell would run something other than what its author sees."""
    for mark, encoding in BYTE_ORDER_MARKS.items():
        if script.startswith(mark):
            raise UsageError(
                f"exec: the script begins with a {encoding} byte order mark (BOM), which a shell takes for part of "
                "the first command; save it as UTF-8 without a BOM"
            )
    if script.strip() in (b"", b"-"):
        raise UsageError("exec: the command is empty")
    if b"\0" in script:
        raise UsageError("exec: the script contains a NUL byte, which a shell would drop; send binary data in base64")
    before, line_ending, _ = (script + b"\n").partition(b"\r\n")
    if line_ending:
        line = before.count(b"\n") + 1
        raise UsageError(
            f"exec: line {line} of the script has a Windows line ending (CRLF), whose carriage return a shell takes "
            "for part of the last word; remove these with:",
            "tr -d '\\r'",
        )
