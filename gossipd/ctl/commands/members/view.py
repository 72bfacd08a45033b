"""Lays out `gossipctl members` for a terminal: the order of the rows, what gives way, and one member in detail."""

from __future__ import annotations

from gossipd.client.blocking import Member
from gossipd.ctl.cli.arguments import Arguments
from gossipd.ctl.text.output import COLORS, colored, colors_wanted, wrap_lines
from gossipd.ctl.text.tables import (
    GAP,
    KEEP,
    MINOR,
    PROMPT_ROWS,
    REASON,
    WHOLE,
    align,
    column_for,
    count_states,
    fill_lines,
    fitted_table,
    is_taller_than_screen,
    natural_order,
    note_on_cuts,
    table_width,
)
from gossipd.text import display_width, pluralize, printable

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable

    from gossipd.ctl.text.table_columns import Column

STATUSES = ("alive", "suspect", "leaving", "left", "failed")  # the order in which they are counted
STATUS_COLUMN = 2
INCIDENT_GAP_S = 30.0  # members whose failures are no further apart stay in the order of their names
INCIDENT_MEMBERS_MIN = 3  # the tag that so many of them share is shown before the usual ones

_ROLES = {"ADDRESS": WHOLE, "STATUS": KEEP, "SINCE": KEEP, "INCARNATION": MINOR, "RTT": MINOR, "PROTOCOL": MINOR}


class MemberView:
    """A table of members on a terminal. `rows` has the complete cells of each member.

    `fetch_cluster` returns all members, whatever the filters. It is called only if something must be cut.
    """

    def __init__(
        self,
        heading: list[str],
        rows: dict[Member, list[str]],
        arguments: Arguments,
        fetch_cluster: Callable[[], list[Member]],
    ) -> None:
        self._heading = heading
        self._rows = rows
        self._arguments = arguments
        self._fetch_cluster = fetch_cluster
        self._cluster: list[Member] = []
        self._members = sorted(rows, key=lambda member: natural_order(member.name))

    def scrolling(self, width: int) -> str:
        """Return all rows. If the first ones scroll off the screen, the latest failures come last, and then a count."""
        members = self._members
        footer = ""
        if is_taller_than_screen(len(members)):
            rest, incidents = _split_incidents(members)
            members = rest + [member for incident in incidents for member in incident]
            footer = self._count("; latest failures last" if incidents else "", width)
        text, losses = self._table(members, width)
        return text + footer + self._note(losses, width)

    def one_screen(self, width: int, height: int) -> str:
        """Return at most `height` lines, less one for the cursor. If rows are left out, the failures come first."""
        text, losses = self._table(self._members, width) if len(self._members) < height else ("", "")
        whole = text + self._note(losses, width)
        if text and whole.count("\n") + PROMPT_ROWS <= height:
            return whole
        rest, incidents = _split_incidents(self._members)
        members = [member for incident in reversed(incidents) for member in incident] + rest
        footer = self._count("; latest failures first" if incidents else "", width)
        count = min(height, len(members))
        while True:
            text, losses = self._table(members[:count], width)
            if left_out := len(members) - count:
                losses = "; ".join(filter(None, [f"{left_out} more not shown", losses]))
            whole = text + footer + self._note(losses, width)
            excess = whole.count("\n") + PROMPT_ROWS - height
            if excess <= 0 or count == 1:
                return whole
            count = max(count - excess, 1)

    def _count(self, order: str, width: int) -> str:
        statuses = [printable(member.shown_status) for member in self._members]
        line = count_states(pluralize(len(statuses), "member"), statuses, STATUSES)
        return "".join(f"{line}\n" for line in wrap_lines(line + order, width))

    def _note(self, losses: str, width: int) -> str:
        return note_on_cuts(losses, width, self._arguments, without=["watch"])

    def _table(self, members: list[Member], width: int) -> tuple[str, str]:
        """Return the table of these members, and what it lacks."""
        rows = [self._rows[member] for member in members]
        if table_width(self._heading, rows) <= width:
            return align(self._heading, rows, STATUS_COLUMN), ""
        self._cluster = self._cluster or self._fetch_cluster()
        columns = [
            self._column(heading, [row[index] for row in rows], members) for index, heading in enumerate(self._heading)
        ]
        return fitted_table(columns, width, STATUS_COLUMN)

    def _column(self, heading: str, cells: list[str], members: list[Member]) -> Column:
        from gossipd.ctl.commands.members.tag_column import TagColumn
        from gossipd.ctl.text.reasons import gist_of
        from gossipd.ctl.text.table_columns import NameColumn, TextColumn

        if heading == "NAME":
            return NameColumn(heading, cells, [printable(member.name) for member in self._cluster])
        if heading == "TAGS":
            filters = [*self._arguments.texts("tag"), *(word for word in self._arguments.words if "=" in word)]
            keys = [text.partition("=")[0] for text in filters]
            return TagColumn(heading, cells, members, self._cluster, keys, _incident_key(self._cluster))
        if heading == "REASON":
            if all(member.shown_status in ("failed", "suspect") for member in members):
                return column_for(REASON, heading, cells)
            return TextColumn(heading, cells, [gist_of(cell) for cell in cells])
        return column_for(_ROLES[heading], heading, cells)


def _split_incidents(members: list[Member]) -> tuple[list[Member], list[list[Member]]]:
    """Return the members that are neither failed nor suspect, and the others by incident, the oldest first."""
    rest: list[Member] = []
    troubled: list[Member] = []
    for member in members:
        (troubled if member.shown_status in ("failed", "suspect") else rest).append(member)
    incidents: list[list[Member]] = []
    previous = 0.0
    for member in sorted(troubled, key=lambda member: member.since or 0.0):
        since = member.since or 0.0
        if not incidents or since - previous > INCIDENT_GAP_S:
            incidents.append([])
        incidents[-1].append(member)
        previous = since
    return rest, [sorted(incident, key=lambda member: natural_order(member.name)) for incident in incidents]


def _incident_key(cluster: list[Member]) -> str | None:
    """Return the key of the tag that sets the members of the latest incident apart, as `gossipctl status` finds it."""
    rest, incidents = _split_incidents(cluster)
    latest = next((incident for incident in reversed(incidents) if len(incident) >= INCIDENT_MEMBERS_MIN), None)
    if latest is None:
        return None
    from gossipd.model.shared_tags import find_shared_tags

    alive = [member.tags for member in rest if member.status == "alive"]
    return next((tag.key for tag in find_shared_tags([member.tags for member in latest], alive)), None)


def format_fields(heading: list[str], row: list[str], member: Member, width: int) -> str:
    """Format one member completely: as a table if that fits, or else with lines of its own for each field."""
    if table_width(heading, [row]) <= width:
        return align(heading, [row], STATUS_COLUMN)
    indent = " " * max(map(len, heading)) + GAP
    lines = []
    for title, cell in zip(heading, row, strict=True):
        first = title.ljust(len(indent))
        if title == "TAGS" and member.tags:
            tags = [printable(f"{key}={member.tags[key]}") for key in sorted(member.tags)]
            lines += fill_lines(tags, width, first, GAP)
        elif title == "STATUS" and cell in COLORS and colors_wanted():
            lines.append(first + colored(cell, COLORS[cell]))
        elif title == "REASON":
            lines += wrap_lines(cell, width, indent, first)
        elif display_width(first + cell) > width:
            lines += [title, cell]  # on a line of its own, it is more likely to fit, and can be copied in one piece
        else:
            lines.append(first + cell)
    return "".join(f"{line.rstrip()}\n" for line in lines)
