"""Composes the payload of the query exec from a script and its input, and takes it apart again for the log.

A handler for exec gives its payload to a shell, which ignores a #! line and has no second channel for input. A script
that needs either is therefore wrapped in POSIX shell code, which works with the handlers and daemons of every version.
Any other script is sent as it is.

The wrapper stores the script and its input completely before the script starts, because `cat >FILE` would take a part
of its input for the whole.
"""

from __future__ import annotations

import shlex
from base64 import encodebytes

from gossipd.base.text import to_bytes, to_text
from gossipd.model.commands.command_list import LIST_PAYLOAD
from gossipd.model.commands.handlers import EXEC_QUERY, RUN_ID_DIGITS, is_run_id
from gossipd.model.commands.shell import BOURNE_SHELLS, has_bash_redirection, interpreter_of

INPUT_BYTES_MAX = 700 << 10  # in base64, this leaves 31 KB of a payload for the script and the signature
LOGGED_COMMAND_BYTES_MAX = 3000  # after quoting; with the other fields, this fits a log line of 4096 bytes

_BYTE_ORDER_MARKS = {b"\xef\xbb\xbf": "UTF-8", b"\xff\xfe": "UTF-16", b"\xfe\xff": "UTF-16"}
_CANCEL_START = b"# gossipctl cancel "
# Members compare all of these bytes, so a change would break `cancel` between versions.
_CANCEL_END = b"\necho 'cannot cancel: this member has an earlier gossipd, or a handler without signers'; exit 1\n"
# $1 is the script, and $2 a private directory. /dev/shm has room even if the disks are full. $3 has the options
# -e and -u of the handler's shell, which also apply to a shell that is given none of its own.
_SET_UP = """\
set -- "$1" "$(mktemp -d /dev/shm/gossipd-exec.XXXXXX 2>/dev/null || mktemp -d)"
[ -d "$2" ] || exit 127
case $- in *e*) set -- "$1" "$2" -e; esac
case $- in *u*) set -- "$1" "$2" "${3--}u"; esac
trap 'rm -f "$2/script" "$2/input"; rmdir "$2" 2>/dev/null || :' EXIT
trap 'exit 143' TERM
printf %s "$1" >"$2/script" && chmod 700 "$2/script" || exit 127
"""
_INPUT_START = """base64 -d >"$2/input" <<'END_OF_INPUT' || exit 127\n"""
_INPUT_END = "END_OF_INPUT\n"
_BASE64_LINES = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/=\n"
_ARGUMENT_END = """'\neval "$1"\n"""
# The script may set a trap of its own or replace the shell, so the directory is removed first.
_RUN_IN_THIS_SHELL = 'rm -r "$2"; trap - EXIT TERM; eval "set --; $1"'
_RUN_WITH_BASH_REDIRECTION = f"""\
if [ -z "$(echo x &>/dev/null)" ]; then {_RUN_IN_THIS_SHELL}
elif command -v bash >/dev/null; then bash ${{3-}} "$2/script"
else echo 'not run: this shell would misread &>, and bash is not installed; write >FILE 2>&1'; exit 127
fi"""


def find_script_error(script: bytes) -> tuple[str, str] | None:
    """Return a message, and a command to follow it or "", if the script is empty or a shell would misread it."""
    for mark, encoding in _BYTE_ORDER_MARKS.items():
        if script.startswith(mark):
            return (
                f"the script begins with a {encoding} byte order mark (BOM), which a shell takes for part of "
                "the first command; save it as UTF-8 without a BOM",
                "",
            )
    if script.strip() in (b"", b"-"):
        return "the command is empty", ""
    if b"\0" in script:
        return "the script contains a NUL byte, which a shell would drop; send data with --input", ""
    before, line_ending, _ = (script + b"\n").partition(b"\r\n")
    if line_ending:
        line = before.count(b"\n") + 1
        return (
            f"line {line} of the script has a Windows line ending (CRLF), whose carriage return a shell takes "
            "for part of the last word; remove these with:",
            "tr -d '\\r'",
        )
    return None


