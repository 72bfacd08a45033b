"""Formats log records and writes them to stderr, to systemd's journal, and to a buffer for RPC clients.

Logging must never stall the event loop, or other members would declare this node failed. So the handlers here drop
and count lines when the reader does not keep up. That is also why `JournalHandler` is hand-written: it needs a socket
that never blocks, and the journal's native protocol takes only a few lines to encode.
"""

from __future__ import annotations

import json
import logging
import os
import select
import socket
import sys
import time
from bisect import bisect_right
from collections import deque
from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import partial

LINE_BYTES_MAX = 4096
"""The length at which a line is truncated. This is PIPE_BUF: a pipe that polls as writable accepts this much."""
RING_LINES = 512
"""The number of recent lines that a new `monitor` client receives, as in Serf."""
TRACEBACK_INDENT = "    "
"""Precedes each line of a traceback, so that the text of an exception cannot pass for a log line."""
WRITE_TIMEOUT_MS = 50
"""The longest wait for a full output. After one such wait, lines are dropped at once until it has room again."""
JOURNAL_SOCKET = "/run/systemd/journal/socket"
MESSAGE_BYTES_MAX = 48 << 10
"""The length at which a journal message, such as a traceback, is truncated. Together with the fields of the largest
event, it still fits into a datagram, which holds 200 KB."""

LEVELS = {"debug": logging.DEBUG, "info": logging.INFO, "warning": logging.WARNING, "error": logging.ERROR}
"""The values of the setting `log.level`."""
_SYSLOG_PRIORITIES = {logging.DEBUG: 7, logging.INFO: 6, logging.WARNING: 4, logging.ERROR: 3, logging.CRITICAL: 2}
_DEFAULT_PRIORITY = _SYSLOG_PRIORITIES[logging.INFO]
_SERF_LEVELS = {
    logging.DEBUG: "DEBUG",
    logging.INFO: "INFO",
    logging.WARNING: "WARN",
    logging.ERROR: "ERR",
    logging.CRITICAL: "ERR",
}
# On a terminal, warnings are yellow and errors are red.
_COLOURS = {logging.WARNING: "\x1b[33m", logging.ERROR: "\x1b[31m", logging.CRITICAL: "\x1b[31m"}
_RESET_COLOUR = "\x1b[0m"
_ELLIPSIS = " ..."

FormatRecord = Callable[[logging.LogRecord], str]
"""A function that returns the text to write for a record, without a final newline."""
FormatNotice = Callable[[str], str]
"""A function that does the same for a message from the handler itself."""
LineListener = Callable[[int, str], None]
"""A function that receives the level and the text of a log line."""


def set_up(level: str, style: str, program: str = "gossipd") -> LogRing:
    """Send the log to the journal if stderr is connected to it, or else to stderr. Return the buffer for RPC clients.

    `level` and `style` are the values of the settings `log.level` and `log.format`. `program` is the identifier in the
    journal.
    """
    is_journal = stderr_is_journal()
    if style == "auto":
        style = "journal" if is_journal else "text"
    formats: dict[str, FormatRecord] = {"text": text_line, "journal": journal_lines, "json": json_line}
    format_notice: FormatNotice = json_notice if style == "json" else str
    if is_journal:
        # Every format uses the journal's socket, because gossipctl needs the fields and the priority. If the socket
        # cannot be opened, the lines still reach the journal through stderr, but without fields.
        with suppress(OSError):
            entries: dict[str, FormatRecord] = {
                "text": text_line,
                "journal": journal_message,
                "json": partial(json_line, bytes_max=MESSAGE_BYTES_MAX),
            }
            return install(JournalHandler(JOURNAL_SOCKET, program, entries[style], format_notice), LEVELS[level])
    return install(StderrHandler(sys.stderr.fileno(), formats[style], format_notice), LEVELS[level])


