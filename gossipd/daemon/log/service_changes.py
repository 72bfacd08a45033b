"""Describes what a member event means for the members' services, in a journal field that ctl/journal.py reads."""

from __future__ import annotations

import json
from collections.abc import Iterable
from typing import NamedTuple

from gossipd.core.events import MEMBER_FAILED, MEMBER_JOIN, MEMBER_LEAVE, MEMBER_UPDATE
from gossipd.core.serf.tags import decode_services
from gossipd.core.swim.table import Member
from gossipd.model.services.tags import ServiceState
from gossipd.model.stops import StopKind

FIELD_BYTES_MAX = 48 << 10
"""The size limit of the field, which shares a datagram with the message and the names of the members."""

LEFT = "left"  # The member has left.
REMOVED = "removed"  # The member no longer announces the service.


class _Change(NamedTuple):
    service: str
    state: str
    reason: str = ""


def services_field(kind: str, members: Iterable[Member]) -> str:
    """Return the value of GOSSIPD_SERVICES for an event, or "" if it changes no service.

    The value is a JSON array, in which members with the same change share an entry. One that does not fit is left out.
    """
    names_by_change: dict[_Change, list[str]] = {}
    for member in members:
        for change in _changes(kind, member):
            names_by_change.setdefault(change, []).append(member.name)
    entries = []
    room = FIELD_BYTES_MAX - len("[]")
    for (service, state, reason), names in sorted(names_by_change.items()):
        entry = json.dumps({"name": service, "state": state, "reason": reason or None, "members": names})
        if len(entry) <= room:
            entries.append(entry)
            room -= len(entry) + len(",")
    return f"[{','.join(entries)}]" if entries else ""


def _changes(kind: str, member: Member) -> list[_Change]:
    """Return the new state of each of the member's services that the event affects."""
    current = _announced(member.meta)
    previous = _announced(member.shown[2]) if member.shown else current
    changed = [change for name, change in current.items() if change != previous.get(name)]
    removed = [_Change(name, REMOVED) for name in previous if name not in current]
    if kind == MEMBER_UPDATE:
        return changed + removed
    if kind == MEMBER_JOIN:
        return [*current.values(), *removed]
    if kind == MEMBER_LEAVE:
        reason = StopKind.DAEMON if member.stop == StopKind.DAEMON else ""
        return [_Change(name, LEFT, reason) for name in current] + removed
    if kind == MEMBER_FAILED:  # A drained instance stays drained, as it does in the catalog.
        lost = [_Change(one.service, ServiceState.FAILED) for one in current.values() if not _is_drain(one)]
        return [*lost, *filter(_is_drain, changed), *removed]
    return []


def _announced(meta: bytes) -> dict[str, _Change]:
    return {service: _Change(service, state, reason) for service, _, state, reason in decode_services(meta)}


def _is_drain(change: _Change) -> bool:
    return change.state == ServiceState.DRAINED
