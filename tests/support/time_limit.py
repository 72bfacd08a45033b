"""Enforces the limits of pytest-timeout without SIGALRM. Import both hooks in a `conftest.py`.

Neither of the plugin's own methods fits. gossipctl, which many tests run in this process, uses SIGALRM for its progress
line. The other method ends the whole process, which leaves daemons and network namespaces behind.
"""

from __future__ import annotations

import threading
from typing import Any

import pytest

from gossipd.base.cpython import signal  # The usual module would build 200 enum values for each test.

SIGNAL = signal.SIGRTMAX
REPEAT_S = 20.0  # A test that catches the exception, or hangs again while it cleans up, gets another after this time.
_WATCHDOG = pytest.StashKey[tuple[threading.Thread, threading.Event]]()


class TimeLimitExceeded(BaseException):
    """Ends a test. Neither the daemon's guards nor Hypothesis catch it, because it is not an Exception."""


@pytest.hookimpl(optionalhook=True)
def pytest_timeout_set_timer(item: Any, settings: Any) -> bool:
    ended = threading.Event()

    def interrupt(*_: object) -> None:
        if not ended.is_set():
            raise TimeLimitExceeded(f"the test has not ended within {settings.timeout:g} s")

    def watch() -> None:
        wait_s = settings.timeout
        while not ended.wait(wait_s):
            signal.pthread_kill(threading.main_thread().ident, SIGNAL)
            wait_s = REPEAT_S

    signal.signal(SIGNAL, interrupt)
    thread = threading.Thread(target=watch, name="time limit", daemon=True)
    # The thread inherits this mask, so that it never takes a signal that should interrupt the test's system call.
    mask = signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())
    thread.start()
    signal.pthread_sigmask(signal.SIG_SETMASK, mask)
    item.stash[_WATCHDOG] = thread, ended
    return True


@pytest.hookimpl(optionalhook=True)
def pytest_timeout_cancel_timer(item: Any) -> bool:
    if _WATCHDOG in item.stash:
        thread, ended = item.stash[_WATCHDOG]
        ended.set()
        thread.join()
    return True
