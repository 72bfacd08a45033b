"""Keeps the catalog of the cluster's services current, at a bounded cost."""

from __future__ import annotations

from collections.abc import Collection, Iterable
from copy import copy
from time import thread_time

from gossipd.core.events import Event, MemberEvent
from gossipd.core.serf.members.departures import UNREPORTED
from gossipd.core.serf.tags import TAGS_SINCE, decode_services, decode_tags, encode_tags
from gossipd.core.swim.table import Member, Status
from gossipd.daemon.engine import Engine
from gossipd.model.services.catalog import Catalog, History
from gossipd.model.services.tags import SERVICE_PREFIX, Announcement
from gossipd.model.stops import StopKind

REBUILD_SHARE = 0.1
"""While the member list keeps changing, rebuilding the catalog takes at most this share of the time."""

_PREFIX_BYTES = SERVICE_PREFIX.encode()


class CurrentCatalog:
    """Rebuilds the catalog when it is read after a change of the member list. It has no task and no timer."""

    def __init__(self, engine: Engine) -> None:
        self._engine = engine
        self._catalog: Catalog[Member] = Catalog((), services_of)
        self.version = -1  # The version of the member list that the catalog was built from.
        self._rebuild_not_before = 0.0
        self._has_doubtful = False  # True if the catalog counts a failed member as alive.
        self._history: History = {}
        self.unlisted: list[Member] = []  # The members of the catalog that the member list does not have yet.
        # The metadata and the services of each member that has any. A large cluster would overrun the shared cache.
        self._decoded: dict[str, tuple[bytes, tuple[Announcement, ...]]] = {}
        engine.add_listener(self._decode_ahead)

    def get(self) -> Catalog[Member]:
        """Return the catalog. It remains the same object until the member list has changed."""
        engine = self._engine
        if self._has_doubtful and not engine.node.doubtful_failures(engine.clock()):
            self.version = -1  # Doubts can end without a change of the member list.
        if engine.node.members_version != self.version and engine.clock() >= self._rebuild_not_before:
            started_at = thread_time()
            self.version = engine.node.members_version
            self.unlisted = self._unlisted_providers()
            members = [*self._members(), *self.unlisted]
            self._catalog = Catalog(members, self._services_of, self._history, engine.clock())
            self._decoded = {name: entry for name, entry in self._decoded.items() if engine.node.member(name)}
            self._rebuild_not_before = engine.clock() + (thread_time() - started_at) / REBUILD_SHARE
        return self._catalog

    def _members(self) -> Collection[Member]:
        """Return the members, with those whose failure is doubtful as they were before it."""
        node = self._engine.node
        revived = {member.name: copy(member) for member in node.doubtful_failures(self._engine.clock())}
        self._has_doubtful = bool(revived)
        for member in revived.values():
            member.status = Status.ALIVE
        return [revived.get(member.name, member) for member in node.members()] if revived else node.members()

    def _unlisted_providers(self) -> list[Member]:
        """Return the departed members of the snapshot for each service whose last resort may be a stopped daemon.

        After a start, it takes up to a minute until they are listed. Services that have members which may still be
        found are left out, and so are their tags.
        """
        node = self._engine.node
        if not any(one.last_stop.kind == StopKind.DAEMON and one.stage in UNREPORTED for one in node.departures):
            return []
        members = node.serf.missed_departures.preview(self._engine.clock())
        wanted = _service_tags(member for member in members if member.stop == StopKind.DAEMON)
        wanted -= _service_tags(node.serf.missed_departures.awaited())
        for member in members:
            tags = {key: value for key, value in decode_tags(member.meta).items() if key in wanted}
            member.meta = encode_tags(tags, TAGS_SINCE)
        return [member for member in members if services_of(member)]

    def _decode_ahead(self, event: Event) -> None:
        """Decode the services of the members in an event, so that no rebuild has to decode many at once."""
        if isinstance(event, MemberEvent):
            for member in event.members:
                self._services_of(member)

    def _services_of(self, member: Member) -> tuple[Announcement, ...]:
        if _PREFIX_BYTES not in member.meta:
            return ()
        entry = self._decoded.get(member.name)
        if entry is None or entry[0] != member.meta:
            entry = self._decoded[member.name] = member.meta, services_of(member)
        return entry[1]


def _service_tags(members: Iterable[Member]) -> set[str]:
    return {SERVICE_PREFIX + announced.service for member in members for announced in services_of(member)}


def services_of(member: Member) -> tuple[Announcement, ...]:
    """Return the services that a member announces. A member without any costs only a search in its metadata."""
    return decode_services(member.meta)
