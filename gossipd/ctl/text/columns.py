"""Aligns the columns of a table, and names the roles that a column can have."""

from __future__ import annotations

from gossipd.base.text import display_width
from gossipd.ctl.text.output import BOLD, COLORS, colored, colors_wanted

GAP = "  "  # separates the columns

# The roles of columns, which decide how they give way on a narrow terminal. `table_fitting.py` has the steps.
KEEP = "keep"  # is cut only if nothing else helps
NAMES = "names"  # the names of members, which lose their domains
TEXT = "text"  # loses its end
REASON = "reason"  # says what is wrong; it is reduced to its gist, and outlasts other texts
PATH = "path"  # loses its start
WHOLE = "whole"  # is shown whole or not at all, like an address
MINOR = "minor"  # the same, but is hidden sooner


def table_width(heading: list[str], rows: list[list[str]]) -> int:
    """Return the number of terminal columns that the complete table takes."""
    return sum(_widths([heading, *rows])) + len(GAP) * (len(heading) - 1)


def _widths(lines: list[list[str]]) -> list[int]:
    return [max(map(display_width, column)) for column in zip(*lines, strict=True)]


def align(heading: list[str], rows: list[list[str]], color_column: int | None = None) -> str:
    """Format a table completely. On a terminal the heading is bold, and the states in `color_column` are colored."""
    lines = [heading, *rows]
    widths = _widths(lines)
    use_color = colors_wanted()
    text = []
    for number, line in enumerate(lines):
        cells = [cell + " " * (widths[i] - display_width(cell)) for i, cell in enumerate(line[:-1])] + line[-1:]
        if use_color and number == 0:
            cells = [colored(cell, BOLD) for cell in cells]
        elif use_color and color_column is not None and line[color_column] in COLORS:
            state = line[color_column]
            cells[color_column] = colored(state, COLORS[state]) + cells[color_column].removeprefix(state)
        text.append(GAP.join(cells).rstrip() + "\n")
    return "".join(text)