def install(handler: logging.Handler, level: int) -> LogRing:
    """Make `handler` the daemon's log output for `level` and above. Return a new buffer for RPC clients."""
    logger = logging.getLogger("gossipd")
    handler.setLevel(level)
    ring = LogRing(logger, min(level, logging.INFO))
    logger.handlers[:] = [handler, ring]
    logger.propagate = False
    # No format shows these details, so records need not collect them ("Optimization" in the Logging HOWTO).
    logging.logThreads = False
    logging.logMultiprocessing = False
    logging.logProcesses = False
    return ring


def change_level(level: str) -> None:
    """Apply a new value of the setting `log.level`. RPC clients keep the levels that they chose."""
    for handler in logging.getLogger("gossipd").handlers:
        if isinstance(handler, LogRing):
            handler.set_base_level(min(LEVELS[level], logging.INFO))
        else:
            handler.setLevel(LEVELS[level])


def stderr_is_journal() -> bool:
    """Return True if stderr is connected to the journal: $JOURNAL_STREAM then holds its device and inode numbers."""
    stream = os.environ.get("JOURNAL_STREAM", "")
    if not stream:
        return False
    try:
        status = os.fstat(sys.stderr.fileno())
    except OSError:
        return False
    return stream == f"{status.st_dev}:{status.st_ino}"


def text_line(record: logging.LogRecord) -> str:
    """Format a record as `12:34:56.789 warning gossiper: text`, with colour on a terminal and the date elsewhere."""
    is_terminal = sys.stderr.isatty()
    stamp = time.strftime("%H:%M:%S" if is_terminal else "%Y-%m-%dT%H:%M:%S", time.localtime(record.created))
    line = f"{stamp}.{int(record.msecs):03} {record.levelname.lower():7} {short_name(record)}: {text_of(record)}"
    if (
        is_terminal
        and record.levelno in _COLOURS
        and not os.environ.get("NO_COLOR")
        and os.environ.get("TERM") != "dumb"
    ):
        return f"{_COLOURS[record.levelno]}{line}{_RESET_COLOUR}"
    return line


def journal_message(record: logging.LogRecord) -> str:
    """Format a record as `gossiper: text`, for the MESSAGE field of a journal entry."""
    return f"{short_name(record)}: {text_of(record)}"


def journal_lines(record: logging.LogRecord) -> str:
    """Format a record as `<4>gossiper: text`, for a stderr that leads to the journal, which adds the time.

    Each line of a traceback gets the priority prefix too.
    """
    priority = _SYSLOG_PRIORITIES.get(record.levelno, _DEFAULT_PRIORITY)
    return "\n".join(f"<{priority}>{line}" for line in journal_message(record).split("\n"))


def json_line(record: logging.LogRecord, bytes_max: int = LINE_BYTES_MAX - 1) -> str:
    """Format a record as a JSON object with the keys time (in Unix seconds), level, logger and text.

    The text is shortened so that the object fits into `bytes_max`.
    """
    fields = {"time": round(record.created, 3), "level": record.levelname.lower(), "logger": record.name}
    text = text_of(record)

    def shortened(length: int) -> str:
        return json.dumps(fields | {"text": text[:length] + _ELLIPSIS})

    line = json.dumps(fields | {"text": text})
    if len(line) <= bytes_max:
        return line
    return shortened(bisect_right(range(bytes_max), bytes_max, key=lambda length: len(shortened(length))) - 1)


def json_notice(text: str) -> str:
    """Format a message about the log itself as a warning in JSON."""
    return json_line(logging.LogRecord("gossipd.log", logging.WARNING, "", 0, text, None, None))


def serf_line(record: logging.LogRecord) -> str:
    """Format a record as Serf's agent does: `2026/12/17 12:34:56 [WARN] gossiper: text`."""
    stamp = time.strftime("%Y/%m/%d %H:%M:%S", time.localtime(record.created))
    return f"{stamp} [{_SERF_LEVELS.get(record.levelno, record.levelname)}] {short_name(record)}: {text_of(record)}"


