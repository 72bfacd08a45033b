"""Indexes the member list for alerts, at a cost that depends on the members that change and not on the others."""

from __future__ import annotations

from collections.abc import Callable
from itertools import islice
from math import inf

from gossipd.core.node import Node
from gossipd.core.serf.members.departures import Departure
from gossipd.core.serf.tags import decode_services, decode_tags, has_full_drain
from gossipd.core.swim.table import Member
from gossipd.model.services.catalog import Catalog
from gossipd.model.services.tags import has_drain

STARTUP_S = 180.0  # After its member has joined, an instance has this long to come up for the first time.
FIRST_CHECK_S = 4.0  # Until then, a member that has joined may still show the state from before its stop.
CHANGES_MAX = 250  # One update takes over this many members.


class View:
    """The members and services as this node lists them, without the doubts that keep instances in DNS."""

    def __init__(self, node: Node) -> None:
        self.catalog: Catalog[Member] = Catalog((), lambda member: decode_services(member.meta))
        self.departed: set[str] = set()  # The members that are not alive.
        self.drained: set[str] = set()  # Those that are drained as a whole.
        self.unlisted: dict[str, Departure] = {}  # Those that have not been listed since this node's restart.
        self._node = node
        self._changed = dict.fromkeys(member.name for member in node.members())
        self._version = -1
        self._starting: dict[str, dict[str, float]] = {}  # When each member has joined, by service and name.
        self._joined_at: dict[str, float] = {}
        node.serf.roster.member_listeners.append(self._note_change)

    def close(self) -> None:
        self._node.serf.roster.member_listeners.remove(self._note_change)

    def _note_change(self, name: str) -> None:
        self._changed[name] = None

    def update(self, now: float, on_change: Callable[[str, Member | None], None]) -> bool:
        """Take over changed members. Return False if there were so many that another call must follow."""
        node = self._node
        if node.members_version != self._version:
            self._version = node.members_version
            unlisted = {one.name: one for one in node.departures.restored()}
            self._changed |= dict.fromkeys(sorted(unlisted.keys() ^ self.unlisted.keys()))
            self.unlisted = unlisted
        names = islice(self._changed, CHANGES_MAX)
        changes = {name: self.member(name) if name in self.unlisted else node.member(name) for name in names}
        for name, member in changes.items():
            del self._changed[name]
            on_change(name, member)
            self._index(name, member)
            self._follow_start(name, member, now)
        if changes:
            self.catalog.update(changes, now)
        return not self._changed

    def _index(self, name: str, member: Member | None) -> None:
        self.departed.discard(name)
        self.drained.discard(name)
        if member and member.status != "alive":
            self.departed.add(name)
        member = member or self.member(name)
        if member and has_full_drain(member.meta):
            self.drained.add(name)

    def _follow_start(self, name: str, member: Member | None, now: float) -> None:
        """Note which services of a new member have yet to come up. The catalog still has its previous services."""
        came_up = set()
        for said in self.catalog.announced_by(name):
            waiting = self._starting.get(said.service, {})
            if waiting.pop(name, None) is None:
                came_up.add(said.service)
            elif not waiting:
                del self._starting[said.service]
        joined_at = self._joined_at.pop(name, inf)
        if member is None or member.status != "alive" or now >= member.since + STARTUP_S:
            return
        self._joined_at[name] = member.since
        is_unchecked = member.since != joined_at or now < member.since + FIRST_CHECK_S
        for said in decode_services(member.meta):
            if not said.is_all_up and (is_unchecked or said.service not in came_up):
                self._starting.setdefault(said.service, {})[name] = member.since

    def member(self, name: str) -> Member | None:
        """Return a member, even if it is missing or has not been listed since a restart."""
        if member := self._node.member(name):
            return member
        departure = self._node.departures.get(name)
        return departure.to_member() if departure else None

    def starting(self, service: str, now: float) -> set[str]:
        """Return the new members on which a service has not come up yet."""
        return {name for name, joined_at in self._starting.get(service, {}).items() if now < joined_at + STARTUP_S}

    def is_taken_out(self, name: str, service: str) -> bool:
        """Return True if an instance is drained, or its member has been stopped."""
        member = self.member(name)
        if member is None:
            return False
        return member.status in ("leaving", "left") or has_drain(decode_tags(member.meta), service)
