"""Builds the command that runs a job's script as cron would, but fails if any step does.

Neither `set -e` nor `pipefail` is used, because both change what a script does: with the latter, `yes | a && b` never
runs b. Instead, traps in bash only watch. They signal a failure to the outer shell, so that it counts even if it was in
a subshell, or if the script goes on to call `exit` or `exec`.

The ERR trap sees the last command of a pipeline, unless the script tests it. The DEBUG trap, which runs before each
command and trap, sees the others. Two things show only in the script's text, as bash prints it: whether such a pipeline
is tested, and whether a subshell is a substitution, as in `echo "$(grep -c x file)"`, whose status is no step's.
"""

from __future__ import annotations

import os
from shlex import join
from textwrap import dedent

from gossipd.model.commands.shell import interpreter_of

_WATCHER = r"""
_job_text=$BASH_EXECUTION_STRING
_job_text=$("$BASH" -nc "$_job_text" 2>/dev/null && eval "f() { $_job_text"$'\n}' && declare -f f)
_job_pid= _job_seen= _job_line= _job_command= _job_is_quiet=
_job_judge() {
    # 141 is SIGPIPE, as before `| head`. The steps of a file such as /etc/profile are not the script's.
    if [[ ! $1 =~ ^(0|141)$ && ! $_job_is_quiet && ! -f ${BASH_SOURCE[$2]-} ]] && kill -s URG $PPID; then
        _job_is_quiet=yes
        echo "gossipd: line $_job_line of the script has failed with status $1" >>/proc/$PPID/fd/2 || :
    fi
}
_job_step() {
    local line=$1 status tested="( \|\||; then|; do)"
    shift
    if [[ $# -gt 1 && ${!#} == 0 && $* != "$_job_seen" && ! $_job_text =~ "$_job_command"$tested ]]; then
        for status; do _job_judge "$status" 2; done
    fi
    if [[ $BASHPID != "$_job_pid" ]]; then
        [[ $_job_text =~ (['$<>']\(|\`)[[:space:]]*"${BASH_COMMAND%% *}" ]] && _job_is_quiet=yes
        trap : EXIT
    fi
    [[ $BASH_COMMAND == "$_job_command" ]] || _job_line=$line
    _job_pid=$BASHPID _job_seen=$* _job_command=$BASH_COMMAND
}
set -E -T --
trap : RETURN
trap '{ _job_judge $? 1; } 2>/dev/null' ERR
trap '{ _job_step "$LINENO" "${PIPESTATUS[@]}"; } 2>/dev/null' DEBUG
"""
_AS_DASH = ("+B", "-O", "xpg_echo")  # Dash expands no braces, and its `echo` interprets backslashes.
# The directory is private, because interpreters such as Python import the files next to a script.
_OWN_INTERPRETER = """_job_dir=$(mktemp -d) || exit; trap 'rm -r "$_job_dir"' EXIT; trap 'exit 143' TERM
{write} >"$_job_dir/job" && {interpreter} "$_job_dir/job"
"""
_WATCHED = """_job_failed=0; trap _job_failed=1 URG; {bash}; exit $(($? ? $? : _job_failed))"""


def job_command(script: str) -> str:
    """Return the command for /bin/sh that runs a job's script in the home directory, or else where it is."""
    if interpreter := interpreter_of(script):
        write = join(["printf", "%s", dedent(script).lstrip() if script[0].isspace() else script])
        command = _OWN_INTERPRETER.format(write=write, interpreter=join(interpreter))
    else:
        options = _AS_DASH if os.path.realpath("/bin/sh").endswith("/dash") else ()
        command = _WATCHED.format(bash=join(["bash", *options, "-c", f'eval "$1"; {script}', "sh", _WATCHER]))
    return f"cd 2>/dev/null; {command}"
