"""The scripts of jobs, compared with what /bin/sh does for cron."""

from __future__ import annotations

import os
import subprocess

import pytest

from gossipd.daemon.handlers.launch.job_shell import job_command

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
    r'echo "a\tb" {a,b} $# $0; echo -n x; echo -e y; echo',
    "echo 'false; false | cat; true' >profile; . ./profile",
    "set -eu; echo a | cat; (echo b); f() { :; }; f",
    "cat; ls /proc/self/fd; echo a >&2",
]


def run(command, variables, home):
    environment = {**os.environb, **variables, b"HOME": bytes(home), b"TMPDIR": bytes(home)}
    argv = ["/bin/sh", "-c", command, "sh"]
    return subprocess.run(argv, env=environment, input="due\n", capture_output=True, text=True)


@pytest.mark.parametrize("script", FAILING + SUCCEEDING)
def test_a_script_does_the_same_as_under_cron_and_fails_with_any_untested_step(tmp_path, script):
    cron, job = run(f"cd; {script}", {}, tmp_path), run(*job_command(script), tmp_path)
    assert (job.stdout, bool(job.returncode)) == (cron.stdout, script in FAILING)
    assert job.stderr == cron.stderr or script in FAILING


def test_the_output_names_the_first_failed_line_and_the_last_status_counts(tmp_path):
    result = run(*job_command("exec >log 2>&1\n(exit 7) | cat\nfalse\nexit 3"), tmp_path)
    assert (result.returncode, result.stderr) == (3, "gossipd: line 2 of the script has failed with status 7\n")
    assert (tmp_path / "log").read_text() == ""


def test_the_last_pipeline_counts_in_a_script_with_extended_patterns(tmp_path):
    assert run(*job_command("shopt -s extglob\nls -d /@(tmp)\nfalse | cat"), tmp_path).returncode == 1


def test_without_a_home_the_script_runs_all_the_same(tmp_path):
    result = run(*job_command("echo on"), tmp_path / "none")
    assert (result.returncode, result.stdout, result.stderr) == (0, "on\n", "")


@pytest.mark.parametrize(
    ("script", "status", "output"),
    [
        ("#!/bin/sh\nfalse; false | cat; cat", 0, "due\n"),
        ("#!/bin/bash -eu\necho {a,b}; false; echo wrong", 1, "a b\n"),
        (
            "\n  #!/usr/bin/env python3\n  import os\n  print('%s\\\\', oct(os.stat(__file__[:-4]).st_mode))",
            0,
            "%s\\ 0o40700\n",
        ),
        ("#!/no/such/interpreter\ntrue", 127, ""),
    ],
)
def test_a_script_with_an_interpreter_runs_as_it_is_and_leaves_no_file(tmp_path, script, status, output):
    result = run(*job_command(script), tmp_path)
    assert (result.returncode, result.stdout, os.listdir(tmp_path)) == (status, output, [])
