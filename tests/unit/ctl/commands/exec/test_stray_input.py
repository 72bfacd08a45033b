"""What exec makes of its standard input, under real shells."""

from __future__ import annotations

import subprocess
import sys

import pytest

from tests.support.paths import ROOT
from tests.support.processes import WAIT_S

# The program creates the file "waiting" when it begins to wait. Before that, it lets a shell close its copy of a pipe.
PROGRAM = f"""#!{sys.executable} -IS
import os, select, sys, time
sys.path.append({str(ROOT)!r})
from gossipd.ctl.commands.exec import stray_input
def wait(*arguments, select=select.select):
    open("waiting", "w").close()
    return select(*arguments)
select.select = wait
stray_input.PIPELINE_WAIT_S = stray_input.CALLER_WAIT_S = 0 if "idle" in sys.argv else {WAIT_S}
for _ in range(10_000):
    if open(f"/proc/{{os.getppid()}}/stat").read().rpartition(")")[2].split()[0] == "S":
        break
    time.sleep(0.001)
print(stray_input.find_stray_input().name)
open("done", "w").close()
"""
UNTIL = "until_file() { for i in $(seq 2000); do [ -e $1 ] && break; sleep 0.01; done; }"


@pytest.fixture(autouse=True)
def directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for name, text in {"ctl": PROGRAM, "wrapper": '#!/bin/sh\n./ctl "$@"\n:', "list": "a\nb\n", "empty": ""}.items():
        (tmp_path / name).write_text(text)
        (tmp_path / name).chmod(0o700)


@pytest.mark.parametrize("shell", ["sh", "bash"])
@pytest.mark.parametrize(
    ("line", "found"),
    [
        ("(./ctl <list); :", "CERTAIN"),
        ("./wrapper <list", "POSSIBLE"),
        ("{ timeout 60 ./ctl x; :; } <list", "POSSIBLE"),
        ("./ctl <empty", "NONE"),
        ("cat list | ./ctl exec", "CERTAIN"),
        ("cat list | timeout 60 ./ctl x", "CERTAIN"),
        ("{ until_file waiting; echo late; } | ./ctl exec", "CERTAIN"),
        ("true | ./ctl exec", "NONE"),
        ("cat list | ./wrapper x", "POSSIBLE"),
        ("until_file done | ./ctl idle", "CERTAIN"),
        ("while read x; do ./ctl; done <list", "UNLIKELY NONE"),
        ("cat list | while read x; do timeout 60 ./ctl $x; done", "POSSIBLE NONE"),
    ],
)
def test_only_input_that_is_meant_for_the_command_is_certain(shell, line, found):
    assert subprocess.check_output([shell, "-c", f"{UNTIL}; {line}"], text=True).split() == found.split()


@pytest.mark.parametrize("program", ["./ctl", "./wrapper"])
def test_a_pipe_that_the_caller_leaves_open_is_unlikely_to_be_input(program):
    with subprocess.Popen([program, "idle"], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        assert process.stdout.read() == b"UNLIKELY\n"


@pytest.mark.parametrize("command", ["sleep 600", "tail -f /dev/null"])
def test_a_pipeline_that_only_keeps_the_pipe_open_is_not_refused(command):
    with subprocess.Popen(command.split(), stdout=subprocess.PIPE) as holder:
        try:
            with holder.stdout:
                process = subprocess.Popen(
                    ["sh", "-c", f"{UNTIL}; until_file go; exec ./ctl idle"],
                    stdin=holder.stdout,
                    stdout=subprocess.PIPE,
                )
            open("go", "w").close()
            assert process.communicate()[0] == b"POSSIBLE\n"
        finally:
            holder.kill()


def test_data_from_a_caller_that_is_no_shell_is_merely_inherited():
    assert subprocess.check_output(["./ctl"], input=b"data") == b"POSSIBLE\n"
