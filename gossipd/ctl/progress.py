"""What a timer does while a command waits: progress messages, and the end once nobody reads the output."""

from __future__ import annotations

import _signal as signal  # type: ignore[import-not-found]     # `import signal` takes 5 ms
import os
import select
import sys
from time import monotonic

from gossipd.ctl.output import Exit
from gossipd.ctl.stdout import end_when_lost

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable

FIRST_S, EVERY_S = 0.4, 0.25
READER_S = 0.5
CLEAR = "\r\x1b[K"


class Progress:
    """Shows `what()` and the time passed, updated by a timer signal. Does nothing unless stderr is a terminal."""

    def __init__(self, what: Callable[[], str]) -> None:
        self._what = what
        self._shown = False
        self._wanted = sys.stderr.isatty() and os.environ.get("TERM") != "dumb"
        self._begun = monotonic()

    def __enter__(self) -> Progress:
        if self._wanted:
            signal.signal(signal.SIGALRM, self._show)
            signal.setitimer(signal.ITIMER_REAL, FIRST_S, EVERY_S)
        return self

    def __exit__(self, *exception: object) -> None:
        if self._wanted:
            signal.setitimer(signal.ITIMER_REAL, 0.0)
            signal.signal(signal.SIGALRM, signal.SIG_DFL)
            self.hide()

    def hide(self) -> None:
        """Clear the message, before other output."""
        if self._shown:
            self._shown = False
            _write(CLEAR)

    def _show(self, number: int, frame: object) -> None:
        self._shown = True
        _write(f"{CLEAR}{self._what()}, {monotonic() - self._begun:.0f} s ")


def _write(text: str) -> None:
    """Without sys.stderr, whose buffer may be in use when the signal arrives."""
    try:
        os.write(2, text.encode("utf-8", "replace"))
    except OSError:
        pass


def end_with_reader() -> None:
    """From now on, the program exits with Exit.OK when the reader of standard output closes the pipe, as that of
    `gossipctl events | head -1` does.

    Without this, the next event would have to arrive first. Output must be flushed at once.
    """
    end_when_lost()
    gone = select.poll()
    try:
        gone.register(sys.stdout.fileno(), 0)  # errors only: of a pipe, that its other end is closed
    except (OSError, ValueError):
        return  # no file at all

    def look(number: int, frame: object) -> None:
        if any(state & select.POLLERR for _, state in gone.poll(0)):
            os._exit(Exit.OK)

    signal.signal(signal.SIGALRM, look)
    signal.setitimer(signal.ITIMER_REAL, READER_S, READER_S)
