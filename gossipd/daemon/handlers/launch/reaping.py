"""The loop of a subreaper (subreaper.py), which collects children and passes signals on to its parent.

With `kill $PPID`, a script means the daemon. A signal from elsewhere, as from Ctrl-C or `pkill -f`, has either reached
the daemon too or is not meant for it, and a second stop signal would abort the leave. SIGHUP is passed on in any case,
because a further reload does no harm, and a sender that has already exited cannot be identified.

A subreaper that stays for background jobs runs this file as a program, which releases its copy of the daemon's memory.
The file therefore imports only the standard library. Blocked and pending signals survive that step.
"""

from __future__ import annotations

import os
import signal
import sys
from collections.abc import Iterator
from contextlib import suppress

NAME = b"script-reaper"  # `pkill gossipd` and `pkill python` do not match this.
ALL_SIGNALS = signal.valid_signals()
SHRINK_SIGNAL = signal.SIGRTMAX  # With this, the parent says that it needs no further report.
_ANY_EXIT = os.WEXITED | os.WNOHANG | os.WNOWAIT


def reap(parent: int) -> Iterator[tuple[int, int]]:
    """Yield the ID and wait status of each child that exits, until none is left. All signals must be blocked."""
    with suppress(ChildProcessError):
        while True:
            if child := os.waitid(os.P_ALL, 0, _ANY_EXIT):
                for number in sorted(signal.sigpending()):  # The child can be identified only until it is collected.
                    if received := signal.sigtimedwait([number], 0):
                        _handle(received, parent)
                yield os.waitpid(child.si_pid, 0)
            else:
                _handle(signal.sigwaitinfo(ALL_SIGNALS), parent)


def has_children() -> bool:
    with suppress(ChildProcessError):
        os.waitid(os.P_ALL, 0, _ANY_EXIT)
        return True
    return False


def _handle(received: signal.struct_siginfo, parent: int) -> None:
    if received.si_signo == signal.SIGCHLD or os.getppid() != parent:
        return
    with suppress(OSError):
        if (received.si_signo, received.si_pid) == (SHRINK_SIGNAL, parent):
            directory, program = os.path.split(__file__)
            os.chdir(directory)  # `pgrep -f gossipd` would match the whole path.
            python = os.path.realpath(sys.executable)
            os.execv(python, [python, "-I", "-S", program, str(parent)])
        if received.si_signo == signal.SIGHUP or _is_descendant(received.si_pid):
            os.kill(parent, received.si_signo)


def _is_descendant(pid: int) -> bool:
    with suppress(OSError, IndexError):
        while pid > 1:
            with open(f"/proc/{pid}/stat", "rb") as file:
                pid = int(file.read().rpartition(b")")[2].split()[1])
            if pid == os.getpid():
                return True
    return False


if __name__ == "__main__":
    with suppress(OSError), open("/proc/self/comm", "wb") as name:
        name.write(NAME)
    for _ in reap(int(sys.argv[1])):
        pass
