"""Makes a table fit a narrow terminal. Each of these steps is taken only if the table is still too wide.

1. Names lose their domains.
2. Minor columns are hidden, unless cutting the texts to TEXT_WIDTH_AMPLE is enough.
3. Texts are cut, down to TEXT_WIDTH_MIN. Reasons are reduced to their gist.
4. Addresses are hidden.

If even that is too little, names are cut, down to NAME_WIDTH_MIN, and finally the texts are hidden, the reasons last.
Columns are hidden from right to left, and the room that this frees goes to the texts.
"""

from __future__ import annotations

import sys

from gossipd.base.text import display_width
from gossipd.ctl.text.columns import GAP, KEEP, MINOR, NAMES, PATH, REASON, TEXT, WHOLE, align
from gossipd.ctl.text.cutting import cut_end, cut_middle, cut_start, ellipsis
from gossipd.ctl.text.short_names import shorten_names

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Sequence

TEXT_WIDTH_AMPLE = 32
TEXT_WIDTH_MIN = 20  # room for one tag such as "zone=eu-central-1a,…"
REASON_WIDTH_MIN = 13  # room for the gist of each known cause of a failure
NAME_WIDTH_MIN = 16  # no state or age is wider, so these are never cut

_UNCUT = sys.maxsize
_TEXT_ROLES = (TEXT, PATH, REASON)
_NAME_ROLES = (NAMES, KEEP)


class _Column:
    """A column with its `complete` cells, and the `cells` that are left of them."""

    def __init__(self, heading: str, role: str, complete: list[str]) -> None:
        self.heading = heading
        self.role = MINOR if role in _TEXT_ROLES and not any(complete) else role
        self.complete = complete
        self.others: list[str] = []  # the names, also of members without a row, that the cells must not look like
        self.show(complete)

    def show(self, cells: list[str]) -> None:
        self.cells = cells
        self.width = max(map(display_width, [self.heading, *cells]))


def fit_table(
    heading: list[str],
    rows: list[list[str]],
    roles: Sequence[str],
    width: int,
    color_column: int | None = None,
    member_names: Iterable[str] = (),
) -> tuple[str, str]:
    """Return the table for `width` terminal columns, and a phrase that says what it lacks, or "" if it is complete.

    The arguments are as for `tables.table`.
    """
    columns = [_Column(title, roles[index], [row[index] for row in rows]) for index, title in enumerate(heading)]
    layout = _Layout(columns, width)
    layout.fit(member_names)
    shown = layout.shown
    cut = [column.heading for column in shown if column.cells != column.complete]
    hidden = [column.heading for column in columns if column not in shown and any(column.complete)]
    losses = "; ".join(_clause(headings, state) for headings, state in ((cut, "cut"), (hidden, "hidden")) if headings)
    colored = None if color_column is None else columns[color_column]
    rows = [list(row) for row in zip(*(column.cells for column in shown), strict=True)]
    return align([column.heading for column in shown], rows, shown.index(colored) if colored in shown else None), losses


def _clause(headings: list[str], state: str) -> str:
    *others, last = headings
    return f"{', '.join(others)} and {last} are {state}" if others else f"{last} is {state}"


class _Layout:
    """The columns that are `shown` in a terminal of the given width."""

    def __init__(self, columns: list[_Column], width: int) -> None:
        self.shown = list(columns)
        self._width = width
        self._mark = ellipsis()

    def fit(self, member_names: Iterable[str]) -> None:
        """Take the steps in the module's description."""
        self._drop_domains(member_names)
        self._keep_gists()
        self._hide([MINOR], TEXT_WIDTH_AMPLE, _UNCUT)
        self._hide([WHOLE], TEXT_WIDTH_MIN, _UNCUT)
        self._hide_texts(NAME_WIDTH_MIN)
        self._cut_names()
        self._hide_texts(_UNCUT)  # for the sake of names that could not be cut
        self._cut_texts()

    def _fits(self, text_width: int = _UNCUT, name_width: int = _UNCUT) -> bool:
        """Return True if the table fits when its texts and its names are cut to these widths."""
        limits = dict.fromkeys(_TEXT_ROLES, text_width) | dict.fromkeys(_NAME_ROLES, name_width)
        used = sum(min(column.width, limits.get(column.role, _UNCUT)) for column in self.shown)
        return used + len(GAP) * (len(self.shown) - 1) <= self._width

    def _having(self, roles: Sequence[str]) -> list[_Column]:
        return [column for column in reversed(self.shown) if column.role in roles]

    def _drop_domains(self, member_names: Iterable[str]) -> None:
        for column in self._having([NAMES]):
            if not self._fits():
                short_names = shorten_names([*column.cells, *member_names], 0, self._mark)
                column.show([short_names[name] for name in column.cells])
                column.others = list(short_names.values())

    def _keep_gists(self) -> None:
        for column in self._having([REASON]):
            if not self._fits():
                from gossipd.ctl.text.reasons import gist_of

                column.show([cell if (gist := gist_of(cell)) == cell else gist + self._mark for cell in column.cells])

    def _hide(self, roles: Sequence[str], text_width: int, name_width: int) -> None:
        """Hide columns with these roles until the table fits with texts and names of the given widths."""
        for column in self._having(roles):
            if not self._fits(text_width, name_width):
                self.shown.remove(column)

    def _hide_texts(self, name_width: int) -> None:
        self._hide([TEXT, PATH], TEXT_WIDTH_MIN, name_width)
        self._hide([REASON], REASON_WIDTH_MIN, name_width)

    def _cut_names(self) -> None:
        """Cut names that are too wide where the fewest then look alike, if possible in the middle. Those stay whole."""
        if self._fits(TEXT_WIDTH_MIN):
            return
        widths = range(self._width, NAME_WIDTH_MIN, -1)
        width = next((width for width in widths if self._fits(TEXT_WIDTH_MIN, width)), NAME_WIDTH_MIN)
        for column in self._having(_NAME_ROLES):
            names = {*column.cells, *column.others}
            short_names = max((self._distinct(names, cut, width) for cut in (cut_middle, cut_end, cut_start)), key=len)
            column.show([short_names.get(name, name) for name in column.cells])

    def _distinct(self, names: set[str], cut: Callable[[str, int, str], str], width: int) -> dict[str, str]:
        """Map each name to what `cut` leaves of it, unless it leaves the same of another one."""
        alike: dict[str, list[str]] = {}
        for name in names:
            alike.setdefault(cut(name, width, self._mark), []).append(name)
        return {group[0]: short for short, group in alike.items() if len(group) == 1}

    def _cut_texts(self) -> None:
        widths = range(self._width, REASON_WIDTH_MIN, -1)
        width = next((width for width in widths if self._fits(width)), REASON_WIDTH_MIN)
        for column in self._having(_TEXT_ROLES):
            cut = cut_start if column.role == PATH else cut_end
            column.show([cut(cell, width, self._mark) for cell in column.cells])
