"""Finds the size of the terminal. Output is fitted to it only for people: in a pipe or a file it keeps one layout."""

from __future__ import annotations

import os
import sys

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import TextIO

# The size of a terminal that reports none, such as a serial console.
COLUMNS_DEFAULT = 80
ROWS_DEFAULT = 24

PROMPT_ROWS = 1  # the rows of a screen that the shell's next prompt takes


def terminal_size(stream: TextIO | None = None) -> tuple[int, int] | None:
    """Return the columns and rows of `stream`, by default of standard output, or None if it is not a terminal.

    The variables COLUMNS and LINES take precedence over what the terminal reports.
    """
    stream = stream or sys.stdout
    if not stream.isatty():
        return None
    try:
        columns, rows = os.get_terminal_size(stream.fileno())
    except (OSError, ValueError):
        columns = rows = 0
    return _size_variable("COLUMNS") or columns or COLUMNS_DEFAULT, _size_variable("LINES") or rows or ROWS_DEFAULT


def _size_variable(name: str) -> int:
    """Return the value of an environment variable, or 0 unless it is a positive integer."""
    try:
        return max(int(os.environ.get(name, "")), 0)
    except ValueError:
        return 0
