"""Fits the summary of a query into a few lines of a terminal, whatever the number of members.

Repeating a query to see more names would run its script again. So if the summary has no room for members on which
something may have gone wrong, and the view has not shown them, they are all listed before it.
"""

from __future__ import annotations

from gossipd.ctl.text.names import labelled_names, name_lines
from gossipd.ctl.text.output import wrap_prose

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Collection, Mapping

ROW_LINES_MAX = 3  # how many lines the names of one row may fill
SUCCESSES = ("acked", "answered", "done", "ok")  # the labels of the rows that only have a count
NEVER_LOST = ("failed", "no result", "no ack", "no reply", "not back")  # the rows whose members are all shown somewhere
NOT_ALIVE = "not alive"
NOT_ASKED = "not asked"  # the command that resumes the run names these

ADVICE_FOR_NOT_ALIVE = "For those that are not alive, run: gossipctl members --status 'failed|left|leaving'"
UNLISTED = "not in the member list:"
ADVICE_FOR_OTHERS = "For all names, run the query again with -o json, or with '| cat'."


def format_summary(
    rows: Mapping[str, list[str] | None],
    columns: int,
    shown: Collection[str],
    has_cut_names: bool = False,
    unlisted: Collection[str] = (),
) -> str:
    """Format the rows, which map a label to names, or to None if those are unknown.

    `shown` has the labels of the rows whose members the view has already printed. `has_cut_names` is True if the view
    has left out names itself. `unlisted` has the names that are not alive, and that `gossipctl members` does not show.
    """
    counts = {label: "?" if names is None else str(len(names)) for label, names in rows.items()}
    label_width = max(map(len, rows), default=0)
    count_width = max(map(len, counts.values()), default=0)
    lists: list[str] = []
    lines: list[str] = []
    advice = dict.fromkeys([ADVICE_FOR_OTHERS] if has_cut_names else [])
    for label, names in rows.items():
        start = f"{label:{label_width}}  {counts[label]:>{count_width}}"
        if not names or label in SUCCESSES:
            lines.append(start)
            continue
        where = ", listed above" if label in NEVER_LOST else ""
        row, omitted = labelled_names(start, names, columns, ROW_LINES_MAX, where)
        if omitted and label not in NEVER_LOST:  # more lines of a list that is incomplete anyway say little
            row, omitted = labelled_names(start, names, columns, 1)
        lines += row
        if not omitted or label in shown or label == NOT_ASKED:
            continue
        if label in NEVER_LOST:
            lists += [f"{label}:", *(f"  {line}" for line in name_lines(names, columns - 2, None)[0]), ""]
        elif label == NOT_ALIVE:
            if len(unlisted) < len(names):
                advice[ADVICE_FOR_NOT_ALIVE] = None
            if unlisted:
                row, omitted = labelled_names(UNLISTED, unlisted, columns, ROW_LINES_MAX)
                lists += [*row, ""]
                advice |= dict.fromkeys([ADVICE_FOR_OTHERS] if omitted else [])
        else:
            advice[ADVICE_FOR_OTHERS] = None
    return "".join(f"{line}\n" for line in lists + lines) + "".join(wrap_prose(text, columns) for text in advice)