def short_name(record: logging.LogRecord) -> str:
    """Return the name of the record's logger without the prefix "gossipd."."""
    return record.name.removeprefix("gossipd.")


def text_of(record: logging.LogRecord) -> str:
    """Return the record's message as one escaped line, followed by its traceback, if any, as indented lines."""
    text = escape_unprintable(record.getMessage())
    if record.exc_info:
        traceback = logging.Formatter().formatException(record.exc_info)
        text += "".join(f"\n{TRACEBACK_INDENT}{escape_unprintable(line)}" for line in traceback.split("\n"))
    return text


def escape_unprintable(text: str) -> str:
    """Replace line breaks and control characters with escapes, so that text from a peer cannot forge a line."""
    if text.isprintable():
        return text
    return "".join(char if char.isprintable() else char.encode("unicode_escape").decode() for char in text)


def _cut(text: bytes, length: int) -> bytes:
    """Return the whole characters among the first `length` bytes, followed by an ellipsis."""
    return (text[:length].decode(errors="ignore") + _ELLIPSIS).encode()


class StderrHandler(logging.Handler):
    """Writes log lines to a file descriptor, and drops them instead of blocking if the reader does not keep up."""

    def __init__(self, fd: int, format_record: FormatRecord, format_notice: FormatNotice = str) -> None:
        super().__init__()
        self._format_notice = format_notice
        self._fd = fd
        self._format_record = format_record
        self._poll = select.poll()
        self._poll.register(fd, select.POLLOUT)
        self._is_stalled = False
        self.dropped = 0  # This counts the dropped lines that have not been reported yet.

    def emit(self, record: logging.LogRecord) -> None:
        """Format the record and write it as a line."""
        self.write_line((self._format_record(record) + "\n").encode("utf-8", "backslashreplace"))

    def write_line(self, line: bytes) -> None:
        """Write one or more complete lines, truncated to LINE_BYTES_MAX in total."""
        if len(line) > LINE_BYTES_MAX:
            reset = f"{_RESET_COLOUR}\n".encode()
            end = reset if line.endswith(reset) else b"\n"
            line = _cut(line, LINE_BYTES_MAX - len(_ELLIPSIS) - len(end)) + end
        self.write(line)

    def write(self, data: bytes) -> None:
        """Write `data`, or drop it if the output is full. Report earlier drops before the next successful write."""
        if not self._wait_until_writable():
            self.dropped += 1
            return
        if self.dropped:
            text = f"({self.dropped} lines dropped: the log was not read)"
            notice = self._encode_notice(self._format_notice(text))
            self.dropped = 0
            self._write_now(notice)
        self._write_now(data)

    def _encode_notice(self, text: str) -> bytes:
        """Return the bytes to write for a message from the handler itself, which has no log record."""
        return f"{text}\n".encode()

    def _wait_until_writable(self) -> bool:
        """Return True if the output has room. Wait up to WRITE_TIMEOUT_MS for that, unless it was full last time."""
        timeout_ms = 0 if self._is_stalled else WRITE_TIMEOUT_MS
        self._is_stalled = not self._poll.poll(timeout_ms)
        return not self._is_stalled

    def _write_now(self, data: bytes) -> None:
        """Write `data` without polling first. If that fails, as on a closed stderr, count it as dropped."""
        try:
            os.write(self._fd, data)
        except OSError:
            self.dropped += 1


