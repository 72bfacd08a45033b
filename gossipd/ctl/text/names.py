"""Writes lists of member names for people. All text that this module returns is printable.

Names such as web1 to web300 fold into a few ranges. Others do not: random identifiers, or scattered addresses with a
long domain. If their ranges do not all fit, the beginning or the domain that they share is written only once, and an
ellipsis stands for it afterwards: `ip-10-0-12-[14,142].eu-central-1.compute.internal, ip-10-0-13-7…, ip-10-0-14-9…`.
"""

from __future__ import annotations

import sys

from gossipd.ctl.text.output import INDENT
from gossipd.ctl.text.short_names import ellipsis
from gossipd.ctl.text.terminal import COLUMNS_DEFAULT, terminal_size
from gossipd.model.ranges import expand, fold, fold_within, name_order
from gossipd.text import display_width, printable

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Mapping
    from typing import TextIO

PLAIN_NAMES_MAX = 10  # a longer list of names is written as ranges
NAMES_WIDTH_MAX = 400  # a list of names is cut after this many characters; the JSON output has all names
PLAIN_WIDTH_MAX = 40  # on a terminal, a list that is no wider than this is not folded
MESSAGE_LINES_MAX = 2  # how many lines of a terminal the names in a message may fill
MESSAGE_MARGIN = 4  # the columns of such a line that are left for its indentation and punctuation
SEPARATE_MESSAGES_MAX = 3  # on a terminal, more members than this do not get a message each
BESIDE_LABEL_WIDTH_MIN = 50  # with less room beside their label, names that do not fit go below it
# A shorter beginning or domain is not worth an ellipsis. The network in ip-192-168-100-7 is not.
BEGINNING_LENGTH_MIN = 16
DOMAIN_LENGTH_MIN = 8
SHARED_GROUPS_MAX = 8  # a beginning or domain counts as shared if at least one name in so many has it


def names_in_sentence(names: Collection[str], width: int | None = None, *, stream: TextIO | None = None) -> str:
    """Return the names as a phrase for a message: "web1, web2", or ranges if there are many: "web[1-47,49],db1".

    Names that do not fit `width` are replaced with "and 12 more", which comes on top of the width. Without a `width`,
    they may fill two lines if `stream`, by default standard error, is a terminal. Otherwise the phrase is complete.
    """
    distinct = set(names)
    lines_max = 1
    if width is None and (size := terminal_size(stream or sys.stderr)):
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


def describe_names(
    names: Collection[str],
    plain: str | None = None,
    *,
    lines_max: int = MESSAGE_LINES_MAX,
    stream: TextIO | None = None,
) -> str:
    """Return the names for a message on `stream`, by default standard error.

    On a terminal, a long list is folded into ranges that fill at most `lines_max` lines, followed by "and 12 more" if
    needed. Otherwise the result is `plain`, by default all names with commas between them.
    """
    plain = printable(", ".join(names) if plain is None else plain)
    size = terminal_size(stream or sys.stderr)
    if size is None or display_width(plain) <= PLAIN_WIDTH_MAX:
        return plain
    return fold_names(names, size[0] - MESSAGE_MARGIN, lines_max)


def brief_names(names: Collection[str], lines_max: int = MESSAGE_LINES_MAX) -> str:
    """Return the names as ranges of at most `lines_max` lines for standard error, even if that is not a terminal."""
    columns, _ = terminal_size(sys.stderr) or (COLUMNS_DEFAULT, 0)
    return fold_names(names, columns - MESSAGE_MARGIN, lines_max)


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


def fold_names(names: Collection[str], columns: int, lines_max: int | None) -> str:
    """Return the result of `name_lines` as a phrase that can be wrapped at spaces: "web[1-9], db1 and 12 more"."""
    lines, omitted = name_lines(names, columns, lines_max, separator=", ")
    return ", ".join(lines) + (f" and {omitted} more" if omitted else "")


def labelled_names(
    label: str, names: Collection[str], columns: int, lines_max: int, remark: str = ""
) -> tuple[list[str], int]:
    """Return `label` with the result of `name_lines` beside or below it, and how many names are left out.

    The count of those ends the last line, or has a line of its own. `remark` follows it.
    """
    indent = " " * display_width(label) + INDENT
    room = columns - len(indent)
    lines, omitted = name_lines(names, room, lines_max)
    if room < BESIDE_LABEL_WIDTH_MIN and (omitted or any(display_width(line) > room for line in lines)):
        lines, omitted = name_lines(names, columns - len(INDENT), lines_max)
        lines.insert(0, "")
        indent = INDENT
    lines = [(label + INDENT + lines[0]).rstrip(), *(indent + line for line in lines[1:])]
    if omitted:
        more = f"and {omitted} more{remark}"
        if display_width(f"{lines[-1]} {more}") <= columns:
            lines[-1] += f" {more}"
        else:
            lines.append(indent + more)
    return lines, omitted


