"""The standard output of `serf agent`, which carries both the agent's own messages and its log."""

from __future__ import annotations

import logging

from gossipd.base.text import to_bytes
from gossipd.daemon.log.output import StderrHandler, serf_line

MESSAGE_PREFIX = "==> "
DETAIL_PREFIX = "    "
HELD_LINES_MAX = 1000
"""The number of log lines that are held back during start-up. Further lines are dropped."""


class Console(StderrHandler):
    """A log handler that writes to the descriptor `fd`, and also prints the agent's own messages there.

    As in Serf, log lines are held back until `show_log` is called, so that they follow the start-up banner. A reader
    that stops reading never blocks the agent.
    """

    def __init__(self, fd: int) -> None:
        super().__init__(fd, serf_line)
        self._held: list[str] | None = []  # None once the log is shown

    def print_message(self, text: str) -> None:
        """Print a message or an error with the prefix "==> ". Only the first of several lines gets the prefix."""
        self.print_line(MESSAGE_PREFIX + text if text else "")

    def print_detail(self, text: str) -> None:
        """Print an indented line, such as a row of the banner or a log line."""
        self.print_line(DETAIL_PREFIX + text if text else "")

    def print_line(self, text: str) -> None:
        """Print `text` and a newline, without a prefix."""
        self.write_line(to_bytes(text + "\n"))

    def emit(self, record: logging.LogRecord) -> None:
        """Print a log record, or hold it back if `show_log` has not been called yet."""
        line = self._format_record(record)
        if self._held is None:
            self.print_detail(line)
        elif len(self._held) < HELD_LINES_MAX:
            self._held.append(line)

    def show_log(self) -> None:
        """Print the log lines that were held back, and print all further ones immediately."""
        held = self._held or []
        self._held = None
        for line in held:
            self.print_detail(line)
