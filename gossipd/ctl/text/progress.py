"""Uses SIGALRM while a command waits, to show progress or to notice that the output pipe was closed."""

from __future__ import annotations

import atexit
import os
import select
import sys
from time import monotonic

from gossipd.base.cpython import allocate_lock, signal
from gossipd.base.text import display_width
from gossipd.ctl.text.output import Exit, warn
from gossipd.ctl.text.stdout import raise_on_lost_output
from gossipd.ctl.text.terminal import COLUMNS_DEFAULT

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

FIRST_UPDATE_S = 0.4  # commands that finish sooner show no progress message
UPDATE_INTERVAL_S = 0.25
READER_POLL_INTERVAL_S = 0.5  # how often to check whether the reader of standard output is still there
ELLIPSIS = "..."
CLEAR_LINE = "\r\x1b[K"


class Progress:
    """A context manager that keeps showing the result of `describe()` and the elapsed time on standard error.

    It does nothing unless standard error is a terminal that can erase a line. If one is entered inside another, it
    takes the other's place until it ends. One whose `describe` is None keeps the line free, for a prompt or a warning.
    """

    def __init__(self, describe: Callable[[], str] | None) -> None:
        self._outer: Progress | None = None
        self._describe = describe
        self._shown = False
        self._printing = allocate_lock()  # held by whatever writes to the terminal
        self.is_enabled = sys.stderr.isatty() and os.environ.get("TERM") != "dumb"
        self._started = monotonic()

    def __enter__(self) -> Progress:
        if self.is_enabled:
            owner = getattr(signal.signal(signal.SIGALRM, self._show), "__self__", None)
            if isinstance(owner, Progress):
                self._outer = owner
                owner.hide()
            signal.setitimer(signal.ITIMER_REAL, FIRST_UPDATE_S, UPDATE_INTERVAL_S)
        return self

    def __exit__(self, *exception: object) -> None:
        if self.is_enabled:
            if self._outer is None:
                signal.setitimer(signal.ITIMER_REAL, 0.0)
            signal.signal(signal.SIGALRM, self._outer._show if self._outer else signal.SIG_DFL)
            self.hide()

    def hide(self) -> None:
        """Erase the progress message, to make room for other output. It reappears at the next update."""
        if self._shown:
            self._shown = False
            _write_unbuffered(CLEAR_LINE)

    def print(self, pieces: Iterable[str]) -> None:
        """Write whole lines to standard output, and keep the progress message out of them. Any thread may call this."""
        with self._printing:
            self.hide()
            for piece in pieces:
                sys.stdout.write(piece)
            sys.stdout.flush()

    def warn(self, text: str) -> None:
        """Write a warning in the same way."""
        with self._printing:
            self.hide()
            warn(text)

    def _show(self, signal_number: int, frame: object) -> None:
        """Redraw the progress message. This is the SIGALRM handler."""
        if self._describe is None or not self._printing.acquire(blocking=False):
            return
        try:
            self._shown = True
            elapsed = f", {monotonic() - self._started:.0f} s "
            _write_unbuffered(CLEAR_LINE + _fit_line(self._describe(), elapsed))
        finally:
            self._printing.release()


def _fit_line(text: str, end: str) -> str:
    """Return `text`, shortened so that it fits on the terminal's line, and `end`. A wrapped line cannot be erased."""
    try:
        columns = os.get_terminal_size(2).columns
    except OSError:
        columns = 0
    width = (columns or COLUMNS_DEFAULT) - 1
    room = width - len(end)
    if display_width(text) <= room:
        return text + end
    text = text[: max(room, 0)]
    while text and display_width(text + ELLIPSIS) > room:
        text = text[:-1]
    return (text + ELLIPSIS + end)[:width] if room < len(ELLIPSIS) else text + ELLIPSIS + end


def _write_unbuffered(text: str) -> None:
    """Write to standard error, bypassing `sys.stderr`, whose buffer may be in use when the signal arrives."""
    try:
        os.write(2, text.encode("utf-8", "replace"))
    except OSError:
        pass


def exit_when_reader_closes() -> None:
    """Make the process exit with status 0 as soon as the reader of standard output closes the pipe.

    Otherwise `gossipctl events | head -1` would keep running until the next event. The caller must flush its output
    after each write, because the exit flushes nothing.
    """
    raise_on_lost_output()
    poller = select.poll()
    try:
        # An empty mask reports only errors, which for a pipe means that its other end is closed.
        poller.register(sys.stdout.fileno(), 0)
    except (OSError, ValueError):
        return  # standard output has no file descriptor

    def exit_if_closed(signal_number: int, frame: object) -> None:
        if any(state & select.POLLERR for _, state in poller.poll(0)):
            os._exit(Exit.OK)

    signal.signal(signal.SIGALRM, exit_if_closed)
    signal.setitimer(signal.ITIMER_REAL, READER_POLL_INTERVAL_S, READER_POLL_INTERVAL_S)
    # The interpreter removes the handler while it shuts down, and the signal would then kill the process.
    atexit.register(signal.setitimer, signal.ITIMER_REAL, 0.0)