def name_lines(
    names: Collection[str], columns: int, lines_max: int | None, separator: str = ","
) -> tuple[list[str], int]:
    """Lay out the names as whole ranges in at most `lines_max` lines. Return those, and how many names are left out.

    If all names fit, each line is a valid value for --node. Otherwise the largest ranges come first, and shared parts
    may be replaced with an ellipsis. A name that is wider than `columns` is not cut: its line counts as the rows that
    it fills, and if it is the first, it is returned even if those are too many. None for `lines_max` is no limit.
    """
    columns = max(columns, 1)
    distinct = set(names)
    ranges = fold_within(distinct, columns, _width)
    if lines_max is None:
        return _pack(ranges, columns, sys.maxsize, separator)[0], 0
    lines, shown = _pack(ranges, columns, lines_max, separator)
    if shown < len(distinct):
        lines, shown = _pack(_largest_first(ranges), columns, lines_max, separator)
    is_too_wide = any(display_width(line) > columns for line in lines)
    if shown < len(distinct) or is_too_wide:
        short_lines, short_shown = _pack(_abbreviated_ranges(distinct, columns), columns, lines_max, ", ")
        fits_better = is_too_wide and (short_shown == shown or max(map(display_width, short_lines)) <= columns)
        if short_shown > shown or fits_better:
            lines, shown = short_lines, short_shown
    return lines, len(distinct) - shown


def _width(text: str) -> int:
    return display_width(printable(text))


def _largest_first(ranges: list[tuple[str, int]]) -> list[tuple[str, int]]:
    return sorted(ranges, key=lambda item: -item[1])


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


def _abbreviated_ranges(names: set[str], columns: int) -> list[tuple[str, int]]:
    """Return ranges and their sizes, of which only the first with each shared beginning and domain spells those out."""
    mark = ellipsis()
    domains = _shared_parts(names, _domains)
    beginnings = _shared_parts(names, lambda name: _beginnings(name.removesuffix(domains[name])))
    groups: dict[tuple[str, str], list[str]] = {}
    for name in sorted(names):
        groups.setdefault((beginnings[name], domains[name]), []).append(name)
    ranges = []
    for (beginning, domain), members in sorted(groups.items(), key=lambda item: -len(item[1])):
        before = mark if beginning else ""
        after = mark if domain else ""
        # Without the shared parts in full, the ellipses of two groups could not be told apart.
        if (beginning or domain) and (len(groups) > 1 or _width(members[0]) <= columns):
            ranges.append(fold_within(members, columns, _width)[0])
            members = list(set(members).difference(expand(ranges[-1][0])))
        middles = [name.removeprefix(beginning).removesuffix(domain) for name in members]
        folded = fold_within(middles, max(columns - len(before + after), 1), _width)
        ranges += [(before + text + after, count) for text, count in _largest_first(folded)]
    return ranges


def _beginnings(name: str) -> list[str]:
    """Return the beginnings of `name` that end with punctuation, the longest first."""
    return [name[:end] for end in range(len(name) - 1, BEGINNING_LENGTH_MIN - 1, -1) if name[end - 1] in "-_."]


def _domains(name: str) -> list[str]:
    """Return the ends of `name` that begin with a dot, the longest first."""
    return [name[start:] for start in range(1, len(name) - DOMAIN_LENGTH_MIN + 1) if name[start] == "."]


def _shared_parts(names: set[str], parts_of: Callable[[str], list[str]]) -> dict[str, str]:
    """Map each name to the first of its parts that many names share, or else to ""."""
    parts = {name: parts_of(name) for name in names}
    counts: dict[str, int] = {}
    for own in parts.values():
        for part in own:
            counts[part] = counts.get(part, 0) + 1
    needed = max(len(names) / SHARED_GROUPS_MAX, 2)
    return {name: next((part for part in own if counts[part] >= needed), "") for name, own in parts.items()}


def list_names(names: list[str], width: int = NAMES_WIDTH_MAX) -> str:
    """Join as many of the names as fit into `width` characters, but at least one, and say how many more there are."""
    text = ""
    for count, name in enumerate(map(printable, names)):
        longer = f"{text}, {name}" if count else name
        if count and len(longer) > width:
            return f"{text} and {len(names) - count} more"
        text = longer
    return text
