"""Log formats and outputs: stderr as text or JSON, systemd's journal, Serf's format for RPC clients."""

from __future__ import annotations

import logging
import os
import select
import socket
import sys
import time
from collections import deque
from collections.abc import Callable, Iterable
from contextlib import suppress

LINE_BYTES_MAX = 4096  # PIPE_BUF: a pipe that has room for anything has room for all of this
RING_LINES = 512  # sent to a new monitor, as in Serf
TRACEBACK_INDENT = "    "  # so that no line of an exception's text looks like a line of the log
STALL_MS = 50  # longest wait for a blocked pipe; then lines are dropped and counted until it has room
JOURNAL_SOCKET = "/run/systemd/journal/socket"
MESSAGE_BYTES_MAX = 48 << 10  # a traceback; with all names of an event it fits into a datagram, which holds 200 KB

LEVELS = {"debug": logging.DEBUG, "info": logging.INFO, "warning": logging.WARNING, "error": logging.ERROR}
_SYSLOG = {logging.DEBUG: 7, logging.INFO: 6, logging.WARNING: 4, logging.ERROR: 3, logging.CRITICAL: 2}
_SERF_LEVELS = {
    logging.DEBUG: "DEBUG",
    logging.INFO: "INFO",
    logging.WARNING: "WARN",
    logging.ERROR: "ERR",
    logging.CRITICAL: "ERR",
}
_COLOURS = {logging.WARNING: "\x1b[33m", logging.ERROR: "\x1b[31m", logging.CRITICAL: "\x1b[31m"}


def set_up(level: str, style: str, program: str = "gossipd") -> LogRing:
    """`level` and `style` as in the configuration: debug info warning error; auto text journal json."""
    is_journal = stderr_is_journal()
    if style == "auto":
        style = "journal" if is_journal else "text"
    formats = {"text": text_line, "journal": journal_lines, "json": json_line}
    if is_journal:  # in any format: gossipctl needs the fields and the priority
        with suppress(OSError):  # else stderr leads there, too, but without them
            message = journal_message if style == "journal" else formats[style]
            return install(JournalHandler(JOURNAL_SOCKET, program, message), LEVELS[level])
    return install(StderrHandler(sys.stderr.fileno(), formats[style]), LEVELS[level])


def install(handler: logging.Handler, level: int) -> LogRing:
    """Send the log to `handler` from `level` on, and to the ring for RPC clients."""
    logger = logging.getLogger("gossipd")
    handler.setLevel(level)
    ring = LogRing(logger, min(level, logging.INFO))
    logger.handlers[:] = [handler, ring]
    logger.propagate = False
    # Facts that each record would collect and no format shows (logging's documentation, "Optimization").
    logging.logThreads = logging.logMultiprocessing = logging.logProcesses = False
    return ring


def change_level(level: str) -> None:
    """Log from `level` on, as in `log.level`, everywhere but to clients, who choose their own."""
    for handler in logging.getLogger("gossipd").handlers:
        if isinstance(handler, LogRing):
            handler.show_from(min(LEVELS[level], logging.INFO))
        else:
            handler.setLevel(LEVELS[level])


def stderr_is_journal() -> bool:
    """$JOURNAL_STREAM names the device and inode that stderr then has (systemd.exec(5))."""
    stream = os.environ.get("JOURNAL_STREAM", "")
    if not stream:
        return False
    try:
        info = os.fstat(sys.stderr.fileno())
    except OSError:
        return False
    return stream == f"{info.st_dev}:{info.st_ino}"


def text_line(record: logging.LogRecord) -> str:
    """`12:34:56.789 warning gossiper: text`, coloured on a terminal; with the date elsewhere."""
    terminal = sys.stderr.isatty()
    stamp = time.strftime("%H:%M:%S" if terminal else "%Y-%m-%dT%H:%M:%S", time.localtime(record.created))
    line = f"{stamp}.{int(record.msecs):03} {record.levelname.lower():7} {short_name(record)}: {text_of(record)}"
    colour = _COLOURS.get(record.levelno, "") if terminal else ""
    return f"{colour}{line}\x1b[0m" if colour else line


def journal_message(record: logging.LogRecord) -> str:
    return f"{short_name(record)}: {text_of(record)}"


def journal_lines(record: logging.LogRecord) -> str:
    """`<4>gossiper: text`; the journal adds the time. Each line of a traceback has the prefix."""
    prefix = f"<{_SYSLOG.get(record.levelno, 6)}>"
    return f"\n{prefix}".join(f"{prefix}{journal_message(record)}".split("\n"))


def json_line(record: logging.LogRecord) -> str:
    """One JSON object for each record: time (unix seconds), level, logger, text."""
    import json  # takes 2 ms, and only this format needs it

    return json.dumps(
        {
            "time": round(record.created, 3),
            "level": record.levelname.lower(),
            "logger": record.name,
            "text": text_of(record),
        }
    )


def short_name(record: logging.LogRecord) -> str:
    return record.name.removeprefix("gossipd.")


def text_of(record: logging.LogRecord) -> str:
    """The message in one line and, for an exception, its traceback in indented ones."""
    text = one_line(record.getMessage())
    if record.exc_info:
        traceback = logging.Formatter().formatException(record.exc_info)
        text += "".join(f"\n{TRACEBACK_INDENT}{one_line(line)}" for line in traceback.split("\n"))
    return text


def one_line(text: str) -> str:
    """Escape line breaks and control characters: messages contain text from peers and clients."""
    if text.isprintable():
        return text
    return "".join(c if c.isprintable() else c.encode("unicode_escape").decode() for c in text)


