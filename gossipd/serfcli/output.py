"""Output of Serf's command line, and its exit codes."""

from __future__ import annotations

import sys

from gossipd.errors import GossipdError
from gossipd.text import to_bytes

EXIT_OK, EXIT_FAILED, EXIT_UNKNOWN = 0, 1, 127


class Misused(Exception):
    """Wrong arguments: the text, if any, is shown above the usage."""


class Failed(GossipdError):
    """The command failed; the text says why."""


def say(text: str) -> None:
    """Print results and errors, which Serf both writes to stdout."""
    sys.stdout.write(text + "\n")
    sys.stdout.flush()


def say_json(value: object) -> None:
    from json import dumps  # takes 2 ms, and most commands do not need it

    # Tags may hold any bytes; JSON must be UTF-8.
    say(to_bytes(dumps(value, indent=2, ensure_ascii=False)).decode("utf-8", "replace"))


def complain(text: str) -> None:
    """Print wrong flags, and usage that was asked for, to stderr."""
    sys.stderr.write(text + "\n")


def columns(lines: list[str]) -> str:
    """Lines of cells, separated by "|", as a table with two blanks between columns."""
    table = [[cell.strip() for cell in line.split("|")] for line in lines]
    most = max(map(len, table), default=0)
    widths = [max(len(cells[column]) for cells in table if column < len(cells)) for column in range(most)]
    return "\n".join(
        "  ".join([*(cell.ljust(widths[column]) for column, cell in enumerate(cells[:-1])), cells[-1]])
        for cells in table
    ).strip()
