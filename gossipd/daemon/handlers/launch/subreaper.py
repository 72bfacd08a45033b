"""Starts a script below a process of its own, which adopts the orphans among the script's descendants.

A process can leave its process group and session, clear its environment and lose its parent, and `su` even moves it
to another control group. It cannot stop being a descendant of a subreaper (prctl(2)). The subreaper exits when it has
no child left, which proves that everything has ended. If it is killed instead, background jobs pass to init as usual.

The subreaper is a fork of this process, because a new interpreter takes several times as long to start. It only makes
system calls, so it needs no lock that another thread may have held. Through a pipe, it reports the script's process ID
or a negated error number, and later the script's status. Each report also says whether it has children.

A script takes its parent for the daemon, so the subreaper passes signals on (reaping.py). For that purpose, it lingers
after the script until the last background job has ended.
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

import trio

from gossipd.daemon.handlers.launch.reaping import ALL_SIGNALS, NAME, SHRINK_SIGNAL, has_children, reap
from gossipd.daemon.tasks import start_detached

LINGERING_MAX = 32  # So many subreapers stay for background jobs, at about 4 MB each. A further one ends the oldest.

_LINGERING: trio.lowlevel.RunVar[tuple[int, ...]] = trio.lowlevel.RunVar("lingering subreapers", ())
_REPORT = Struct("i?")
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
        self._has_children = False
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
        """End the subreaper, or let it linger if the script has left jobs. Its descendants keep running."""
        if self.status is not None and self._has_children and not self.has_exited:
            start_detached(self._linger)
        else:
            self._end()

    async def _linger(self) -> None:
        _LINGERING.set((*_LINGERING.get(), self.pid))
        try:
            for pid in _LINGERING.get()[:-LINGERING_MAX]:
                os.kill(pid, signal.SIGKILL)
            os.kill(self.pid, SHRINK_SIGNAL)
            await trio.lowlevel.wait_readable(self.descriptor)
        finally:
            _LINGERING.set(tuple(pid for pid in _LINGERING.get() if pid != self.pid))
            self._end()

    def _end(self) -> None:
        os.close(self.descriptor)
        os.kill(self.pid, signal.SIGKILL)
        os.waitpid(self.pid, 0)

    def _receive(self) -> int | None:
        report = os.read(self.descriptor, _REPORT.size)
        if not report:
            return None
        value, self._has_children = _REPORT.unpack(report)
        return int(value)


def _fork(spawn: Callable[[], int], reports: int) -> int:
    """Start the subreaper, and return its process ID. It never runs this process's signal handlers."""
    mask = signal.pthread_sigmask(signal.SIG_BLOCK, ALL_SIGNALS)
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
    parent = os.getppid()
    gc.disable()  # A collection would copy the memory that is shared with the parent.
    _prctl(_PR_SET_CHILD_SUBREAPER, ctypes.c_ulong(1))
    _prctl(_PR_SET_PDEATHSIG, ctypes.c_ulong(signal.SIGKILL))
    _prctl(_PR_SET_NAME, NAME)
    try:
        script = spawn()
    except OSError as error:
        script = -(error.errno or errno.EINVAL)
    except ValueError:
        script = -errno.EINVAL
    # The parent waits for the first report, so none of its sockets and pipes stays open after it has closed them.
    os.closerange(0, reports)
    os.closerange(reports + 1, _descriptor_limit())
    os.set_inheritable(reports, True)
    os.write(reports, _REPORT.pack(script, has_children()))
    for child, status in reap(parent):
        if child == script:
            os.write(reports, _REPORT.pack(os.waitstatus_to_exitcode(status), has_children()))
            script = -1  # Its ID may be reused.


def _descriptor_limit() -> int:
    """Return a number above all open descriptors. Before Linux 5.9, each number below it costs a system call."""
    try:
        return max(map(int, os.listdir("/proc/self/fd"))) + 1
    except OSError:
        return os.sysconf("SC_OPEN_MAX")
