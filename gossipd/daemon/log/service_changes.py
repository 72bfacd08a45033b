"""Describes what a member event means for the members' services, in a journal field that ctl/journal.py reads."""

from __future__ import annotations

import json
from collections.abc import Iterable, Sequence
from functools import lru_cache
from typing import NamedTuple

from gossipd.core.events import MEMBER_FAILED, MEMBER_JOIN, MEMBER_LEAVE, MEMBER_REAP, MEMBER_UPDATE
from gossipd.core.serf.tags import decode_services
from gossipd.core.swim.table import Member
from gossipd.model.members.stops import StopKind
from gossipd.model.services.tags import Announcement, ServiceState

FIELD_BYTES_MAX = 48 << 10
"""The size limit of the field, which shares a datagram with the message and the names of the members."""
CHANGES_CACHED_MAX = 16
"""In a large outage, thousands of members have the same few changes."""

LEFT = "left"  # The member has left.
REMOVED = "removed"  # The member no longer announces the service.


class _Change(NamedTuple):
    id: str
    state: str
    reason: str = ""


def services_field(kind: str, members: Iterable[Member]) -> str:
    """Return the value of GOSSIPD_SERVICES for an event, or "" if it changes no service.

    The value is a JSON array, in which members with the same change share an entry. One that does not fit is left out.
    """
    if kind == MEMBER_REAP:  # The services of these members are no longer cached.
        return ""
    names_by_change: dict[_Change, list[str]] = {}
    for member in members:
        after = decode_services(member.meta)
        before = decode_services(member.shown[2]) if member.shown else after
        for change in _changes(kind, before, after, member.stop):
            names_by_change.setdefault(change, []).append(member.name)
    entries = []
    room = FIELD_BYTES_MAX - len("[]")
    for (id, state, reason), names in sorted(names_by_change.items()):
        service, is_listed, _ = id.partition("@")
        instance = {"name": service, "id": id} if is_listed else {"name": service}
        entry = json.dumps({**instance, "state": state, "reason": reason or None, "members": names})
        if len(entry) <= room:
            entries.append(entry)
            room -= len(entry) + len(",")
    return f"[{','.join(entries)}]" if entries else ""


@lru_cache(maxsize=CHANGES_CACHED_MAX)
def _changes(kind: str, before: Sequence[Announcement], after: Sequence[Announcement], stop: str) -> Sequence[_Change]:
    """Return the new state of each of the member's services that the event affects."""
    listed = {said.service for said in (*before, *after) if said.listed}
    current = _announced(after, listed)
    previous = _announced(before, listed)
    changed = [one for key, one in current.items() if key not in previous or one[1:] != previous[key][1:]]
    removed = [_Change(one.id, REMOVED) for key, one in previous.items() if key not in current]
    if kind == MEMBER_UPDATE:
        return changed + removed
    if kind == MEMBER_JOIN:
        return [*current.values(), *removed]
    if kind == MEMBER_LEAVE:
        reason = StopKind.DAEMON if stop == StopKind.DAEMON else ""
        return [_Change(one.id, LEFT, reason) for one in current.values()] + removed
    if kind == MEMBER_FAILED:  # A drained instance stays drained, as it does in the catalog.
        lost = [_Change(one.id, ServiceState.FAILED) for one in current.values() if not _is_drain(one)]
        return [*lost, *filter(_is_drain, changed), *removed]
    return []


def _announced(services: Iterable[Announcement], listed: set[str]) -> dict[tuple[str, str], _Change]:
    """Return the instances. Those of `listed` services are told apart by their places, because their IDs may change."""
    return {
        (one.service, one.place if one.service in listed else ""): _Change(one.id, one.state, one.reason)
        for said in services
        for one in said.instances
    }


def _is_drain(change: _Change) -> bool:
    return change.state == ServiceState.DRAINED
