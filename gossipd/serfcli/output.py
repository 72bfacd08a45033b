"""The output functions, exit statuses and errors of the `serf` command."""

from __future__ import annotations

import sys

from gossipd.base.text import to_bytes
from gossipd.errors import GossipdError

EXIT_OK = 0
EXIT_FAILED = 1
EXIT_UNKNOWN = 127
"""The exit status for an unknown command, as in Serf."""


class UsageError(Exception):
    """The command's arguments are invalid. The message, which may be empty, is printed above the usage text."""


class CommandFailed(GossipdError):
    """The command failed. The message, if any, is printed as it is, without the usage text."""


def print_out(text: str) -> None:
    """Print a line to stdout and flush it. Serf prints both results and errors there."""
    sys.stdout.write(text + "\n")
    sys.stdout.flush()


def print_json(value: object) -> None:
    """Print `value` to stdout as indented JSON. Bytes that are not valid UTF-8 become U+FFFD."""
    from json import dumps  # This import takes 2 ms, and most commands do not need it.

    # Tags may hold arbitrary bytes, but JSON must be UTF-8.
    print_out(to_bytes(dumps(value, indent=2, ensure_ascii=False)).decode("utf-8", "replace"))


def print_err(text: str) -> None:
    """Print a line to stderr, which Serf uses only for flag errors and requested help."""
    sys.stderr.write(text + "\n")


def format_columns(lines: list[str]) -> str:
    """Format lines of "|"-separated cells as an aligned table, with two spaces between columns.

    As in Serf, a "|" inside a value starts a new column.
    """
    rows = [[cell.strip() for cell in line.split("|")] for line in lines]
    column_count = max(map(len, rows), default=0)
    widths = [max(len(row[column]) for row in rows if column < len(row)) for column in range(column_count)]
    formatted = []
    for *cells, last_cell in rows:
        padded = [cell.ljust(widths[column]) for column, cell in enumerate(cells)]
        formatted.append("  ".join([*padded, last_cell]))
    return "\n".join(formatted).strip()
