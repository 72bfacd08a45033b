"""Recognizes edited handlers after a reload or restart, so that their waiting events, alerts and failures are not lost.

Handlers have no names. An added handler therefore succeeds a removed one if it accepts exactly the same events, and
would thus have got those that wait. Several such handlers are paired in the order of the settings, unless their number
has changed too.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable
from typing import NamedTuple, TypeVar

from gossipd.config.handlers import Handler
from gossipd.core.event_filters import USER, matches_kind_and_name
from gossipd.core.jobs.failed_runs import digest_of

T = TypeVar("T")


class Identity(NamedTuple):
    """Digests that stand for a handler in files, because its script may contain secrets."""

    events: str  # This covers all settings that decide whether the handler runs for an event.
    script: str  # This covers the script and its user.


def identity_of(handler: Handler) -> Identity:
    filters = sorted({(kind, name) for kind, name in handler.filters})
    events = ascii((filters, handler.once, handler.unique, handler.unsafe_names, handler.signers))
    return Identity(digest_of(events), digest_of(f"{handler.user}\0{handler.script}"))


def successors(before: Collection[Handler], after: Collection[Handler]) -> dict[Handler, Handler]:
    """Return the new form of each edited handler."""
    return _pairs(before, after, lambda handler: identity_of(handler).events)


class Succession:
    """Says which of the present handlers have taken the place of former ones, of which only the identity is known."""

    def __init__(self, before: Collection[Identity], after: Iterable[Handler]) -> None:
        self._present = {identity_of(handler): handler for handler in after}
        self._added = {identity: handler for identity, handler in self._present.items() if identity not in before}
        self._edited = _pairs(before, self._present, lambda identity: identity.events)

    def successor(self, former: Identity) -> Handler | None:
        """Return the handler itself or its new form."""
        return self._present.get(self._edited.get(former, former))

    def runner(self, former: Identity, event_name: str) -> Handler | None:
        """Return the handler for a user event that waited for `former`. Its script may have gained or lost events."""
        same_script = (handler for identity, handler in self._added.items() if identity.script == former.script)
        return self.successor(former) or _first_for(event_name, same_script)

    def heir(self, former: Identity, event_name: str) -> Handler | None:
        """Return the handler that answers for a failure of `former`, or None if that has been removed.

        Any added handler for the event may be its new form. That is too uncertain to run a script, but not to report.
        """
        return self.runner(former, event_name) or _first_for(event_name, self._added.values())


def _first_for(event_name: str, handlers: Iterable[Handler]) -> Handler | None:
    return next((one for one in handlers if matches_kind_and_name(one.filters, USER, event_name)), None)


def _pairs(before: Collection[T], after: Collection[T], events_of: Callable[[T], str]) -> dict[T, T]:
    removed = _grouped((one for one in before if one not in after), events_of)
    added = _grouped((one for one in after if one not in before), events_of)
    edited: dict[T, T] = {}
    for events, group in removed.items():
        if len(group) == len(added.get(events, ())):
            edited.update(zip(group, added[events], strict=True))
    return edited


def _grouped(items: Iterable[T], key: Callable[[T], str]) -> dict[str, list[T]]:
    groups: dict[str, list[T]] = {}
    for item in items:
        groups.setdefault(key(item), []).append(item)
    return groups
