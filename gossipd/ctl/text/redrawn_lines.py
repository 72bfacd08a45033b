"""Reduces the lines that a program has redrawn with carriage returns to what a terminal would leave of them.

A line without a carriage return or a status bar stays as it is. In any other, each *stroke* (the text between two
carriage returns) overwrites the line from its first column, ESC [ K erases, and colors and status bars are dropped.
Nothing moves the cursor to another line or backwards within a stroke, so the cost is linear. All other control
characters remain in the result, and the caller must escape them.
"""

from __future__ import annotations

from gossipd.base.text import display_width, to_text

ESCAPE = "\x1b"
TAB_COLUMNS = 8

_SAVE_CURSOR = f"{ESCAPE}7"
_ERASURE = r"\x1b\[([012]?)K"  # to the end of the line, from its start (1), or all of it (2)
_STATUS_BAR = r"\x1b7(?:[^\x1b\r]|\x1b\[)*"  # apt saves the cursor, draws on the last row, and restores it with ESC 8
_INVISIBLE = rf"\x1b\[[0-9;:]*m|\x1b\[\?25[hl]|{_STATUS_BAR}\x1b8(?:\x1b\[1A)?(?:\x1b\[J)?"
_UNFINISHED = rf"(?:{_STATUS_BAR}\x1b?|\x1b(?:\[[0-9;:?]*)?)\Z"
_RIGHT_HALF = ""  # the second cell of a wide character


def output_text(output: bytes | None) -> str:
    """Return what remains of a member's output, without its final newline."""
    return flatten(to_text(output or b"")).removesuffix("\n")


def flatten(text: str) -> str:
    """Return `text` with its carriage returns carried out."""
    if not _is_redrawn(text):
        return text
    return "\n".join(_flatten_line(line) if _is_redrawn(line) else line for line in text.split("\n"))


def flatten_unfinished(line: str) -> str:
    """Do what `flatten` does for a line that may end in the middle of an escape sequence."""
    import re

    return flatten(re.sub(_UNFINISHED, "", line))


def compact(line: str) -> str:
    """Return an equivalent of an unfinished line that has at most one carriage return."""
    finished, carriage_return, stroke = line.rpartition("\r")
    return flatten(finished + carriage_return) + carriage_return + stroke


def _is_redrawn(text: str) -> bool:
    return "\r" in text or _SAVE_CURSOR in text


def _flatten_line(line: str) -> str:
    import re  # This is slow to import, and most outputs do not get here.

    if ESCAPE in line:
        line = re.sub(_INVISIBLE, "", line)
    line = line.strip("\r")
    if "\r" not in line and not (ESCAPE in line and re.search(_ERASURE, line)):
        return line  # Nothing is overwritten, so it keeps its tabs and final spaces.
    cells: list[str] = []
    for stroke in line.split("\r"):
        _draw(cells, re.split(_ERASURE, stroke) if ESCAPE in stroke else [stroke])
    return "".join(cells).rstrip(" ")


def _draw(cells: list[str], stroke: list[str]) -> None:
    """Apply a stroke, in which texts alternate with the parameters of erasures, to the `cells` of a line."""
    column = _write(cells, 0, stroke[0])
    blank_columns = 0
    for erasure, text in zip(stroke[1::2], stroke[2::2], strict=True):
        _put(cells, column, [" "])
        if erasure != "1":
            del cells[column:]
        if erasure in ("1", "2"):
            blank_columns = column
        column = _write(cells, column, text)
    cells[:blank_columns] = " " * blank_columns


def _write(cells: list[str], column: int, text: str) -> int:
    """Write `text` from `column` on, and return the column after it. A tab skips cells without erasing them."""
    for index, part in enumerate(text.split("\t")):
        if index:
            column += TAB_COLUMNS - column % TAB_COLUMNS
            cells.extend(" " * (column - len(cells)))
        if part:
            column = _put(cells, column, _cells_of(part))
    return column


def _put(cells: list[str], column: int, new: list[str]) -> int:
    """Replace the cells from `column` on, and return the column after them. Half a wide character becomes a space."""
    end = column + len(new)
    if column < len(cells) and cells[column] == _RIGHT_HALF:
        cells[column - 1] = " "
    if end < len(cells) and cells[end] == _RIGHT_HALF:
        cells[end] = " "
    cells[column:end] = new
    return end


def _cells_of(text: str) -> list[str]:
    """Return an item for each column of `text`. A combining mark shares the cell of the character before it."""
    if text.isascii():
        return list(text)
    cells = []
    start = 0
    for end in range(1, len(text) + 1):
        if end == len(text) or display_width(text[end]):
            cells.append(text[start:end])
            if display_width(text[start]) == 2:
                cells.append(_RIGHT_HALF)
            start = end
    return cells
