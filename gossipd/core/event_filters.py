"""Event filters of streams and handlers, in Serf's format."""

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
    Event,
    MemberEvent,
    UserEvent,
)
from gossipd.errors import CommandError

ANY = "*"
USER = "user"
QUERY = "query"
ONLY_BY_NAME = (ISOLATED, RECONNECTED, MEMBERS)
"""Unknown to Serf, and so to the scripts and clients that ask for everything."""
KINDS = (ANY, MEMBER_JOIN, MEMBER_LEAVE, MEMBER_FAILED, MEMBER_UPDATE, MEMBER_REAP, USER, QUERY, *ONLY_BY_NAME)

FILTERS_MAX = 256  # different ones in one list; Serf takes any number

EventFilter = tuple[str, str]
"""Kind and name. The name, of a user event or query, is "" for any."""
_EVERYTHING: EventFilter = (ANY, "")


def parse_filters(words: str) -> frozenset[EventFilter]:
    """Those of a stream: `member-join,user:deploy` and the like; "" means everything. Raises CommandError with Serf's
    text."""
    filters = frozenset(parse_filter(word) for word in (words or ANY).split(","))
    if len(filters) > FILTERS_MAX:
        raise CommandError(f"More than {FILTERS_MAX} event filters")
    if (MEMBERS, "") in filters:
        raise CommandError("Invalid event filter")
    return filters


def parse_filter(word: str) -> EventFilter:
    """One word of such a list. Raises CommandError with Serf's text."""
    kind, colon, name = word.partition(":")
    if kind not in KINDS or (colon and kind not in (USER, QUERY)):
        raise CommandError("Invalid event filter")
    return kind, name


def kind_and_name(event: Event) -> EventFilter:
    """The values that filters compare. The name of member events is ""."""
    if isinstance(event, MemberEvent):
        return event.kind, ""
    return (USER if isinstance(event, UserEvent) else QUERY), event.name


def wanted(filters: Container[EventFilter], event: Event) -> bool:
    """Does any filter match this event?"""
    return match(filters, *kind_and_name(event))


def match(filters: Container[EventFilter], kind: str, name: str) -> bool:
    """Does any filter match events of this kind and name?"""
    return _EVERYTHING in filters and kind not in ONLY_BY_NAME or (kind, "") in filters or (kind, name) in filters
