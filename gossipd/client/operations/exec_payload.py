"""Composes the payload of the query exec from a script and its input.

A handler for exec gives its payload to a shell, which ignores a #! line and has no second channel for input. A script
that needs either is therefore wrapped in POSIX shell code, which works with the handlers and daemons of every version.
Any other script is sent as it is.

Members log the first 200 characters of a payload. The wrapper begins with the script, so that the log shows it, and has
more than 200 characters of its own before the input. It stores both completely before the script starts, because
`cat >FILE` would take a part of its input for the whole.
"""

from __future__ import annotations

import shlex
from base64 import encodebytes

from gossipd.model.shell import has_bash_redirection, interpreter_of
from gossipd.text import to_bytes, to_text

INPUT_BYTES_MAX = 700 << 10  # in base64, this leaves 31 KB of a payload for the script and the signature

_SHELLS = ("sh", "ash", "dash", "bash", "ksh", "zsh")
# $1 is the script, and $2 a private directory. /dev/shm has room even if the disks are full. $3 has the options
# -e and -u of the handler's shell, which also apply to a shell that is given none of its own.
_SET_UP = """\
set -- {script}
set -- "$1" "$(mktemp -d /dev/shm/gossipd-exec.XXXXXX 2>/dev/null || mktemp -d)"
[ -d "$2" ] || exit 127
case $- in *e*) set -- "$1" "$2" -e; esac
case $- in *u*) set -- "$1" "$2" "${{3--}}u"; esac
trap 'rm -f "$2/script" "$2/input"; rmdir "$2" 2>/dev/null || :' EXIT
trap 'exit 143' TERM
printf %s "$1" >"$2/script" && chmod 700 "$2/script" || exit 127
"""
_STORE_INPUT = """\
base64 -d >"$2/input" <<'END_OF_INPUT' || exit 127
{encoded}END_OF_INPUT
"""
# The script may set a trap of its own or replace the shell, so the directory is removed first.
_RUN_IN_THIS_SHELL = 'rm -r "$2"; trap - EXIT TERM; eval "set --; $1"'
_RUN_WITH_BASH_REDIRECTION = f"""\
if [ -z "$(echo x &>/dev/null)" ]; then {_RUN_IN_THIS_SHELL}
elif command -v bash >/dev/null; then bash ${{3-}} "$2/script"
else echo 'not run: this shell would misread &>, and bash is not installed; write >FILE 2>&1'; exit 127
fi"""


def compose_payload(script: bytes, input_data: bytes | None) -> bytes:
    """Return a payload that runs `script` as it is written, with `input_data` on its standard input."""
    text = to_text(script)
    if interpreter := interpreter_of(text):
        options = "${3-}" if interpreter[-1].rpartition("/")[2] in _SHELLS else ""
        run = f'{shlex.join(interpreter)} {options} "$2/script"'
    elif has_bash_redirection(text):
        run = _RUN_WITH_BASH_REDIRECTION
    elif input_data is not None:
        run = _RUN_IN_THIS_SHELL
    else:
        return script
    wrapper = _SET_UP.format(script=shlex.quote(text))
    if input_data is None:
        return to_bytes(f"{wrapper}{run}\n")
    wrapper += _STORE_INPUT.format(encoded=encodebytes(input_data).decode())
    return to_bytes(f'{wrapper}{{ {run}; }} <"$2/input"\n')
