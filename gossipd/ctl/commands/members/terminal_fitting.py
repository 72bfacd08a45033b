"""Lays out a list of members that is too wide or too tall for the terminal: the order of its rows and of the tags."""

from __future__ import annotations

from gossipd.base.text import pluralize, printable
from gossipd.client.blocking import Member
from gossipd.ctl.cli.arguments import Arguments
from gossipd.ctl.text.columns import KEEP, MINOR, NAMES, REASON, TEXT, WHOLE, align, table_width
from gossipd.ctl.text.output import wrap_prose
from gossipd.ctl.text.table_fitting import fit_table
from gossipd.ctl.text.tables import count_states, is_taller_than_screen, note_on_cuts
from gossipd.ctl.text.terminal import PROMPT_ROWS
from gossipd.model.health.incidents import NOTABLE_MEMBERS_MIN, find_incidents
from gossipd.model.ranges import name_order

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable

STATUSES = ("alive", "suspect", "leaving", "left", "failed")  # the order in which they are counted
STATUS_COLUMN = 2
TROUBLED_STATUSES = ("failed", "suspect")
# The end of the tags is cut, so these keys come first, after those that explain the latest incident.
USUAL_KEYS = ("role", "rack", "zone", "az", "dc", "datacenter", "region")

_ROLES = {
    "NAME": NAMES,
    "ADDRESS": WHOLE,
    "STATUS": KEEP,
    "SINCE": KEEP,
    "INCARNATION": MINOR,
    "RTT": MINOR,
    "PROTOCOL": MINOR,
    "TAGS": TEXT,
    "REASON": REASON,
}


class MemberView:
    """A table of members on a terminal. `rows` has the complete cells of each member, in the order of their names.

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
        self._members = list(rows)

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
        return wrap_prose(line + order, width)

    def _note(self, losses: str, width: int) -> str:
        return note_on_cuts(losses, width, self._arguments, without=["watch"])

    def _table(self, members: list[Member], width: int) -> tuple[str, str]:
        """Return the table of these members, and what it lacks."""
        rows = [self._rows[member] for member in members]
        if table_width(self._heading, rows) <= width:
            return align(self._heading, rows, STATUS_COLUMN), ""
        self._cluster = self._cluster or self._fetch_cluster()
        first_keys = (*_incident_keys(self._cluster), *USUAL_KEYS)
        rows = [self._row_with_tags_in_order(member, first_keys) for member in members]
        roles = [_ROLES[title] for title in self._heading]
        names = [printable(member.name) for member in self._cluster]
        return fit_table(self._heading, rows, roles, width, STATUS_COLUMN, names)

    def _row_with_tags_in_order(self, member: Member, first_keys: tuple[str, ...]) -> list[str]:
        row = self._rows[member].copy()
        if tags := member.tags:
            keys = dict.fromkeys([*(key for key in first_keys if key in tags), *sorted(tags)])
            row[self._heading.index("TAGS")] = printable(",".join([f"{key}={tags[key]}" for key in keys]))
        return row


def _split_incidents(members: list[Member]) -> tuple[list[Member], list[list[Member]]]:
    """Return the members that are neither failed nor suspect, and the others by incident, the oldest first."""
    rest = [member for member in members if member.shown_status not in TROUBLED_STATUSES]
    troubled = [member for member in members if member.shown_status in TROUBLED_STATUSES]
    incidents = find_incidents(troubled, lambda member: member.since or 0.0)
    return rest, [sorted(incident, key=lambda member: name_order(member.name)) for incident in incidents]


def _incident_keys(cluster: list[Member]) -> list[str]:
    """Return the keys of the tags that set the members of the latest incident apart, as in `gossipctl status`."""
    rest, incidents = _split_incidents(cluster)
    latest = next((incident for incident in reversed(incidents) if len(incident) >= NOTABLE_MEMBERS_MIN), None)
    if latest is None:
        return []
    from gossipd.model.health.shared_tags import MemberIndex, find_shared_tags

    others = MemberIndex(rest)
    return [tag.key for tag in find_shared_tags([member.tags for member in latest], others.live, others)]
