"""`gossipctl exec`: sends a shell command to members, as the signed query "exec"."""

from __future__ import annotations

import os
import sys

from gossipd.base.text import printable, to_text
from gossipd.client.calls import BODY_BYTES_MAX
from gossipd.ctl.cli.arguments import Arguments, UsageError
from gossipd.ctl.cli.payload import read_payload
from gossipd.ctl.commands.exec.input_use import InputUse, find_input_use
from gossipd.ctl.commands.exec.stray_input import StrayInput, find_stray_input, has_piped_data
from gossipd.ctl.commands.query.options import QueryOptions
from gossipd.ctl.commands.query.signed_or_rolling import SignedOrRollingQuery
from gossipd.ctl.text.output import warn
from gossipd.ctl.text.progress import Progress
from gossipd.model.commands.exec_payload import INPUT_BYTES_MAX, compose_payload, find_script_error
from gossipd.model.commands.handlers import EXEC_QUERY
from gossipd.model.commands.shell import REDIRECTION_WARNING, is_script_misread

INPUT_ADVICE = "add --input - to pass it on, or </dev/null if it is not meant for the command"


def run(arguments: Arguments) -> int:
    """Read the script and its input, send them as `gossipctl query` would, and return the exit status."""
    options = QueryOptions(arguments)  # an invalid option is reported before the script is read
    if arguments.text("input") in ("/dev/stdin", "/dev/fd/0"):
        arguments.values["input"] = "-"
    script = _read_script(arguments)
    if error := find_script_error(script):
        text, remedy = error
        raise UsageError(f"exec: {text}", remedy)
    payload = compose_payload(script, _read_input(arguments))
    if len(payload) > BODY_BYTES_MAX:
        raise UsageError(
            f"exec: once they are encoded, the script and its input have {len(payload)} bytes; "
            f"the limit for a payload is {BODY_BYTES_MAX}"
        )
    if is_script_misread(to_text(script)):
        arguments.warn(f"the script {REDIRECTION_WARNING}, or use bash")
    is_input_settled = arguments.words == ["-"] or arguments.text("input") or _guard_standard_input(arguments, script)
    status = SignedOrRollingQuery(options, EXEC_QUERY, payload, typed_payload=script).run()
    if not is_input_settled and has_piped_data():
        arguments.warn(f"the command did not get the data that has since arrived on standard input; {INPUT_ADVICE}")
    return status


def _guard_standard_input(arguments: Arguments, script: bytes) -> bool:
    """Raise UsageError if the script would miss its standard input. If it only might, warn and return True."""
    stray = find_stray_input()
    if stray is StrayInput.NONE:
        return False
    use = find_input_use(to_text(script))
    if use is InputUse.STORES or (use is InputUse.UNKNOWN and stray is StrayInput.CERTAIN):
        raise UsageError(f"exec: unlike with ssh, the command would not get standard input; {INPUT_ADVICE}")
    if stray is StrayInput.UNLIKELY:
        return False
    arguments.warn(f"unlike with ssh, the command does not get standard input; {INPUT_ADVICE}")
    return True


def _read_input(arguments: Arguments) -> bytes | None:
    """Return the data that --input names, or None without that option. Raises UsageError."""
    path = arguments.text("input")
    if not path:
        return None
    source = "standard input" if path == "-" else path
    try:
        with open(0 if path == "-" else os.path.expanduser(path), "rb", closefd=path != "-") as file:
            if file.isatty():
                warn("reading the input from the terminal; end it with Ctrl-D")
            with Progress(None if file.isatty() else lambda: f"reading {printable(source)}"):
                data = file.read(INPUT_BYTES_MAX + 1)
            is_stream = not file.seekable()
    except OSError as error:
        raise UsageError(f"option --input: cannot read {source}: {error.strerror}") from None
    if len(data) > INPUT_BYTES_MAX:
        raise UsageError(f"option --input: {source} has more than {INPUT_BYTES_MAX} bytes, which is the limit")
    if not data and (is_stream or path == "-"):
        raise UsageError(
            f"option --input: {source} is empty, perhaps because a command has failed; to send no data, write",
            "--input /dev/null",
        )
    return data


def _read_script(arguments: Arguments) -> bytes:
    """Return the words, joined by spaces as ssh joins them, or standard input for "-". Raises UsageError."""
    words = arguments.words
    if words[0] == "-" and len(words) > 1:
        raise UsageError("exec: give either - for a script on standard input, or -- and a command, but not both")
    if words[0] == "-" and arguments.text("input") == "-":
        raise UsageError("exec: the script and --input cannot both come from standard input; give --input a file")
    if words[0] == "-" and sys.stdin is not None and sys.stdin.isatty():
        warn("reading the script from the terminal; end it with Ctrl-D")
    arguments.words = [" ".join(words)]
    return read_payload(arguments, 0) or b""
