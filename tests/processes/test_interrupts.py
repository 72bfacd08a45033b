"""Signals at any moment of a daemon's life."""

from __future__ import annotations

import re
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from random import Random

import pytest

from tests.support.processes import ROOT, die_with_parent
from tests.support.require import ROUNDS

pytestmark = [pytest.mark.slow, pytest.mark.library]

LIVES = 8 * ROUNDS
UP_S = 0.5  # the usual time for a daemon to start
PAUSE_S = 0.1  # the longest pause between two signals
END_S = 60.0
SIGINT_BIT = 1 << signal.SIGINT - 1


def gossipd(directory: Path) -> list[str]:
    return [
        "-m",
        "gossipd",
        "--node",
        "ann",
        "--bind",
        "127.0.0.1:0",
        "--rpc-socket",
        str(directory / "rpc.sock"),
        "--snapshot",
        str(directory / "snapshot"),
    ]


def serf_agent(directory: Path) -> list[str]:
    return [
        "-m",
        "gossipd.serfcli",
        "agent",
        "-node=ann",
        "-bind=127.0.0.1:0",
        "-rpc-addr=127.0.0.1:0",
        f"-snapshot={directory / 'snapshot'}",
    ]


@pytest.fixture(params=[gossipd, serf_agent])
def command(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[list[str]]:
    make: Callable[[Path], list[str]] = request.param
    yield [sys.executable, *make(tmp_path)]


def catches_sigint(pid: int) -> bool:
    caught = re.search(r"^SigCgt:\t(\w+)$", Path(f"/proc/{pid}/status").read_text(), re.MULTILINE)
    return caught is not None and bool(int(caught[1], 16) & SIGINT_BIT)


@contextmanager
def running(command: list[str], log: Path) -> Iterator[subprocess.Popen[bytes]]:
    """Yield the process, and kill it at the end if it is still running."""
    with (
        log.open("wb") as output,
        subprocess.Popen(
            command, cwd=ROOT, stdin=subprocess.DEVNULL, stdout=output, stderr=output, preexec_fn=die_with_parent
        ) as process,
    ):
        try:
            yield process
        finally:
            process.kill()


def interrupted(command: list[str], log: Path, rng: Random) -> tuple[int, str]:
    """Signal a daemon at some moment and again soon afterwards, and return its exit status and log."""
    with running(command, log) as process:
        deadline = time.monotonic() + END_S
        for caught in (True, False):  # the interpreter catches SIGINT until gossipd's first lines run
            while catches_sigint(process.pid) != caught:
                assert process.poll() is None and time.monotonic() < deadline
                time.sleep(0.0005)
        time.sleep(rng.choice((0.1, 1.0)) * rng.random() * UP_S)
        for _ in range(2):
            process.send_signal(rng.choice((signal.SIGINT, signal.SIGTERM)))
            time.sleep(rng.random() * PAUSE_S)
        process.wait(END_S)
    return process.returncode, log.read_text()


def test_two_signals_at_any_moment_end_the_daemon_without_a_traceback(command, tmp_path):
    rng = Random(1)
    for _ in range(LIVES):
        code, log = interrupted(command, tmp_path / "log", rng)
        assert "Traceback" not in log and "Exception" not in log and "Error" not in log, log
        assert code in (0, 1, -signal.SIGINT, -signal.SIGTERM), (code, log)


@pytest.mark.parametrize(("name", "status"), [("agent", -signal.SIGINT), ("members", 130)])
def test_ctrl_c_while_serf_loads_a_command_has_the_same_result_as_later(name, status):
    program = (
        "import signal, sys; from gossipd.serfcli import main\n"
        "signal.signal(signal.SIGINT, signal.SIG_DFL)\n"
        "main._dispatch = lambda argv: signal.raise_signal(signal.SIGINT)\n"
        "sys.exit(main.main(sys.argv[1:]))"
    )
    assert subprocess.run([sys.executable, "-c", program, name], cwd=ROOT, timeout=END_S).returncode == status