def serf_line(record: logging.LogRecord) -> str:
    """A line in the format of Serf's agent: `2026/12/17 12:34:56 [WARN] gossiper: text`."""
    stamp = time.strftime("%Y/%m/%d %H:%M:%S", time.localtime(record.created))
    return f"{stamp} [{_SERF_LEVELS.get(record.levelno, record.levelname)}] {short_name(record)}: {text_of(record)}"


class StderrHandler(logging.Handler):
    """Writes lines without blocking: the daemon must go on when nobody reads its log."""

    def __init__(self, fd: int, line: Callable[[logging.LogRecord], str]) -> None:
        """`line`: what to write for a record."""
        super().__init__()
        self._fd, self._line = fd, line
        self._poll = select.poll()
        self._poll.register(fd, select.POLLOUT)
        self._stuck = False
        self.dropped = 0

    def emit(self, record: logging.LogRecord) -> None:
        self.write_line((self._line(record) + "\n").encode("utf-8", "backslashreplace"))

    def write_line(self, line: bytes) -> None:
        """Write one or more whole lines; cut off what is too long for one write."""
        self.write(line if len(line) <= LINE_BYTES_MAX else line[: LINE_BYTES_MAX - 5] + b" ...\n")

    def write(self, data: bytes) -> None:
        """Write it at once or not at all; before it, how many were dropped."""
        if not self._writable():
            self.dropped += 1
            return
        if self.dropped:
            dropped, self.dropped = self.dropped, 0
            self._write(self._note(f"({dropped} lines dropped: the log was not read)"))
        self._write(data)

    def _note(self, text: str) -> bytes:
        return f"{text}\n".encode()

    def _writable(self) -> bool:
        self._stuck = not self._poll.poll(0 if self._stuck else STALL_MS)
        return not self._stuck

    def _write(self, line: bytes) -> None:
        try:
            os.write(self._fd, line)
        except OSError:
            self.dropped += 1  # stderr is closed: go on without it


class JournalHandler(StderrHandler):
    """Sends each record in a datagram, without blocking."""

    def __init__(self, path: str, program: str, message: Callable[[logging.LogRecord], str] = journal_message) -> None:
        """`program`: the identifier in the journal. Raises OSError."""
        self._path, self._program = path, program
        self._socket = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        self._socket.setblocking(False)  # others might fill journald's queue after `poll` has seen room
        self._socket.connect(path)
        super().__init__(self._socket.fileno(), message)

    def emit(self, record: logging.LogRecord) -> None:
        self.write(journal_entry(self._program, self._line(record), record.levelno, getattr(record, "fields", ())))

    def _note(self, text: str) -> bytes:
        return journal_entry(self._program, text, logging.WARNING)

    def _write(self, data: bytes) -> None:
        for _ in range(2):
            try:
                self._socket.send(data)
                return
            except BlockingIOError:
                break
            except OSError:  # systemd has made a new socket
                with suppress(OSError):
                    self._socket.connect(self._path)
        self.dropped += 1


def journal_entry(program: str, text: str, level: int, fields: Iterable[tuple[str, str]] = ()) -> bytes:
    """A datagram for journald. A field may occur several times."""
    message = text.encode("utf-8", "replace")
    if len(message) > MESSAGE_BYTES_MAX:
        message = message[:MESSAGE_BYTES_MAX] + b" ..."
    return b"".join(
        (
            _field("MESSAGE", message),
            _field("PRIORITY", b"%d" % _SYSLOG.get(level, 6)),
            _field("SYSLOG_IDENTIFIER", program.encode()),
            *(_field(name, value.encode("utf-8", "replace")) for name, value in fields),
        )
    )


def _field(name: str, value: bytes) -> bytes:
    """A value with a line break, such as a member may have in its name, needs its length."""
    if b"\n" in value:
        return b"%s\n%s%s\n" % (name.encode(), len(value).to_bytes(8, "little"), value)
    return b"%s=%s\n" % (name.encode(), value)


class LogRing(logging.Handler):
    """The last log lines for RPC clients, and new ones as they come, in the format of Serf's agent.

    Clients choose their level: records below `level` are made only while a listener asks for them.
    """

    def __init__(self, logger: logging.Logger, level: int) -> None:
        super().__init__()
        self._logger, self._least = logger, level
        self._lines: deque[tuple[int, str]] = deque(maxlen=RING_LINES)
        self._listeners: dict[Callable[[int, str], None], int] = {}
        self._set_level()

    def emit(self, record: logging.LogRecord) -> None:
        line = serf_line(record)[:LINE_BYTES_MAX]
        self._lines.append((record.levelno, line))
        for listener, level in tuple(self._listeners.items()):
            if record.levelno >= level:
                listener(record.levelno, line)

    def recent(self, level: int) -> list[str]:
        """The last lines of this level or above, oldest first."""
        return [line for number, line in self._lines if number >= level]

    def show_from(self, level: int) -> None:
        """Keep lines of this level and above, and lower ones if a listener asks for them."""
        self._least = level
        self._set_level()

    def listen(self, listener: Callable[[int, str], None], level: int) -> None:
        """Call `listener(level, line)` for each new line. It must not block, and receives what it logs itself."""
        self._listeners[listener] = level
        self._set_level()

    def mute(self, listener: Callable[[int, str], None]) -> None:
        self._listeners.pop(listener, None)
        self._set_level()

    def _set_level(self) -> None:
        self._logger.setLevel(max(min((self._least, *self._listeners.values())), 1))
