"""Parses and applies the filters, in Serf's format, with which RPC streams and handlers select events."""

from __future__ import annotations

from collections.abc import Container

from gossipd.core.events import (
    ISOLATED,
    MEMBER_FAILED,
    MEMBER_JOIN,
    MEMBER_LEAVE,
    MEMBER_REAP,
    MEMBER_UPDATE,
    MEMBERS,
    RECONNECTED,
    TROUBLE,
    Event,
    HandlerEvent,
    MemberEvent,
    TroubleEvent,
    UserEvent,
)
from gossipd.errors import CommandError

ANY = "*"
USER = "user"
QUERY = "query"
CHECK = "check"
"""The value of SERF_EVENT for the script of a service's check. It is not an event, so no filter can name it."""
EXPLICIT_ONLY_KINDS = (ISOLATED, RECONNECTED, MEMBERS, TROUBLE)
"""The kinds that `*` does not match. Serf lacks them, so its scripts and clients would not expect them."""
KINDS = (ANY, MEMBER_JOIN, MEMBER_LEAVE, MEMBER_FAILED, MEMBER_UPDATE, MEMBER_REAP, USER, QUERY, *EXPLICIT_ONLY_KINDS)

FILTERS_MAX = 256
"""The limit on distinct filters in one list. Serf has no limit."""

EventFilter = tuple[str, str]
"""The kind of an event, and the name of a user event or query. The name "" matches any name."""
_EVERYTHING: EventFilter = (ANY, "")


def parse_filters(text: str) -> frozenset[EventFilter]:
    """Parse the comma-separated filters of an RPC stream, such as `member-join,user:deploy`. "" is the same as `*`.

    `members` and `trouble` are rejected, because only handlers can use them. Raises CommandError, with Serf's text for
    an invalid filter.
    """
    filters = frozenset(parse_filter(word) for word in (text or ANY).split(","))
    if len(filters) > FILTERS_MAX:
        raise CommandError(f"More than {FILTERS_MAX} event filters")
    if (MEMBERS, "") in filters or (TROUBLE, "") in filters:
        raise CommandError("Invalid event filter")
    return filters


def parse_filter(word: str) -> EventFilter:
    """Parse one filter, such as `member-join` or `user:deploy`. Raises CommandError with Serf's text."""
    kind, colon, name = word.partition(":")
    if kind not in KINDS or (colon and kind not in (USER, QUERY)):
        raise CommandError("Invalid event filter")
    return kind, name


def kind_and_name(event: HandlerEvent) -> EventFilter:
    """Return the kind and the name by which filters select `event`. A member event has the name ""."""
    if isinstance(event, MemberEvent):
        return event.kind, ""
    if isinstance(event, TroubleEvent):
        return TROUBLE, ""
    kind = USER if isinstance(event, UserEvent) else QUERY
    return kind, event.name


def matches_event(filters: Container[EventFilter], event: Event) -> bool:
    """Return True if any of the filters matches `event`."""
    return matches_kind_and_name(filters, *kind_and_name(event))


def matches_kind_and_name(filters: Container[EventFilter], kind: str, name: str) -> bool:
    """Return True if any of the filters matches events of this kind and name."""
    if _EVERYTHING in filters and kind not in EXPLICIT_ONLY_KINDS and kind != CHECK:
        return True
    return (kind, "") in filters or (kind, name) in filters
