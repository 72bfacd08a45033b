"""Runs `make demo` as a user would, and interrupts it in several ways."""

from __future__ import annotations

import os
import re
import shlex
import signal
import socket
import subprocess
import sys
import uuid
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from tests.demo import FIRST_CLUSTER
from tests.support.picture import PICTURE
from tests.support.processes import GOSSIP_PORT, GOSSIPCTL, ROOT, die_with_parent, free_host, wait_until
from tests.support.require import need_program

pytestmark = pytest.mark.slow

# The deadline for a whole run, which takes 10 s on an idle machine.
RUN_S = 120.0


class Demo:
    """A running demo with its files in `directory`. A mark in the environment identifies all its processes."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._mark = uuid.uuid4().hex
        self.process = subprocess.Popen(
            [sys.executable, "-m", "tests.demo"],
            cwd=ROOT,
            text=True,
            env={**os.environ, "DEMO_MARK": self._mark, "TMPDIR": str(directory), "FORCE_COLOR": ""},
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            start_new_session=True,
            preexec_fn=die_with_parent,
        )

    def read_until(self, text: str) -> str:
        """Read the output up to the first line that contains `text`, and return that line."""
        assert self.process.stdout is not None
        for line in self.process.stdout:
            if text in line:
                return line
        raise AssertionError(f"it ended without {text!r}: {self.process.communicate()[1]}")

    def processes(self) -> list[str]:
        """Return the command lines of the demo's running processes, including its own."""
        found = []
        for directory in Path("/proc").glob("[0-9]*"):
            with suppress(OSError):
                if self._mark.encode() in (directory / "environ").read_bytes():
                    found.append((directory / "cmdline").read_text().replace("\0", " "))
        return found

    def leaves_nothing(self) -> bool:
        self.leaves_no_process()
        return list(self._directory.iterdir()) == []

    def leaves_no_process(self) -> bool:
        wait_until(lambda: not self.processes(), "nothing of the demo is left running")
        return True


@pytest.fixture
def directory() -> Iterator[Path]:
    """Create a directory whose path is short enough for Unix sockets."""
    with TemporaryDirectory(dir="/tmp") as path:
        yield Path(path)


@pytest.fixture
def demo(directory: Path) -> Iterator[Demo]:
    demo = Demo(directory)
    yield demo
    demo.process.kill()
    demo.process.communicate()


def test_the_demo_shows_join_crash_return_and_leave(directory):
    need_program("ssh-keygen", "the signed command of the demo")
    with ExitStack() as stack:
        for kind in (socket.SOCK_DGRAM, socket.SOCK_STREAM):  # the usual address is taken
            sock = stack.enter_context(socket.socket(socket.AF_INET, kind))
            with suppress(OSError):
                sock.bind(("127.0.0.1", GOSSIP_PORT))
        demo = Demo(directory)
        output, errors = demo.process.communicate(timeout=RUN_S)
    assert (demo.process.returncode, errors) == (0, "")
    shown = [
        "each of them lists all three",
        "ana deploys v1.2",
        "cal deploys v1.2",
        "web server bea",
        "resolves web.service.internal to",
        "ok             2  bea,cal",
        "cal: gossipd is not running",
        "ana sees cal as failed",
        "bea sees cal as failed",
        "as alive again",
        "left the cluster",
        "nothing is left running",
        *FIRST_CLUSTER.splitlines(),
        *commands_and_headlines(PICTURE.read_text()),
    ]
    assert [text for text in shown if text not in output] == []
    assert output.count("$ gossipctl members") == 2
    assert "\x1b" not in output, "colours are for terminals"
    assert demo.leaves_nothing()


def commands_and_headlines(picture: str) -> list[str]:
    """Return the lines of the demo's picture that are the same in every run."""
    return re.findall(r">((?:\$ |== ).*?)</tspan>", picture)


def test_the_lines_for_a_first_cluster_work_and_are_in_the_readme(directory):
    assert FIRST_CLUSTER in (ROOT / "README.md").read_text()
    lines = FIRST_CLUSTER.replace("127.0.0.2", free_host()).replace("127.0.0.3", free_host())
    lines = lines.replace("/tmp/bea.sock", f"{directory}/bea.sock")
    lines = lines.replace(
        ". .venv/bin/activate",
        f"""
        gossipd() {{ exec {sys.executable} -m gossipd "$@"; }}
        gossipctl() {{ {shlex.join(GOSSIPCTL)} "$@"; }}""",
    )
    lines = lines.replace(
        "sleep 2",
        """
        # Until ana has its socket, gossipctl may reach the daemon of another test.
        until [ "$(gossipctl members -o name 2>/dev/null | xargs)" = "ana bea" ]; do sleep 0.1; done""",
    )
    done = subprocess.run(
        ["bash", "-c", lines + "kill $(jobs -p); wait"],
        cwd=ROOT,
        text=True,
        capture_output=True,
        env={**os.environ, "XDG_RUNTIME_DIR": str(directory)},
        timeout=RUN_S,
    )
    assert re.findall(r"^(\w+) .* alive", done.stdout, re.M) == ["ana", "bea"], done.stderr


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_an_interrupted_demo_exits_with_130_and_leaves_nothing_running(demo, number):
    demo.read_until("cal listens")
    wait_until(lambda: len(demo.processes()) >= 4, "all three run")  # the last one may still be in exec
    demo.process.send_signal(number)
    demo.process.communicate(timeout=RUN_S)
    assert demo.process.returncode == 130
    assert demo.leaves_nothing()


def test_a_killed_demo_leaves_nothing_running(demo):
    demo.read_until("cal listens")
    demo.process.kill()
    assert demo.leaves_no_process()


def test_a_failed_step_prints_the_reason_and_the_logs(demo):
    ana = int(demo.read_until("ana listens").split()[-1])
    os.kill(ana, signal.SIGKILL)
    _, errors = demo.process.communicate(timeout=RUN_S)
    assert demo.process.returncode == 1
    assert "the demo failed" in errors and "log of gossipd ana" in errors
    assert demo.leaves_nothing()
