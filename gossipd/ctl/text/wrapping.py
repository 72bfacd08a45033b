"""Wraps text at words. A command is passed apart from the text, so that it stays whole and can be copied."""

from __future__ import annotations

from gossipd.base.text import display_width

COMMAND_INDENT = "  "  # sets off a command that has a line of its own


def wrap(text: str, columns: int, indent: str = "", first: str | None = None, command: str = "") -> list[str]:
    """Break the printable `text` into lines of at most `columns`. Text that fits on one line is left as it is.

    Each line begins with `indent`, or with `first` if that is given and it is the first line. A `command` follows the
    text, on a line of its own if the last one has no room for it. A word or a command that is longer than a line is
    not broken: the terminal wraps it, so that it is still copied in one piece.
    """
    prefix = indent if first is None else first
    lines = [prefix + text]
    if display_width(lines[0]) > columns:
        first_word, *words = text.split() or [""]
        lines = [prefix + first_word]
        _append(lines, words, columns, indent)
    if command and not text:
        return [prefix + command]
    if command:
        _append(lines, [command], columns, _command_indent(command, columns, indent))
    return lines


def _append(lines: list[str], pieces: list[str], columns: int, indent: str) -> None:
    """Add each piece to the last line if it fits there, and otherwise begin a new line with `indent`."""
    width = display_width(lines[-1])  # Measuring the line anew for each piece would be slow, unless it is all ASCII.
    for piece in pieces:
        width += 1 + display_width(piece)
        if width <= columns:
            lines[-1] += f" {piece}"
        else:
            lines.append(indent + piece)
            width = display_width(lines[-1])


def _command_indent(command: str, columns: int, indent: str) -> str:
    """Return the indentation of a command on a line of its own. It has none if only that makes it fit."""
    indent += COMMAND_INDENT
    return "" if display_width(command) <= columns < display_width(indent + command) else indent


def fill_lines(items: list[str], width: int, first: str, separator: str = " ") -> list[str]:
    """Fill lines with whole items, after `first` and aligned below it. The terminal wraps an item that is too long."""
    lines = [first + items[0]]
    for item in items[1:]:
        if display_width(lines[-1] + separator + item) <= width:
            lines[-1] += separator + item
        else:
            lines.append(" " * (len(first) if len(first) + display_width(item) <= width else 0) + item)
    return lines


def rows_needed(lines: list[str], columns: int) -> int:
    """Return how many rows of a terminal the printable `lines` occupy, including those that it wraps."""
    return sum(max(-(-display_width(line) // columns), 1) for line in lines)
