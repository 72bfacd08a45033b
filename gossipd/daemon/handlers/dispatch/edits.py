"""Recognizes the handlers that a reload has edited, so that their waiting events and unsent alerts are not lost.

Handlers have no names. An added handler therefore succeeds a removed one if it accepts exactly the same events, and
would thus have got those that wait. Several such handlers are paired in the order of the settings, unless their number
has changed too.
"""

from __future__ import annotations

from collections.abc import Collection, Hashable, Iterable

from gossipd.config.handlers import Handler


def successors(before: Collection[Handler], after: Collection[Handler]) -> dict[Handler, Handler]:
    """Return the new form of each edited handler."""
    removed = _by_events(handler for handler in before if handler not in after)
    added = _by_events(handler for handler in after if handler not in before)
    edited: dict[Handler, Handler] = {}
    for events, handlers in removed.items():
        if len(handlers) == len(added.get(events, ())):
            edited.update(zip(handlers, added[events], strict=True))
    return edited


def _by_events(handlers: Iterable[Handler]) -> dict[Hashable, list[Handler]]:
    """Group handlers by all settings that decide whether they run for an event."""
    groups: dict[Hashable, list[Handler]] = {}
    for handler in handlers:
        events = frozenset(handler.filters), handler.once, handler.unique, handler.unsafe_names, handler.signers
        groups.setdefault(events, []).append(handler)
    return groups
