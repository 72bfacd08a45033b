"""Fixtures that run gossipctl in this process against a fake daemon."""

from __future__ import annotations

import signal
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
            signal.setitimer(signal.ITIMER_REAL, 0.0)  # completion leaves a timer that would kill the test process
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
