"""Lists member names for people, in a sentence or in lines. All text that this module returns is printable."""

from __future__ import annotations

import sys

from gossipd.base.text import display_width, printable
from gossipd.ctl.text.terminal import terminal_size
from gossipd.model.ranges import fold, fold_within, name_order

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Collection, Mapping

PLAIN_NAMES_MAX = 10  # a longer list of names is written as ranges
MESSAGE_LINES_MAX = 2  # how many lines of a terminal the names in a message may fill
MESSAGE_MARGIN = 4  # the columns of such a line that are left for its indentation and punctuation
SEPARATE_MESSAGES_MAX = 3  # on a terminal, more members than this do not get a message each


def names_in_sentence(names: Collection[str], width: int | None = None) -> str:
    """Return the names as a phrase for a message: "web1, web2", or ranges if there are many: "web[1-47,49],db1".

    Names that do not fit `width` are replaced with "and 12 more", which comes on top of the width. Without a `width`,
    they may fill two lines if standard error is a terminal. Otherwise the phrase is complete.
    """
    distinct = set(names)
    lines_max = 1
    if width is None and (size := terminal_size(sys.stderr)):
        width = size[0] - MESSAGE_MARGIN
        lines_max = MESSAGE_LINES_MAX
    if len(distinct) <= PLAIN_NAMES_MAX:
        plain = printable(", ".join(sorted(distinct, key=name_order)))
        if width is None or display_width(plain) <= width:
            return plain
    if width is None:
        return printable(fold(distinct))
    lines, omitted = _range_lines(distinct, width, lines_max, ", ")
    return ", ".join(lines) + (f" and {omitted} more" if omitted else "")


def names_in_lines(
    names: Collection[str], columns: int, lines_max: int | None = None, *, prefix: str = "", remark: str = ""
) -> tuple[list[str], int]:
    """Return the names as lines of ranges, each a valid value for --node, and the number of names that are left out.

    The first line begins with `prefix`, a label or an indentation, and the others are aligned with it. If the names
    need more than `lines_max` lines, "and 12 more" and the `remark` follow, on a further line if necessary.
    """
    indent = " " * display_width(prefix)
    ranges, omitted = _range_lines(set(names), columns - len(indent), lines_max, ",")
    lines = [(indent if number else prefix) + line for number, line in enumerate(ranges)]
    if omitted:
        more = f"and {omitted} more{remark}"
        if lines and display_width(f"{lines[-1]} {more}") <= columns:
            lines[-1] += f" {more}"
        else:
            lines.append(indent + more)
    return lines, omitted


def names_by_reason(reasons: Mapping[str, str]) -> list[tuple[str, int, str]]:
    """Return the names, their number and the reason for each message about the members in `reasons`.

    Each member has a message of its own, except on a terminal, where many members with the same reason share one.
    """
    if len(reasons) <= SEPARATE_MESSAGES_MAX or terminal_size(sys.stderr) is None:
        return [(printable(name), 1, reason) for name, reason in reasons.items()]
    groups: dict[str, list[str]] = {}
    for name, reason in reasons.items():
        groups.setdefault(reason, []).append(name)
    return [(names_in_sentence(names), len(names), reason) for reason, names in groups.items()]


def _range_lines(names: set[str], columns: int, lines_max: int | None, separator: str) -> tuple[list[str], int]:
    """Lay out the names as whole ranges in at most `lines_max` lines. Return those, and how many names are left out.

    If not all names fit, the largest ranges come first. A name that is wider than `columns` is not cut: its line counts
    as the rows that it fills, and if it is the first, it is returned even if those are too many.
    """
    columns = max(columns, 1)
    lines_max = sys.maxsize if lines_max is None else lines_max
    ranges = fold_within(names, columns, _width)
    lines, shown = _pack(ranges, columns, lines_max, separator)
    if shown < len(names):
        lines, shown = _pack(sorted(ranges, key=lambda item: -item[1]), columns, lines_max, separator)
    return lines, len(names) - shown


def _width(text: str) -> int:
    return display_width(printable(text))


def _pack(ranges: list[tuple[str, int]], columns: int, lines_max: int, separator: str) -> tuple[list[str], int]:
    """Fill lines with the ranges, in order, until one does not fit. Return the lines and the number of their names."""
    lines: list[str] = []
    rows = 0
    shown = 0
    for text, count in ranges if lines_max > 0 else []:
        if lines and _width(lines[-1] + separator + text) <= columns:
            lines[-1] += separator + printable(text)
        else:
            rows += max(-(-_width(text) // columns), 1)
            if lines and rows > lines_max:
                break
            lines.append(printable(text))
        shown += count
    return lines, shown
