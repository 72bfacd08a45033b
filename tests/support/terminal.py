"""Runs a command on a pseudo-terminal of a given size, and returns what a user would see."""

from __future__ import annotations

import fcntl
import os
import re
import select
import struct
import subprocess
import termios
import time
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from tests.support.processes import COMMAND_S, ROOT, die_with_parent

_ESCAPE = re.compile(r"\x1b\[[0-9;?]*[A-Za-z]")
_ERASE_LINE = re.compile(r"\r\x1b\[[02]?K|\x1b\[2K")


class Screen(NamedTuple):
    """The exit status of a command, and all that it wrote to stdout and stderr, with its escape sequences."""

    status: int
    raw: str

    @property
    def lines(self) -> list[str]:
        """The lines that remain, without colours and erased progress. A line that is too wide is not broken."""
        lines = [_visible(line) for line in self.raw.split("\n")]
        return lines if lines[-1] else lines[:-1]

    @property
    def text(self) -> str:
        return "".join(f"{line}\n" for line in self.lines)


def _visible(line: str) -> str:
    """Return what is left of a line after its carriage returns and erasures."""
    shown = ""
    for part in _ERASE_LINE.split(line)[-1].split("\r"):
        text = _ESCAPE.sub("", part)
        shown = text if "\x1b[K" in part else text + shown[len(text) :]
    return shown


def _take_terminal() -> None:
    die_with_parent()
    fcntl.ioctl(0, termios.TIOCSCTTY, 0)


def run_on_terminal(
    argv: Sequence[str], columns: int = 80, rows: int = 24, environment: Mapping[str, str] | None = None
) -> Screen:
    """Run `argv` with a terminal as its stdin, stdout and stderr. `environment` adds to that of this process."""
    inherited = {name: value for name, value in os.environ.items() if name not in ("COLUMNS", "LINES")}
    ours, theirs = os.openpty()
    with open(ours, "rb", buffering=0), open(theirs, "rb", buffering=0) as terminal:
        fcntl.ioctl(terminal, termios.TIOCSWINSZ, struct.pack("4H", rows, columns, 0, 0))
        process = subprocess.Popen(
            argv,
            cwd=ROOT,
            env={**inherited, "TERM": "xterm", **(environment or {})},
            stdin=terminal,
            stdout=terminal,
            stderr=terminal,
            start_new_session=True,
            preexec_fn=_take_terminal,
        )
        terminal.close()
        try:
            output = _read_until_closed(ours)
            return Screen(process.wait(COMMAND_S), output.decode(errors="replace").replace("\r\n", "\n"))
        finally:
            process.kill()
            process.wait()


def _read_until_closed(terminal: int) -> bytes:
    output = b""
    deadline = time.monotonic() + COMMAND_S
    while (left_s := deadline - time.monotonic()) > 0 and select.select([terminal], [], [], left_s)[0]:
        try:
            output += os.read(terminal, 65536)
        except OSError:  # Linux reports EIO when the last process has closed the other side.
            return output
    raise AssertionError(f"the command is still running after {COMMAND_S:g} s: {output[-2000:]!r}")
