"""Keeps write errors on standard output from interrupting a command.

For example, a deployment with `gossipctl query --batch` must not stop halfway because its output is piped into `head`.
"""

from __future__ import annotations

import os
import sys

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Iterable
    from typing import TextIO


class OutputLost(Exception):
    """Standard output can no longer be written. This ends commands that would otherwise run forever."""


class TolerantStdout:
    """A replacement for `sys.stdout` that records a failed write in `error` and discards all later output.

    If `raises_output_lost` is set, the failed write also raises OutputLost.
    """

    def __init__(self, stream: TextIO) -> None:
        self.stream = stream
        self.encoding = stream.encoding
        self.isatty = stream.isatty
        self.fileno = stream.fileno
        self.reconfigure = stream.reconfigure  # type: ignore[attr-defined]
        self.error: OSError | None = None
        self.raises_output_lost = False

    def write(self, text: str) -> None:
        try:
            self.stream.write(text)
        except OSError as error:
            self._handle_write_error(error)

    def writelines(self, lines: Iterable[str]) -> None:
        self.write("".join(lines))

    def flush(self) -> None:
        try:
            self.stream.flush()
        except OSError as error:
            self._handle_write_error(error)

    def _handle_write_error(self, error: OSError) -> None:
        """Record `error` and redirect the stream to /dev/null. Raises OutputLost if that is enabled."""
        self.error = error
        null = os.open(os.devnull, os.O_WRONLY)
        os.dup2(null, self.stream.fileno())
        os.close(null)
        if self.raises_output_lost:
            raise OutputLost from None


def raise_on_lost_output() -> None:
    """Make a failed write to standard output raise OutputLost, for read-only commands that run until interrupted."""
    if isinstance(sys.stdout, TolerantStdout):
        sys.stdout.raises_output_lost = True


def is_output_lost() -> bool:
    """Return True if a write to standard output has failed, so that all further output is discarded."""
    return isinstance(sys.stdout, TolerantStdout) and sys.stdout.error is not None
