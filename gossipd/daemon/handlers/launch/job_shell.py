"""Builds the command that runs a job's script as cron would, but fails if any step does.

Neither `set -e` nor `pipefail` is used, because both change what a script does: with the latter, `yes | a && b` never
runs b. Instead, traps in bash only watch. They signal a failure to the outer shell, so that it counts even if it was in
a subshell, or if the script goes on to call `exit` or `exec`.

* The ERR trap sees the last command of a pipeline, unless the script tests it.
* No test can see the other commands, so the DEBUG trap judges those, unless the text has `|| true` after the pipeline.
  It runs before each command and trap, and finds the statuses of a pipeline again until the next one has ended.
* The steps in `$(...)` do not count, because `echo "$(grep -c x file)"` is no failure. Such a subshell writes to a pipe
  of its own. Nor do those of a sourced file, or the status 141, which is SIGPIPE before `| head`.

Both texts are passed in the environment, where the `pgrep -f` of a script does not find them.
"""

from __future__ import annotations

import os
from shlex import join
from textwrap import dedent

from gossipd.base.text import to_bytes
from gossipd.model.commands.shell import interpreter_of

_WATCHER = r"""
_job_text=$(shopt -s extglob; "$BASH" -O extglob -nc "$_JOB_SCRIPT" 2>/dev/null &&
    eval "f() { :"$'\n'"$_JOB_SCRIPT"$'\n}' && declare -f f)
_job_pid=$$ _job_seen= _job_line= _job_command= _job_is_quiet=
_job_run=$_JOB_SCRIPT${_job_text:+$'\n\nexit'}  # After `eval`, the statuses of the last pipeline would be gone.
unset _JOB_SCRIPT _JOB_WATCHER
_job_judge() {
    if [[ ! $1 =~ ^(0|141)$ && ! $_job_is_quiet && ! -f ${BASH_SOURCE[$2]-} ]] && kill -0 $$ && kill -s URG $PPID; then
        _job_is_quiet=yes
        printf 'gossipd: line %s of the script has failed with status %s\n' "$_job_line" "$1" >>/proc/$PPID/fd/2 || :
    fi
}
_job_is_news() {
    local end="| $_job_command" rest=${_job_text//"| $_job_command || true"} next=$'(;|\n| &&| \\|\\|| \\))'
    [[ $rest =~ "$end"$next || ($1 != "$_job_seen" && $rest == "$_job_text") ]]
}
_job_step() {
    local line=$1 status IFS=' '
    shift
    if [[ $* == *' 0' ]] && _job_is_news "$*"; then
        for status; do _job_judge "$status" 2; done
    fi
    if [[ $BASHPID != "$_job_pid" ]]; then
        [[ -p /dev/fd/1 && ! /dev/fd/1 -ef /proc/$_job_pid/fd/1 ]] &&
            [[ $_job_text =~ (['$<']\(|\`)[[:space:]]*"${BASH_COMMAND%% *}" ]] && _job_is_quiet=yes
        trap : EXIT
    fi
    [[ $BASH_COMMAND == "$_job_command" || ${FUNCNAME[1]-} == echo ]] || _job_line=$line
    _job_pid=$BASHPID _job_seen=$* _job_command=$BASH_COMMAND
}
set -E -T
trap : RETURN EXIT
trap '{ _job_judge $? 1; } 2>/dev/null' ERR
trap '{ _job_step "$LINENO" "${PIPESTATUS[@]}"; } 2>/dev/null' DEBUG
"""
_AS_DASH = r"""
set +B
echo() { local IFS=' '; if [[ ${1-} == -n ]]; then printf %b "${*:2}"; else printf '%b\n' "$*"; fi; }
"""
_WATCHED = """_job_failed=0; trap _job_failed=1 URG
bash --posix -c 'eval "$_JOB_WATCHER"; eval "$_job_run"' sh; exit $(($? ? $? : _job_failed))
"""
# The directory is private, because interpreters such as Python import the files next to a script.
_OWN_INTERPRETER = """_job_dir=$(mktemp -d) || exit; trap 'rm -r "$_job_dir"' EXIT; trap 'exit 143' TERM
printf %s "$_JOB_SCRIPT" >"$_job_dir/job" && unset _JOB_SCRIPT && {} "$_job_dir/job"
"""


def job_command(script: str) -> tuple[str, dict[bytes, bytes]]:
    """Return the command for /bin/sh that runs a job's script in the home directory, and its variables."""
    if interpreter := interpreter_of(script):
        command = _OWN_INTERPRETER.format(join(interpreter))
        variables = {b"_JOB_SCRIPT": to_bytes(dedent(script).lstrip() if script[0].isspace() else script)}
    else:
        command = _WATCHED
        dialect = _AS_DASH if os.path.realpath("/bin/sh").endswith("/dash") else ""
        variables = {b"_JOB_SCRIPT": to_bytes(script), b"_JOB_WATCHER": to_bytes(dialect + _WATCHER)}
    return f"cd 2>/dev/null; {command}", variables
