"""Process 1 of a container: what scripts leave in the background becomes its child, and has to be reaped at its end."""

from __future__ import annotations

import os
import signal
from contextlib import suppress

PASSED_ON = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP, signal.SIGQUIT, signal.SIGUSR1, signal.SIGUSR2)


def fork_if_pid1() -> None:
    """If this is process 1, return in a child of it. The parent passes signals on, reaps, and ends with its status.

    Before threads are started. The daemon could not reap by itself: it would take the ends of its scripts from those
    who wait for them.
    """
    if os.getpid() != 1:
        return
    awaited = {signal.SIGCHLD, *PASSED_ON}
    before = signal.pthread_sigmask(signal.SIG_BLOCK, awaited)
    child = os.fork()
    if not child:
        os.setpgid(0, 0)  # else Ctrl-C would reach it twice, and the second one ends it without leaving
        signal.pthread_sigmask(signal.SIG_SETMASK, before)
        return
    while True:
        number = signal.sigwait(awaited)
        if number == signal.SIGCHLD:
            _reap(child)
        else:
            os.kill(child, number)  # not reaped yet


def _reap(child: int) -> None:
    """All that have ended. With `child`, this process ends."""
    with suppress(ChildProcessError):
        while (ended := os.waitpid(-1, os.WNOHANG))[0]:
            if ended[0] == child:
                status = os.waitstatus_to_exitcode(ended[1])
                os._exit(status if status >= 0 else 128 - status)  # as shells have it
