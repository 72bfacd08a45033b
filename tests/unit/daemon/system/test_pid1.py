"""The minimal init process, with fakes in place of the system calls."""

from __future__ import annotations

import os
import signal
import sys
from types import SimpleNamespace

import pytest

from gossipd.daemon.system import pid1

DAEMON_PID = 7
ORPHAN_PID = 8


@pytest.mark.parametrize(("wait_status", "exit_code"), [(0, 0), (78 << 8, 78), (signal.SIGKILL, 137)])
def test_pid_1_forwards_signals_reaps_orphans_and_exits_with_the_daemons_status(monkeypatch, wait_status, exit_code):
    signals = iter([signal.SIGHUP, signal.SIGCHLD, signal.SIGTERM, signal.SIGCHLD])
    exits = iter([(ORPHAN_PID, 1 << 8), (0, 0), (ORPHAN_PID + 1, 0), (DAEMON_PID, wait_status)])
    forwarded = []
    fake_os = SimpleNamespace(
        getpid=lambda: 1,
        fork=lambda: DAEMON_PID,
        kill=lambda pid, number: forwarded.append((pid, number)),
        waitpid=lambda pid, options: next(exits),
        waitstatus_to_exitcode=os.waitstatus_to_exitcode,
        WNOHANG=os.WNOHANG,
        _exit=sys.exit,
    )
    fake_signal = SimpleNamespace(
        SIGCHLD=signal.SIGCHLD,
        SIG_BLOCK=signal.SIG_BLOCK,
        pthread_sigmask=lambda how, mask: set(),
        sigwait=lambda awaited: next(signals),
    )
    monkeypatch.setattr(pid1, "os", fake_os)
    monkeypatch.setattr(pid1, "signal", fake_signal)
    with pytest.raises(SystemExit) as caught:
        pid1.fork_if_pid1()
    assert caught.value.code == exit_code
    assert forwarded == [(DAEMON_PID, signal.SIGHUP), (DAEMON_PID, signal.SIGTERM)]


@pytest.mark.parametrize("pid", [1, 2])
def test_the_daemon_gets_its_signals_back_and_under_pid_1_a_process_group_of_its_own(monkeypatch, pid):
    blocked, groups, blocked_at_fork = {signal.SIGALRM}, [], set()

    def pthread_sigmask(how, mask):
        nonlocal blocked
        before, blocked = blocked, blocked | mask if how == signal.SIG_BLOCK else mask
        return before

    fake_os = SimpleNamespace(
        getpid=lambda: pid, fork=lambda: blocked_at_fork.update(blocked) or 0, setpgid=lambda *ids: groups.append(ids)
    )
    monkeypatch.setattr(pid1, "os", fake_os)
    monkeypatch.setattr(pid1, "signal", SimpleNamespace(**vars(signal) | {"pthread_sigmask": pthread_sigmask}))
    pid1.fork_if_pid1()
    names = {"SIGALRM", "SIGCHLD", "SIGHUP", "SIGINT", "SIGQUIT", "SIGTERM", "SIGUSR1", "SIGUSR2"}
    assert ({number.name for number in blocked_at_fork}, groups) == ((names, [(0, 0)]) if pid == 1 else (set(), []))
    assert blocked == {signal.SIGALRM}
