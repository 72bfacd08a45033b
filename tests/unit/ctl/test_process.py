"""gossipctl as a process: signals, pipes, full disks."""

from __future__ import annotations

import os
import signal
import subprocess
import sys

import pytest

from gossipd.core.events import UserEvent
from tests.support.paths import ROOT

SERF = ROOT / "packaging" / "bin" / "serf"
LAUNCHER = ROOT / "packaging" / "bin" / "gossipctl"
EVENT = UserEvent("deploy", b"x" * 50, 1, True)


def start(daemon, *words, stdout=subprocess.PIPE):
    command = [sys.executable, "-I", str(LAUNCHER), *words, "--rpc-socket", daemon.path]
    return subprocess.Popen(command, stdout=stdout, stderr=subprocess.PIPE, text=True)


def test_an_interrupt_ends_events_cleanly(daemon):
    daemon.events, daemon.hangs_up = [EVENT], False
    process = start(daemon, "events")
    assert "deploy" in process.stdout.readline()
    process.send_signal(signal.SIGINT)
    assert process.wait(10) == 0 and process.stderr.read() == ""


@pytest.mark.parametrize(
    ("line", "read"),
    [
        ("events", 20),
        # These print nothing more, so they notice the closed pipe only when they next poll it.
        pytest.param("members --watch", 20, marks=pytest.mark.slow),
        pytest.param("events --count 9", 0, marks=pytest.mark.slow),
        pytest.param("events --json", 0, marks=pytest.mark.slow),
        ("monitor", 0),
    ],
)
def test_a_closed_pipe_ends_commands_that_run_forever(daemon, line, read):
    daemon.events, daemon.hangs_up = [EVENT] * 500 if read else [], False
    read_end, write_end = os.pipe()
    process = start(daemon, *line.split(), stdout=write_end)
    os.close(write_end)
    if read:
        os.read(read_end, read)
    os.close(read_end)
    assert process.wait(10) == 0 and process.stderr.read() == ""


@pytest.mark.parametrize(("names", "code"), [(["alpha"], 1), (["alpha", "nosuch"], 4)])
def test_a_failed_write_changes_the_exit_status_only_if_the_command_succeeded(daemon, names, code):
    with open("/dev/full", "w") as full, start(daemon, "members", *names, stdout=full) as process:
        _, err = process.communicate(timeout=10)
    assert process.returncode == code and "cannot write to standard output" in err


@pytest.mark.parametrize(
    ("line", "code", "said"),
    [
        ("event x - <&-", 2, "gossipctl: standard input is closed (see: gossipctl event --help)\n"),
        ("members <&-", 0, ""),
        ("members >/dev/full", 1, "gossipctl: cannot write to standard output: No space left on device\n"),
        ("members >&-", 1, "gossipctl: cannot write to standard output: Bad file descriptor\n"),
        ("bogus 2>&-", 2, ""),
        ("bogus 2>/dev/full", 2, ""),
        ("members 2>&-", 0, ""),
        (
            "members -o json >/dev/full",
            1,
            '{"error": "cannot write to standard output: No space left on device", "exit_status": 1}\n',
        ),
    ],
)
def test_closed_or_full_standard_streams_cause_no_traceback(daemon, line, code, said):
    command = f"exec {sys.executable} -I {LAUNCHER} --rpc-socket {daemon.path} {line}"
    done = subprocess.run(["/bin/sh", "-c", command], capture_output=True, text=True, timeout=10)
    assert (done.returncode, done.stderr) == (code, said)


LATE = """
import os, signal, sys
def interrupt(event, about):
    if event == "import" and about[0] in ("gossipd.ctl.cli.spec", "gossipd.serfcli.spec"):
        os.kill(os.getpid(), signal.SIGINT)
sys.addaudithook(interrupt)
sys.argv[:] = sys.argv[1:]
exec(compile(open(sys.argv[0]).read(), sys.argv[0], "exec"), {"__name__": "__main__", "__file__": sys.argv[0]})
"""


@pytest.mark.parametrize("launcher", [LAUNCHER, SERF], ids=lambda launcher: launcher.name)
def test_an_interrupt_during_start_up_causes_no_traceback(launcher):
    command = [sys.executable, "-I", "-c", LATE, str(launcher), "keygen"]
    done = subprocess.run(command, capture_output=True, text=True, timeout=10)
    assert (done.returncode, done.stdout, done.stderr) == (-signal.SIGINT, "", "")


@pytest.mark.parametrize("closed", [">&-", "2>&-", "<&-", ">&- 2>&- <&-"])
def test_serf_tolerates_closed_standard_streams(closed):
    done = subprocess.run(
        ["/bin/sh", "-c", f"exec {sys.executable} -I {SERF} keygen {closed}"],
        capture_output=True,
        text=True,
        timeout=10,
    )
    assert (done.returncode, done.stderr) == (0, "")


def test_a_sigint_that_is_ignored_at_start_up_stays_ignored(daemon):
    daemon.events, daemon.hangs_up = [EVENT], False
    process = subprocess.Popen(
        [
            "/bin/sh",
            "-c",
            f"trap '' INT; exec {sys.executable} -I {LAUNCHER} events --count 2 --rpc-socket {daemon.path}",
        ],
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
    )
    assert b"deploy" in process.stdout.readline()
    process.send_signal(signal.SIGINT)
    with pytest.raises(subprocess.TimeoutExpired):
        process.wait(0.3)
    process.kill()
    process.communicate(timeout=10)