class JournalHandler(StderrHandler):
    """Sends each record to journald as one datagram, with its priority and fields. It never blocks for long."""

    def __init__(
        self, path: str, program: str, format_record: FormatRecord = journal_message, format_notice: FormatNotice = str
    ) -> None:
        """Connect to journald's socket at `path`. `program` is the identifier in the journal. Raises OSError."""
        self._path = path
        self._program = program
        self._socket = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        self._socket.setblocking(False)  # Other processes may fill journald's queue between our poll and our send.
        self._socket.connect(path)
        super().__init__(self._socket.fileno(), format_record, format_notice)

    def emit(self, record: logging.LogRecord) -> None:
        """Send the record as one journal entry, including the fields that `journal_fields` attached to it."""
        fields = getattr(record, "fields", ())
        self.write(journal_entry(self._program, self._format_record(record), record.levelno, fields))

    def _encode_notice(self, text: str) -> bytes:
        """Return a journal entry with the priority "warning" for a message from the handler itself."""
        return journal_entry(self._program, text, logging.WARNING)

    def _write_now(self, data: bytes) -> None:
        """Send one datagram, reconnecting and retrying once after an error. If that fails, count it as dropped."""
        for _ in range(2):
            try:
                self._socket.send(data)
                return
            except BlockingIOError:
                break
            except OSError:  # systemd has replaced the socket.
                with suppress(OSError):
                    self._socket.connect(self._path)
        self.dropped += 1


def journal_entry(program: str, text: str, level: int, fields: Iterable[tuple[str, str]] = ()) -> bytes:
    """Encode a datagram in journald's native protocol. `fields` has (name, value) pairs, and a name may repeat."""
    message = text.encode("utf-8", "replace")
    if len(message) > MESSAGE_BYTES_MAX:
        message = _cut(message, MESSAGE_BYTES_MAX)
    return b"".join(
        (
            _encode_field("MESSAGE", message),
            _encode_field("PRIORITY", b"%d" % _SYSLOG_PRIORITIES.get(level, _DEFAULT_PRIORITY)),
            _encode_field("SYSLOG_IDENTIFIER", program.encode()),
            *(_encode_field(name, value.encode("utf-8", "replace")) for name, value in fields),
        )
    )


def _encode_field(name: str, value: bytes) -> bytes:
    """Encode one journal field. A value with a newline, which a member name may have, gets a length prefix."""
    if b"\n" in value:
        return b"%s\n%s%s\n" % (name.encode(), len(value).to_bytes(8, "little"), value)
    return b"%s=%s\n" % (name.encode(), value)


class LogRing(logging.Handler):
    """Keeps the most recent log lines for RPC clients, and passes new lines to listeners, in Serf's format.

    The ring controls the level of `logger`. Each listener chooses its own level, and records below `base_level` are
    created only while a listener wants them.
    """

    def __init__(self, logger: logging.Logger, base_level: int) -> None:
        super().__init__()
        self._logger = logger
        self._base_level = base_level
        self._lines: deque[tuple[int, str]] = deque(maxlen=RING_LINES)
        self._listeners: dict[LineListener, int] = {}
        self._update_logger_level()

    def emit(self, record: logging.LogRecord) -> None:
        """Store the record as a line, and pass it to each listener whose level it reaches."""
        line = serf_line(record)[:LINE_BYTES_MAX]
        self._lines.append((record.levelno, line))
        for listener, level in tuple(self._listeners.items()):
            if record.levelno >= level:
                listener(record.levelno, line)

    def recent(self, level: int) -> list[str]:
        """Return the stored lines of `level` or above, oldest first."""
        return [line for line_level, line in self._lines if line_level >= level]

    def set_base_level(self, level: int) -> None:
        """Set the lowest level that is recorded even if no listener wants it."""
        self._base_level = level
        self._update_logger_level()

    def add_listener(self, listener: LineListener, level: int) -> None:
        """Call `listener` for each new line of `level` or above.

        The listener must not block. It also receives any lines that it logs itself.
        """
        self._listeners[listener] = level
        self._update_logger_level()

    def remove_listener(self, listener: LineListener) -> None:
        """Stop calling `listener`. Do nothing if it is not registered."""
        self._listeners.pop(listener, None)
        self._update_logger_level()

    def _update_logger_level(self) -> None:
        """Set the logger to the lowest level that the ring or any of its listeners needs."""
        lowest = min([self._base_level, *self._listeners.values()])
        self._logger.setLevel(max(lowest, 1))  # The level 0 would mean "use the parent's level".
