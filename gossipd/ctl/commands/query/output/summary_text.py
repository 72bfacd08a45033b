"""Formats the summary of a query, which has a row for each kind of result.

A pipe gets all names. On a terminal that they do not fit, a row has only a few lines. Repeating a query to see more
names would run its script again, so the members on which something may have gone wrong are then listed above it.
"""

from __future__ import annotations

from collections.abc import Mapping

from gossipd.base.text import display_width, printable
from gossipd.client.operations.query_summary import QuerySummary
from gossipd.ctl.text.names import names_in_lines
from gossipd.ctl.text.output import INDENT
from gossipd.ctl.text.terminal import terminal_size
from gossipd.model.ranges import fold

Rows = Mapping[str, list[str] | None]  # the names for each label, or None if they are unknown

LABEL_WIDTH_MIN = 8  # the minimum width of the first column
RANGES_LABEL_WIDTH = len("unsupported")  # the width of that column if the names are folded
ROW_LINES_MAX = 3  # on a terminal, how many lines the names of one row may fill
SUCCESSES = ("acked", "answered", "done", "ok")  # the rows that a terminal only counts
LISTED_IN_FULL = ("differs", "failed", "no result", "no ack", "no reply", "not back", "incomplete")
ALL_NAMES = "-o json has all names"
# What follows "and 12 more" in the other rows, instead of ALL_NAMES. The command that resumes a run has the not asked.
REMARKS = {"not alive": "; see gossipctl members", "not asked": ""}


def text_rows(summary: QuerySummary, acks_requested: bool, fetched: set[str]) -> dict[str, list[str] | None]:
    """Return the rows of the text format. Empty rows are omitted, except for the basic ones.

    The members in `fetched` count as answered instead of done, because their long outputs have arrived whole.
    """
    # Each row is a label, the names, and whether the row is shown even if it is empty.
    all_rows = (
        ("acked", summary.acked, acks_requested),
        ("answered", summary.answered + [name for name in summary.done if name in fetched], True),
        ("done", [name for name in summary.done if name not in fetched], False),
        *((label, names, names is summary.no_ack) for label, names in _other_rows(summary, acks_requested)),
    )
    return {label: names for label, names, always in all_rows if names or always}


def range_rows(summary: QuerySummary, acks_requested: bool) -> dict[str, list[str]]:
    """Return the rows of the other formats, which are those that have names. "ok" stands for answered and done."""
    all_rows = (("ok", summary.answered + summary.done), *_other_rows(summary, acks_requested))
    return {label: names for label, names in all_rows if names}


def _other_rows(summary: QuerySummary, acks_requested: bool) -> tuple[tuple[str, list[str] | None], ...]:
    """Return the label and the names of each row whose members are not known to have succeeded."""
    not_asked = set(summary.not_asked)
    return (
        ("differs", summary.differs),
        ("failed", summary.failed),
        ("no result", summary.no_result),
        ("no handler", summary.no_handler),
        ("unsupported", summary.unsupported),
        ("unknown", summary.unknown),
        ("no ack" if acks_requested else "no reply", summary.no_ack),
        ("not alive", summary.not_alive),
        ("not back", [member.node for member in summary.not_back if member.node not in not_asked]),
        ("held by job", [member.node for member in summary.not_back if member.jobs]),
        ("not asked", summary.not_asked),
    )


def format_with_names(rows: Rows) -> str:
    """Format the rows with every name, or with `format_briefly` for a terminal that they do not fit."""
    width = max(LABEL_WIDTH_MIN, *map(len, rows))
    lines = [
        f"{label:{width}}  {_count(names):>3}  {printable(', '.join(sorted(names or ())))}".rstrip()
        for label, names in rows.items()
    ]
    return _fit(lines, rows, has_shown_failures=True)


def format_with_ranges(rows: Mapping[str, list[str]], *, has_shown_failures: bool) -> str:
    """Like `format_with_names`, but with the names folded into ranges."""
    width = max([3, *(len(_count(names)) for names in rows.values())])
    lines = [
        f"{label:{RANGES_LABEL_WIDTH}}  {len(names):{width}}  {printable(fold(names))}" for label, names in rows.items()
    ]
    return _fit(lines, rows, has_shown_failures)


def _fit(lines: list[str], rows: Rows, has_shown_failures: bool) -> str:
    size = terminal_size()
    if size is None or all(display_width(line) <= size[0] for line in lines):
        return "".join(f"{line}\n" for line in lines)
    return format_briefly(rows, size[0], has_shown_failures=has_shown_failures)


def format_briefly(rows: Rows, columns: int, *, has_shown_failures: bool) -> str:
    """Format the rows for a terminal. `has_shown_failures` is True if the view has printed the failed members."""
    label_width = max(map(len, rows), default=0)
    count_width = max((len(_count(names)) for names in rows.values()), default=0)
    lists: list[str] = []
    lines: list[str] = []
    for label, names in rows.items():
        start = f"{label:{label_width}}  {_count(names):>{count_width}}"
        if not names or label in SUCCESSES:
            lines.append(start)
            continue
        remark = ", listed above" if label in LISTED_IN_FULL else REMARKS.get(label, f"; {ALL_NAMES}")
        row, omitted = names_in_lines(names, columns, ROW_LINES_MAX, prefix=start + INDENT, remark=remark)
        lines += row
        if omitted and label in LISTED_IN_FULL and not (label == "failed" and has_shown_failures):
            lists += [f"{label}:", *names_in_lines(names, columns, prefix=INDENT)[0], ""]
    return "".join(f"{line}\n" for line in lists + lines)


def _count(names: list[str] | None) -> str:
    return "?" if names is None else str(len(names))