def cancel_payload(run_id: str) -> bytes:
    """Return the payload that cancels a run. A member that does not recognize it runs it as a script, which fails."""
    return _CANCEL_START + run_id.encode() + _CANCEL_END


def run_to_cancel(query_name: str, payload: bytes) -> str:
    """Return the ID of the run that a query cancels, or "" if it is not a cancel."""
    run_id = to_text(payload[len(_CANCEL_START) : len(_CANCEL_START) + RUN_ID_DIGITS])
    return run_id if query_name == EXEC_QUERY and is_run_id(run_id) and payload == cancel_payload(run_id) else ""


def is_list_request(query_name: str, payload: bytes) -> bool:
    return query_name == EXEC_QUERY and payload == LIST_PAYLOAD


def is_control_request(query_name: str, payload: bytes) -> bool:
    """Return True if a query lists or cancels commands. It starts no script, and must not wait for one."""
    return is_list_request(query_name, payload) or bool(run_to_cancel(query_name, payload))


def compose_payload(script: bytes, input_data: bytes | None) -> bytes:
    """Return a payload that runs `script` as it is written, with `input_data` on its standard input."""
    text = to_text(script)
    if interpreter := interpreter_of(text):
        run = _run_with(interpreter)
    elif has_bash_redirection(text):
        run = _RUN_WITH_BASH_REDIRECTION
    elif input_data is not None:
        run = _RUN_IN_THIS_SHELL
    else:
        return script
    return to_bytes(_wrap(text, run, None if input_data is None else encodebytes(input_data).decode()))


def compose_with_argument(script: bytes, data: bytes) -> bytes:
    """Return a payload that runs a POSIX shell script with `data` in $2, as base64. It needs no temporary file."""
    return to_bytes(_wrap_argument(to_text(script), encodebytes(data).decode()))


def _wrap_argument(script: str, encoded: str) -> str:
    return f"set -- {shlex.quote(script)} '{encoded}{_ARGUMENT_END}"


def _script_in(start: str) -> str:
    """Return the script that the start of a wrapper assigns to $1."""
    script = start.removeprefix("set -- ")
    return script[1:-1].replace("""'"'"'""", "'") if script.startswith("'") else script


def _run_with(interpreter: list[str]) -> str:
    options = "${3-}" if interpreter[-1].rpartition("/")[2] in BOURNE_SHELLS else ""
    return f'{shlex.join(interpreter)} {options} "$2/script"'


def _wrap(script: str, run: str, encoded_input: str | None) -> str:
    start = f"set -- {shlex.quote(script)}\n{_SET_UP}"
    if encoded_input is None:
        return f"{start}{run}\n"
    return f'{start}{_INPUT_START}{encoded_input}{_INPUT_END}{{ {run}; }} <"$2/input"\n'


def _is_base64(text: str) -> bool:
    """Return True if `text` has only the characters of base64. For a piece of a copy, `re` takes five times as long."""
    return not to_bytes(text).translate(None, _BASE64_LINES)


def unwrap(payload: str) -> tuple[str, str | None]:
    """Return the script and its encoded input. A payload that differs from a wrapper in any way is the script."""
    if payload.endswith(_ARGUMENT_END):
        start, _, argument = payload.removesuffix(_ARGUMENT_END).rpartition(" '")
        if _is_base64(argument) and _wrap_argument(_script_in(start), argument) == payload:
            return _script_in(start), argument
    start, _, rest = payload.rpartition(f"\n{_SET_UP}")
    script = _script_in(start)
    document = rest[len(_INPUT_START) : rest.rfind(_INPUT_END)]
    encoded_input = document if rest.startswith(_INPUT_START) and _is_base64(document) else None
    interpreter = interpreter_of(script[:LOGGED_COMMAND_BYTES_MAX])
    runs = [_run_with(interpreter)] if interpreter else [_RUN_IN_THIS_SHELL, _RUN_WITH_BASH_REDIRECTION]
    if any(_wrap(script, run, encoded_input) == payload for run in runs):
        return script, encoded_input
    return payload, None
