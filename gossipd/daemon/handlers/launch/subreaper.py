"""Starts a script below a process of its own, which adopts the orphans among the script's descendants.

A process can leave its process group and session, clear its environment and lose its parent, and `su` even moves it
to another control group. It cannot stop being a descendant of a subreaper (prctl(2)). The subreaper exits when it has
no child left, which proves that everything has ended. If it is killed instead, background jobs pass to init as usual.

The subreaper is a fork of this process, because a new interpreter takes several times as long to start. It only makes
system calls, so it needs no lock that another thread may have held. Through a pipe, it reports the script's process ID
or a negated error number, and later the script's status.
"""

from __future__ import annotations

import ctypes
import errno
import gc
import os
import signal
from collections.abc import Callable
from contextlib import suppress
from struct import Struct

_NAME = b"script-reaper"  # `pkill gossipd` and `pkill python` do not match this.
_REPORT = Struct("i")
_ALL_SIGNALS = signal.valid_signals()
# These values are from linux/prctl.h.
_PR_SET_PDEATHSIG = 1
_PR_SET_NAME = 15
_PR_SET_CHILD_SUBREAPER = 36
_prctl = ctypes.CDLL(None).prctl


class Subreaper:
    """The parent of one script. Call `read_report` whenever `descriptor` is readable, and `close` at the end."""

    def __init__(self, spawn: Callable[[], int]) -> None:
        """Call `spawn` in the new process, where all signals are blocked. It returns a process ID. Raises OSError."""
        self.status: int | None = None  # This is the script's exit status, or the negated number of its signal.
        self.has_exited = False
        self.descriptor, write_end = os.pipe2(os.O_CLOEXEC)
        try:
            self.pid = _fork(spawn, write_end)
        except BaseException:
            os.close(self.descriptor)
            raise
        finally:
            os.close(write_end)
        self.script_pid = self._receive() or -errno.ECHILD
        if self.script_pid < 0:
            self.close()
            raise OSError(-self.script_pid, os.strerror(-self.script_pid))

    def read_report(self) -> None:
        """Set `status` or `has_exited`."""
        status = self._receive()
        if status is not None:
            self.status = status
            return
        self.has_exited = True
        if self.status is None:  # The subreaper was killed, so the script would run on without a time limit.
            self.signal_group(signal.SIGKILL)
            self.status = -signal.SIGKILL

    def signal_group(self, number: signal.Signals) -> None:
        """Signal the script's process group, unless everything has ended and its ID may have been reused."""
        if self.status is None or not self.has_exited:
            with suppress(OSError):  # The group is empty or belongs to another user.
                os.killpg(self.script_pid, number)

    def close(self) -> None:
        """End the subreaper. Its descendants keep running."""
        os.close(self.descriptor)
        os.kill(self.pid, signal.SIGKILL)
        os.waitpid(self.pid, 0)

    def _receive(self) -> int | None:
        report = os.read(self.descriptor, _REPORT.size)
        return int(_REPORT.unpack(report)[0]) if report else None


def _fork(spawn: Callable[[], int], reports: int) -> int:
    """Start the subreaper, and return its process ID. It never runs this process's signal handlers."""
    mask = signal.pthread_sigmask(signal.SIG_BLOCK, _ALL_SIGNALS)
    try:
        if pid := os.fork():
            return pid
        try:
            _run(spawn, reports)
        finally:
            os._exit(0)
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, mask)


def _run(spawn: Callable[[], int], reports: int) -> None:
    gc.disable()  # A collection would copy the memory that is shared with the parent.
    _prctl(_PR_SET_CHILD_SUBREAPER, ctypes.c_ulong(1))
    _prctl(_PR_SET_PDEATHSIG, ctypes.c_ulong(signal.SIGKILL))
    _prctl(_PR_SET_NAME, _NAME)
    try:
        script = spawn()
    except OSError as error:
        script = -(error.errno or errno.EINVAL)
    except ValueError:
        script = -errno.EINVAL
    # The parent waits for the first report, so none of its sockets and pipes stays open after it has closed them.
    os.closerange(0, reports)
    os.closerange(reports + 1, _descriptor_limit())
    os.write(reports, _REPORT.pack(script))
    with suppress(ChildProcessError):
        _reap(script, reports)


def _descriptor_limit() -> int:
    """Return a number above all open descriptors. Before Linux 5.9, each number below it costs a system call."""
    try:
        return max(map(int, os.listdir("/proc/self/fd"))) + 1
    except OSError:
        return os.sysconf("SC_OPEN_MAX")


def _reap(script: int, reports: int) -> None:
    """Collect children, and raise ChildProcessError after the last one."""
    while True:
        received = signal.sigwaitinfo(_ALL_SIGNALS)
        if received.si_signo != signal.SIGCHLD:
            with suppress(OSError):
                if os.getpgid(received.si_pid) == script:  # With `kill -HUP $PPID`, a script means the daemon.
                    os.kill(os.getppid(), received.si_signo)
            continue
        while (child := os.waitpid(-1, os.WNOHANG))[0]:
            if child[0] == script:
                os.write(reports, _REPORT.pack(os.waitstatus_to_exitcode(child[1])))
                script = -1  # Its ID may be reused.
