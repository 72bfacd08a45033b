"""The scripts of jobs, compared with what /bin/sh does for cron."""

from __future__ import annotations

import os
import re
import subprocess

import pytest

from gossipd.daemon.handlers.launch.job_shell import directory_command, job_command

FAILING = [
    "tar -c /nonexistent | gzip >f",
    "false\ntrue",
    "false; exit 0",
    "false; exec true",
    "false | cat && echo on",
    "false | yes | head -1",
    "f() { false; true; }; f",
    "f() { false | cat; }; f; true",
    "( false | cat ) >f",
    "d=$(date); ( false; true ) 2>&1 | cat",
    "(flock -n 9 || exit 0; false; echo on) 9>lock",
    "for i in 1 2; do false | cat; done",
    "x=$(false); true",
    "trap 'echo bye' EXIT; false | cat",
    "set -eu; false | cat; echo on",
    "false; sleep 0.01 & wait; echo $?",
    "d=$(date); (date; false; date) >>log 2>&1",
    "false | cat || true; false | cat >g",
    "false | gzip >f; echo x | gzip >f || true",
    "false | gzip >f || exit 1",
    "if false | cat; then echo on; fi",
    "false | while read line; do :; done",
    "set -e; x=$(false; echo on)",
    ". /nonexistent; echo on",
    "echo a >/nonexistent/f; true",
    "d=$(date); (date; false; date) | cat",
    "d=$(date); { false | gzip >f; } 2>&1 | cat",
    "f() { false | cat; }; f | cat",
    "x=$(false; echo on)",
    "false | cat; cat </dev/null",
    "false | cat; true",
    "echo a >/dev/full; true",
    "cd /etc; f() { false; true; }; f",
    "IFS=1; false | cat",
    "trap 'echo ERR' EXIT; f() { false; true; }; f",
    "exit 3",
    "echo (",
    "true &&",
]
SUCCEEDING = [
    "# nothing",
    "echo a &",
    "yes | head -1 && echo on",
    "seq 100000 | grep -q 1 || echo wrong",
    "false || true; ! false; [ -e f ] && echo wrong; true",
    "false | cat >f || true; echo a | cat",
    "{ false || true; } | while read line; do :; done",
    "if true | false; then :; fi; false | false || echo on",
    "x='a b'; echo a >$x; cat 'a b'",
    "[ $(false | wc -l) = 0 ] && echo on",
    "env | grep -ci _job_ || true",
    "f() { false; true; }; f || true; ( false; true ) && echo on",
    'echo "$(grep -c x /dev/null)" `false`; for one in $(false); do :; done',
    "n=$(grep x /dev/null | wc -l) && echo $n",
    'f() { grep -c x /dev/null; }; echo "$(f)" "$( (grep x /dev/null | wc -l) )"',
    "f() { grep x /dev/null | wc -l; }; (n=$(f); echo $n) | cat",
    "PS4=x; n=$(grep x /dev/null | wc -l)",
    "echo 'f() { false | cat; }' >profile; . ./profile; f",
    "for one in $(false); do :; done",
    "false & wait $! || echo on",
    r'echo "a\tb" {a,b} $# $0; echo -n x; echo -e y; echo',
    "echo 'false; false | cat; true' >profile; . ./profile",
    "set -eu; echo a | cat; (echo b); f() { :; }; f",
    "cat; ls /proc/self/fd; echo a >&2",
]

