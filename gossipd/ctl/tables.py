"""Formats tables with aligned columns."""

from __future__ import annotations

from gossipd.ctl.output import BOLD, COLORS, colored, colors_wanted, display_width


def table(heading: list[str], rows: list[list[str]], color_column: int | None = None) -> str:
    """Format a table with aligned columns two spaces apart. The cells must be printable.

    On a terminal the heading is bold, and the member statuses in the column `color_column` are colored.
    """
    lines = [heading, *rows]
    widths = [max(map(display_width, column)) for column in zip(*lines, strict=True)]
    use_color = colors_wanted()
    text = []
    for number, line in enumerate(lines):
        cells = [cell + " " * (widths[i] - display_width(cell)) for i, cell in enumerate(line[:-1])] + line[-1:]
        if use_color and number == 0:
            cells = [colored(cell, BOLD) for cell in cells]
        elif use_color and color_column is not None and line[color_column] in COLORS:
            cells[color_column] = colored(cells[color_column], COLORS[line[color_column]])
        text.append("  ".join(cells).rstrip() + "\n")
    return "".join(text)
