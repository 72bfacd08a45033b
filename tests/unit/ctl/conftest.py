"""Fixtures that run gossipctl in this process against a fake daemon."""

from __future__ import annotations

import os
import shlex
import signal
import socket
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from gossipd.ctl.main import main
from tests.unit.ctl.cluster import FakeCluster
from tests.unit.ctl.daemon import FakeDaemon, running_fake_daemon
from tests.unit.ctl.machine import FakeMachine

Ctl = Callable[..., tuple[int, str, str]]


@pytest.fixture
def daemon(tmp_path: Path) -> Iterator[FakeDaemon]:
    with running_fake_daemon(tmp_path / "rpc.sock") as running:
        yield running


@pytest.fixture
def ctl(daemon: FakeDaemon, capsys: Any, monkeypatch: Any) -> Ctl:
    """Return a function that runs gossipctl against the fake daemon and returns its exit status, stdout and stderr."""
    monkeypatch.setenv("GOSSIPCTL_RPC", daemon.path)

    def run(*words: str) -> tuple[int, str, str]:
        on_interrupt = signal.getsignal(signal.SIGINT)
        try:
            code = main(list(words))
        finally:
            signal.signal(signal.SIGINT, on_interrupt)
            signal.setitimer(signal.ITIMER_REAL, 0.0)  # the poll for a closed pipe would have ended with the process
        out, err = capsys.readouterr()
        return code, out, err

    return run


@pytest.fixture
def cluster(ctl: Ctl, tmp_path: Path, monkeypatch: Any) -> Iterator[FakeCluster]:
    """Make the fixture `ctl` connect to a FakeCluster."""
    fake = FakeCluster(tmp_path / "cluster.sock")
    monkeypatch.setenv("GOSSIPCTL_RPC", fake.path)
    yield fake
    fake.stop()


@pytest.fixture
def machine(tmp_path: Path, monkeypatch: Any) -> FakeMachine:
    """Hide the real journalctl and systemctl, and return the means to install fake ones."""
    fake = FakeMachine(tmp_path / "programs")
    monkeypatch.setenv("PATH", str(fake.directory))
    return fake


@pytest.fixture
def terminal(capsys: Any, monkeypatch: Any) -> Callable[[int, int], None]:
    """Return a function that makes standard output a terminal without colors, with these columns and rows."""

    def resize(columns: int, rows: int) -> None:
        monkeypatch.setattr("sys.stdout.isatty", lambda: True, raising=False)
        monkeypatch.setenv("NO_COLOR", "1")
        monkeypatch.setenv("COLUMNS", str(columns))
        monkeypatch.setenv("LINES", str(rows))

    return resize


@pytest.fixture
def transcript(ctl: Ctl, tmp_path: Path, monkeypatch: Any) -> Callable[..., str]:
    """Return a function that runs command lines and returns a screen: each line, its output and its exit status.

    Standard error follows standard output, and TMP stands for the test's directory. Both streams are pipes, or with
    `columns` a terminal of that width without colors.
    """

    def run(*lines: str, columns: int | None = None) -> str:
        text = ""
        with monkeypatch.context() as patch:
            if columns:
                for stream in ("stdout", "stderr"):
                    patch.setattr(f"sys.{stream}.isatty", lambda: True, raising=False)
                for name, value in {"TERM": "dumb", "COLUMNS": str(columns), "LINES": "24"}.items():
                    patch.setenv(name, value)
            for line in lines:
                code, out, err = ctl(*shlex.split(line))
                text += f"$ gossipctl {line}\n{out}"
                text += f"[stderr]\n{err}" if err else ""
                text += f"[exit {code}]\n"
        return text.replace(os.path.realpath(tmp_path), "TMP")

    return run


@pytest.fixture
def closed_port() -> Iterator[str]:
    """Return the HOST:PORT of a socket that refuses connections."""
    with socket.socket() as reserved:
        reserved.bind(("127.0.0.1", 0))
        yield f"127.0.0.1:{reserved.getsockname()[1]}"
