"""A minimal init process, for a daemon that runs as PID 1 in a container.

Background processes that handlers leave behind become children of PID 1, which must reap them when they exit. This is
hand-written so that a container image needs no separate init program.
"""

from __future__ import annotations

import os
import signal
from contextlib import suppress

FORWARDED_SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP, signal.SIGQUIT, signal.SIGUSR1, signal.SIGUSR2)


def fork_if_pid1() -> None:
    """Fork if this process is PID 1, and return only in the child. Do nothing in any other process.

    The parent forwards signals to the child, reaps orphans, and exits with the child's status. The daemon cannot reap
    orphans itself, because waiting for any child would also consume the exit statuses of its handlers. Call this before
    any thread is started.
    """
    if os.getpid() != 1:
        return
    awaited = {signal.SIGCHLD, *FORWARDED_SIGNALS}
    original_mask = signal.pthread_sigmask(signal.SIG_BLOCK, awaited)
    daemon_pid = os.fork()
    if daemon_pid == 0:
        # In the parent's process group, the daemon would receive Ctrl-C twice, and a second one aborts the leave.
        os.setpgid(0, 0)
        signal.pthread_sigmask(signal.SIG_SETMASK, original_mask)
        return
    while True:
        signal_number = signal.sigwait(awaited)
        if signal_number == signal.SIGCHLD:
            _reap_children(daemon_pid)
        else:
            os.kill(daemon_pid, signal_number)  # The PID is still valid, because the daemon has not been reaped.


def _reap_children(daemon_pid: int) -> None:
    """Reap all children that have exited. If the daemon is among them, exit this process with its status."""
    with suppress(ChildProcessError):
        while True:
            pid, wait_status = os.waitpid(-1, os.WNOHANG)
            if pid == 0:
                return
            if pid == daemon_pid:
                exit_code = os.waitstatus_to_exitcode(wait_status)
                os._exit(exit_code if exit_code >= 0 else 128 - exit_code)  # Like a shell, report signal N as 128 + N.