ORDINARY = [
    "touch db-1 db-2 db-3; for f in db-*; do [[ $f =~ -([0-9]) ]] && ((BASH_REMATCH[1] < 3)) && rm $f; done; true",
    "[[ a1 =~ ([0-9]) ]]; yes | head -1; false | cat || true; false; echo ${BASH_REMATCH[@]}",
    "mkdir -p a/b && cd $_ && touch f",
    "touch f; chmod 600 $_; echo x >>$_; echo a b; echo $_",
    "ls f 2>&1; printf '%s\\n' \"$_\"",
    "f() { touch g; }; f x; echo $_; (echo $_); x=$(echo $_); echo $x",
    "false; echo $?; (exit 3) | (exit 4) | true; echo ${PIPESTATUS[@]} $?",
    "f() { return 3; }; f; echo $?; f | cat; echo ${PIPESTATUS[0]}",
    "echo $LINENO\nf() {\necho $FUNCNAME ${#FUNCNAME[@]}\n}\nf\necho $LINENO",
    "set -a; A=1; false | cat; f() { :; }; f; env | grep -i -e ^A= -e job_ | sort",
    'IFS=,; read a b <<<1,2; set -- $a $b; false | cat; echo "$*"',
    "readonly status=a end=b rest=c; false | cat; (echo $status $end $rest)",
    'f() { (cat "$1"); x=$(cat "$2"); echo $x; }; f <(seq 2) <(seq 3)',
    "f() { echo $1; }; export -f f; seq 2 | xargs -n1 bash -c 'f $0'",
    "set -- -a -b x y; while getopts ab: one; do echo $one $OPTIND; done; shift 3; echo $@",
    "RANDOM=7; false | cat; echo $RANDOM; x=$(true); echo $RANDOM",
    "sleep 0.01 & pid=$!; false | cat; (true); [ $! = $pid ] && wait $pid; echo $?",
    "seq 3 >f; while read -r line; do echo $line | cat; done <f",
    "read; echo $REPLY; mapfile -t a < <(seq 2); echo ${a[1]}",
    "declare -A m=([a]=1); for k in ${!m[@]}; do echo $k >${m[$k]}; done",
    "cat >f <<END\n$(echo a) `echo b`\nEND",
    "cat >f <<END 2>/dev/null\nno end",
    "exec 3>f 2>g; echo a >&3; false; ls /nonexistent; ls /proc/self/fd",
    "exec >log 2>&1; false | cat; echo a",
    "umask 077; touch f; mkdir d; cd d; cd - >/dev/null; stat -c %a f",
    "set -e; false && true; f() { false || true; }; f; false | cat; echo on; false; echo wrong",
    "set -u; f() { local a; echo ${a-none}; }; f | cat; (true); x=$(true); echo on",
    "set -o pipefail; false | cat || echo failed",
    "set -C; echo a >f; false; echo on",
    "shopt -s nullglob nocasematch; false | cat; echo none*; [[ A == a ]] && echo on",
    "trap 'echo $? >status' EXIT; (true); x=$(true); exit 3",
    "(trap 'echo bye' EXIT; false | cat); echo on",
    "trap 'echo caught; exit' TERM; kill $$; echo wrong",
    "trap 'echo error $?' ERR; f() { false; true; }; f; echo \"$(false; echo a)\"; false; echo on",
    'cleanup() { rm -f t; }; trap cleanup ERR EXIT; touch t; n=$(grep -c x t) || true; echo "$(false)"; ls',
    "set -eE; trap 'echo error' ERR; f() { false; }; f",
    "g() { :; }; f() { trap 'rm -f t' RETURN; echo a >t; g; cat t; }; f",
    "set -T; trap 'echo r' RETURN; f() { :; }; f; trap - RETURN",
    "set -o errtrace; trap 'printf error' ERR; f() { false; true; }; f",
    "kill() { echo wrong; }; false; false | cat; echo on",
    "for ((i = 0; i < 3; i++)); do case $i in 1) continue ;; esac; echo $i; done; ((i++)); echo $i",
    "diff <(seq 2) <(seq 3) | wc -l; eval 'false; echo $?'",
]


def run(command, variables, home, shell=("/bin/sh",)):
    environment = {**os.environb, **variables, b"HOME": bytes(home)}
    argv = [*shell, "-c", directory_command("ann") + command, "sh"]
    return subprocess.run(argv, env=environment, input="due\n", capture_output=True, text=True)


@pytest.mark.parametrize("script", FAILING + SUCCEEDING)
def test_a_script_does_the_same_as_under_cron_and_fails_with_any_untested_step(tmp_path, script):
    cron, job = run(script, {}, tmp_path), run(*job_command(script), tmp_path)
    assert (job.stdout, bool(job.returncode)) == (cron.stdout, script in FAILING)
    assert job.stderr == cron.stderr or script in FAILING


@pytest.mark.parametrize("script", ORDINARY)
def test_a_script_has_the_same_variables_output_and_files_as_without_the_watcher(tmp_path, script):
    def outcome(name, *command, **options):
        home = tmp_path / name
        home.mkdir()
        result = run(*command, home, **options)
        files = {path.relative_to(home): path.is_file() and path.read_text() for path in home.rglob("*")}
        return result.stdout, files

    assert outcome("job", *job_command(script)) == outcome("bash", script, {}, shell=("bash", "--posix"))


def test_a_trace_has_only_the_commands_of_the_script(tmp_path):
    result = run(*job_command("set -x; f() { echo a; }; (f); x=$(true); false || exit 0"), tmp_path)
    traced = [line.lstrip("+ ") for line in result.stderr.splitlines()]
    assert traced == ["f", "echo a", "true", "x=", "false", "exit 0"]


def test_the_output_names_the_first_failed_line_and_the_last_status_counts(tmp_path):
    result = run(*job_command("exec >log 2>&1\n(exit 7) | cat\nfalse\nexit 3"), tmp_path)
    assert result.returncode == 3
    assert result.stderr == (
        "gossipd: line 2 of the script has failed with status 7; "
        "to allow one command to fail, as for a grep without a match, write { COMMAND || true; }\n"
    )
    assert (tmp_path / "log").read_text() == ""


def test_the_last_pipeline_counts_in_a_script_with_extended_patterns(tmp_path):
    assert run(*job_command("shopt -s extglob\nls -d /@(tmp)\nfalse | cat"), tmp_path).returncode == 1


def test_without_a_home_the_script_runs_all_the_same(tmp_path):
    result = run(*job_command("echo on"), tmp_path / "none")
    assert (result.returncode, result.stdout, result.stderr) == (0, "on\n", "")


@pytest.mark.parametrize("step", ["false", "false | cat", "echo a >/dev/full", "(false; true)", "x=$(false)"])
def test_a_step_in_a_function_is_reported_once_with_its_own_line(tmp_path, step):
    result = run(*job_command(f"f() {{\n  true\n  {step}\n  true\n}}\nf"), tmp_path)
    assert re.findall(r"gossipd: line (\d+)", result.stderr) == ["3"]
