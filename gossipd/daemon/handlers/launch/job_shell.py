"""Builds the command that runs a job's script as cron would, but fails if any step does.

Neither `set -e` nor `pipefail` is used, because both change what a script does: with the latter, `yes | a && b` never
runs b. Instead, traps in bash only watch. They signal a failure to the outer shell, so that it counts even if it was in
a subshell, or if the script goes on to call `exit` or `exec`.

* The DEBUG trap runs before each command, also in other traps, and judges the previous step. The traps for RETURN and
  EXIT exist only to make it run after the last step of a function or subshell.
* The ERR trap notes the status of a step that the script has not tested.
* No test can see the earlier commands of a pipeline, so they count unless the text has `|| true` after it. Their
  statuses remain until the next pipeline has ended.
* The last step in `$(...)` is left to whoever gets its status, because `echo "$(grep -c x file)"` is no failure. Nor is
  a step of a sourced file, or the status 141, which is SIGPIPE before `| head`.

The script must not notice any of this. Each trap therefore keeps `$_`, by passing it last or by using `((...))`, and
hides from `set -x`. The variables are arrays, which `set -a` does not export, and `=~` is not used. Both texts are
passed in the environment, where the `pgrep -f` of a script does not find them.
"""

from __future__ import annotations

import os

from gossipd.base.paths import SERVICE_USER
from gossipd.base.text import to_bytes
from gossipd.model.commands.shell import interpreter_of

_WATCHER = r"""
declare -a _job_text _job_run _job_pid=$$ _job_command= _job_line= _job_seen= _job_failed=0 _job_calm=0
declare -a _job_top= _job_is_captured= _job_options= _job_has_told=
_job_text=$(shopt -s extglob; "$BASH" -O extglob -nc "$_JOB_SCRIPT" 2>/dev/null &&
    eval "f() { :"$'\n'"$_JOB_SCRIPT"$'\n}' && declare -f f)
_job_run=$_JOB_SCRIPT${_job_text:+$'\n\nexit'}  # After `eval`, the statuses of the last pipeline would be gone.
unset _JOB_SCRIPT _JOB_WATCHER
_job_report() {
    [[ $1 == 0 || $1 == 141 || $_job_has_told || ${BASH_SOURCE[3]-$BASH_SOURCE} != "$BASH_SOURCE" ]] && return 0
    _job_has_told=yes
    command kill -0 "$$" && command kill -s URG "$PPID" && command printf 'gossipd: %s; %s\n' >>/proc/$PPID/fd/2 \
        "line $_job_line of the script has failed with status $1" \
        'to allow one command to fail, as for a grep without a match, write { COMMAND || true; }' || :
}
_job_is_news() {
    local _job_rest=${_job_text//"| $_job_command || true"} _job_end
    for _job_end in ';' $'\n' ' &&' ' ||' ' )'; do [[ $_job_rest != *"| $_job_command$_job_end"* ]] || return 0; done
    [[ $1 != "$_job_seen" && $_job_rest == "$_job_text" ]]
}
_job_depth() { BASH_XTRACEFD=1 PS4=+; set -x; :; }  # A trace has one more + in $(...) than in other subshells.
_job_judge() {  # _job_calm becomes this shell's process ID if only a new pipeline or subshell needs another call.
    local _job_statuses="$@" _job_status _job_level
    if [[ $BASHPID != "$_job_pid" ]]; then
        _job_level=$(_job_depth)
        [[ $_job_level == "${_job_top:=$_job_level}" ]] || _job_is_captured=yes
        [[ $_job_is_captured ]] || trap '{ ((1)); } 2>&-' EXIT
    elif [[ $_job_is_captured && $BASH_COMMAND == "$_job_command" ]]; then
        return 0  # This is a trap, and there may be no next command.
    fi
    if [[ $_job_statuses == *[1-9]*' 0' && ! $_job_has_told ]] && _job_is_news "$_job_statuses"; then
        for _job_status; do _job_report "$_job_status"; done
    fi
    _job_report "$_job_failed"
    _job_pid=$BASHPID _job_seen=$_job_statuses _job_failed=0 _job_calm=$(($# > 1 ? 0 : BASHPID))
}
_job_give_way() {  # Functions and subshells must not inherit the script's own traps, unless it asks for that.
    case "${BASH_COMMAND%% *} ${BASH_COMMAND##*[\'\"]} " in
        'set set -'[!-]*) _job_options+=$BASH_COMMAND ;;
        'trap '*' ERR '*) [[ $_job_options == *@(E|errtrace)* ]] || set +E ;;
        'trap '*' RETURN '* | 'trap '*' DEBUG '*) [[ $_job_options == *@(T|functrace)* ]] || set +T ;;
    esac
}
_job_step() {  # Each word here slows down every command. The pattern is for `set` and `trap`.
    case $BASHPID${PIPESTATUS[1]-} in $_job_calm) ;; *) _job_judge "${PIPESTATUS[@]}" ;; esac
    case $BASH_COMMAND in [st][er][ta]*) _job_give_way ;; esac
    _job_command=$BASH_COMMAND _job_line=$1
}
set -E -T
trap '{ ((1)); } 2>&-' RETURN
trap '{ ((_job_calm = 0, _job_failed = $?)); ((1)); } 2>&-' ERR
trap '{ _job_step "$LINENO" "$_"; } 2>&-' DEBUG
"""
_AS_DASH = r"""
set +B
echo() {
    { local - IFS=' '; set +x; } 2>&-
    if [[ ${1-} == -n ]]; then printf %b "${*:2}"; else printf '%b\n' "$*"; fi || return
}
"""
# The commands before the script make `_job_judge` measure the depth of its top level.
_WATCHED = """_job_failed=0; trap _job_failed=1 URG
bash --posix -c 'eval "$_JOB_WATCHER"; eval "_job_pid= _job_calm=0; :; $_job_run"' sh; exit $(($? ? $? : _job_failed))
"""


def job_command(script: str) -> tuple[str, dict[bytes, bytes]]:
    """Return what to start for a job's script, and its variables. A script with #! is not watched."""
    if interpreter_of(script):
        return script, {}
    dialect = _AS_DASH if os.path.realpath("/bin/sh").endswith("/dash") else ""
    return _WATCHED, {b"_JOB_SCRIPT": to_bytes(script), b"_JOB_WATCHER": to_bytes(dialect + _WATCHER)}


def directory_command(user: str) -> str:
    """Return the command that enters the directory in which the jobs of `user` start."""
    if user == SERVICE_USER:  # This user's home has the keyring.
        return "mkdir -p ~/jobs && cd ~/jobs || exit; "
    return "cd 2>/dev/null; "
