"""Standard output that cannot interrupt a command: a deploy must not stop halfway because `head` has read enough."""

from __future__ import annotations

import os
import sys

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Iterable
    from typing import TextIO


class OutputLost(Exception):
    """Ends a command that has no other end, as nothing that it writes arrives any more."""


class Stdout:
    """Takes the place of `sys.stdout`. After a write has failed, it keeps the `error` and discards the output."""

    def __init__(self, stream: TextIO) -> None:
        self.stream, self.encoding = stream, stream.encoding
        self.isatty, self.fileno = stream.isatty, stream.fileno
        self.reconfigure = stream.reconfigure  # type: ignore[attr-defined]
        self.error: OSError | None = None
        self.ends_command = False

    def write(self, text: str) -> None:
        try:
            self.stream.write(text)
        except OSError as error:
            self._failed(error)

    def writelines(self, lines: Iterable[str]) -> None:
        self.write("".join(lines))

    def flush(self) -> None:
        try:
            self.stream.flush()
        except OSError as error:
            self._failed(error)

    def _failed(self, error: OSError) -> None:
        self.error = error
        null = os.open(os.devnull, os.O_WRONLY)
        os.dup2(null, self.stream.fileno())
        os.close(null)
        if self.ends_command:
            raise OutputLost from None


def end_when_lost() -> None:
    """For commands that only read, and run until they are interrupted: a write that fails raises OutputLost."""
    if isinstance(sys.stdout, Stdout):
        sys.stdout.ends_command = True
