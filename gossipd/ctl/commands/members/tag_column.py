"""Chooses the tags that a table of members shows when there is no room for all.

A tag is shown whole or not at all, and all rows show the same keys, so that they can be compared. The most useful keys
divide the cluster into groups, as a rack or a role does. Identifiers and the tags that all members have say least.
"""

from __future__ import annotations

from gossipd.client.blocking import Member
from gossipd.ctl.text.table_columns import HIDDEN, Column, Stage
from gossipd.text import display_width, printable

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Collection

USUAL_KEYS = ("role", "rack", "zone", "az", "dc", "datacenter", "region")  # these are preferred, in this order
MANAGED_PREFIXES = ("service:", "drain:")  # `gossipctl services` shows what these tags say
IDENTIFIER_LENGTH_MIN = 9  # in a small cluster even racks are mostly distinct, but their names are shorter than this
FEW_ROWS = 10  # a key is shown although it does not fit in one of so many rows
LEADING_TAGS_WIDTH_MAX = 32  # the first keys get no more room than this at the expense of other columns

# The kinds of key, the most useful first.
_FILTERED, _INCIDENT, _GROUPING, _MANAGED, _IDENTIFYING, _CONSTANT = range(6)


class TagColumn(Column):
    """The tags of the `shown` members. Keys are judged in the whole `cluster`.

    `filters` has the keys by which the user has selected members, and `incident_key` explains the latest failures.
    """

    def __init__(
        self,
        heading: str,
        cells: list[str],
        shown: list[Member],
        cluster: list[Member],
        filters: Collection[str],
        incident_key: str | None,
    ) -> None:
        super().__init__(heading, cells)
        self._tag_counts = [len(member.tags) for member in shown]
        self._tags: dict[str, dict[int, str]] = {}  # for each key, the tag in each row that has it
        for row, member in enumerate(shown):
            for key, value in member.tags.items():
                self._tags.setdefault(key, {})[row] = printable(f"{key}={value}")
        holders: dict[str, dict[str, list[Member]]] = {}
        for member in {member.name: member for member in (*cluster, *shown)}.values():
            for key, value in member.tags.items():
                holders.setdefault(key, {}).setdefault(value, []).append(member)
        size = len({member.name for member in (*cluster, *shown)})
        self._kinds = {key: _kind(key, holders[key], size, key == incident_key) for key in self._tags}
        for key in self._kinds.keys() & filters:
            self._kinds[key] = _FILTERED if len({member.tags.get(key) for member in shown}) > 1 else _CONSTANT
        self._keys = sorted(self._tags, key=lambda key: (self._kinds[key], _preference(key, holders[key])))
        self._useful = [key for key in self._keys if self._kinds[key] <= _GROUPING]

    def offers(self) -> list[tuple[int, int]]:
        def width_for(keys: list[str]) -> int:
            return self.width_of(self._format({key: self._tags[key] for key in keys}))

        return [
            (Stage.NOISE, width_for(self._useful)),
            (Stage.LENGTH, min(width_for(self._useful[:2]), LEADING_TAGS_WIDTH_MAX)),
            (Stage.REMAINDERS, min(width_for(self._useful[:1]), LEADING_TAGS_WIDTH_MAX)),
            (Stage.TAGS, HIDDEN),
        ]

    def within(self, width: int) -> list[str]:
        # Each tag is counted with a comma, which separates it from the next one or from the mark.
        room = [width - len(self.mark)] * len(self.cells)
        is_complete = [display_width(cell) <= width for cell in self.cells]
        chosen: dict[str, dict[int, str]] = {}
        has_skipped = False
        for key in self._keys:
            if has_skipped and chosen and self._kinds[key] > _GROUPING:
                break  # a key that says little is not shown merely because it is short
            tags = self._tags[key]
            fitting = {row: tag for row, tag in tags.items() if is_complete[row] or display_width(tag) < room[row]}
            if len(tags) - len(fitting) > len(tags) // FEW_ROWS:
                has_skipped = True
                continue
            chosen[key] = fitting
            for row, tag in fitting.items():
                room[row] -= display_width(tag) + 1
        cells = self._format(chosen)
        return [self.cells[row] if is_complete[row] else cell for row, cell in enumerate(cells)]

    def _format(self, chosen: dict[str, dict[int, str]]) -> list[str]:
        """Return the cells with the chosen tags, sorted by key, and with a mark where a member has more."""
        rows: list[list[str]] = [[] for _ in self.cells]
        for key in sorted(chosen):
            for row, tag in chosen[key].items():
                rows[row].append(tag)
        return [
            ",".join(tags if len(tags) == count else [*tags, self.mark])
            for tags, count in zip(rows, self._tag_counts, strict=True)
        ]


def _kind(key: str, holders: dict[str, list[Member]], cluster_size: int, has_incident: bool) -> int:
    count = sum(map(len, holders.values()))
    if key.startswith(MANAGED_PREFIXES):
        return _MANAGED
    if len(holders) == 1 and count == cluster_size:
        return _CONSTANT
    if has_incident:
        return _INCIDENT
    is_mostly_distinct = len(holders) > 1 and 2 * len(holders) > count
    if is_mostly_distinct and key not in USUAL_KEYS and max(map(len, holders)) >= IDENTIFIER_LENGTH_MIN:
        return _IDENTIFYING
    return _GROUPING


def _preference(key: str, holders: dict[str, list[Member]]) -> tuple[int, int, int, str]:
    """Return the order among keys of one kind: the usual ones, then those that most members have, then short ones."""
    usual = USUAL_KEYS.index(key) if key in USUAL_KEYS else len(USUAL_KEYS)
    return usual, -sum(map(len, holders.values())), len(key) + max(map(len, holders)), key
