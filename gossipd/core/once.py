"""Decides which member runs a handler that has `once`, and holds the event on the others in case that member fails.

Theory of operation
-------------------

The *candidates* for a name are the live members that have the tag `once:NAME=yes`. Each of them picks the *runner* of
an event from its own member list: the first candidate, by the bytes of its name, that can be expected to see the event
too. No message is sent, so the members may disagree. The rules make them err towards running the handler twice.

* A node always counts itself. It counts another candidate only if that was one before the event happened, and has not
  stopped since. A member that arrives later never learns of the event.
* A candidate that has the name in its list of jobs (core/jobs/lists.py) instead of the tag follows all others, which
  may not know about it.
* A member is the last choice for its own join or departure.
* Each member of a member event is decided separately, because every node groups them differently.

A node that is not the runner holds the event. If the runner fails, leaves, announces a stop or loses its tag, the node
picks again, and either runs the handler or holds the event for the new runner. The event is dropped when one runner has
had it for HOLD_S and is not in doubt.

A node that starts decides nothing until its first push/pull, and takes the candidates that it knows by then to have
been there all along. It also gets a join event for every member in the peer's list. These joins are not news if the
list shows a cluster that had a candidate already, so they are skipped.

A `members` handler has no events to hold: it runs on the first candidate, which `first` returns.
"""

from __future__ import annotations

from bisect import bisect_left, insort
from collections import deque
from collections.abc import Callable, Collection, Iterable
from dataclasses import dataclass, field
from enum import Enum, auto
from itertools import groupby
from math import inf

from gossipd.base.text import to_bytes
from gossipd.core.events import MEMBER_JOIN, MEMBER_LEAVE, MEMBER_REAP, MEMBER_UPDATE, MemberEvent, UserEvent
from gossipd.core.node import Node
from gossipd.core.serf.tags import has_once_tag
from gossipd.core.swim.table import DEAD, SUSPECT, Member, Status

HOLD_S = 30.0
"""An event is held this long for each runner. A runner that was dead already is suspected well within this time."""
HOLD_PROBES = 12
"""It is held for at least this many probe intervals, which matters with slow timing such as that of the WAN profile."""
HELD_MAX = 2048
"""At most this many user events and members of member events are held for each name. The oldest make room."""
HELD_BYTES_MAX = 2 * 1024 * 1024
"""The limit on their names, payloads and tags together."""
JOINING_MAX_S = 30.0
"""A node that expects a cluster waits at most this long for its first push/pull, and then decides alone."""
JOIN_LEAD_S = 0.5
"""A candidate must have arrived this long before a join, because gossip may reorder the joins of two members."""
LEAD_S = 0.01
"""It must have arrived this long before any other event, so that one packet cannot have carried both."""
EXPIRY_STEP_S = 1.0
"""Held events expire at most this often, because that examines all of them."""

SharedEvent = MemberEvent | UserEvent
"""The events that every member receives, and for which a handler can therefore have `once`."""


class OnceDecision(Enum):
    """What this node does with an event."""

    RUN = auto()
    """This node is the runner."""
    TAKE_OVER = auto()
    """This node has become the runner, because the previous one may not have run the handler."""
    HOLD = auto()
    """Another member is the runner."""
    WAIT = auto()
    """This node is still joining, and decides later."""
    SKIP = auto()
    """The members had joined before this node did."""
    OVERFLOW = auto()
    """The event is no longer held, because too many others are."""


@dataclass(slots=True)
class DecidedEvent:
    """An event, or some of its members, with the decision for the handlers that have one `once` name."""

    once: str
    event: SharedEvent
    decision: OnceDecision
    runner: str  # The other member that runs the handler or, for TAKE_OVER, that should have run it. It may be "".


@dataclass(slots=True)
class _Item:
    """A user event, or one member of a member event."""

    event: SharedEvent  # A member event has only the one member.
    number: int  # The items of one event have the same number.
    cutoff: float  # Only members that were candidates before this time see the event.
    delivered: float
    size: int
    runner: str | None = None  # This is None until the first decision.
    expires: float = inf


@dataclass(slots=True)
class _Candidate:
    """The times that determine which events a candidate sees."""

    arrived: float  # It has been a candidate since this time, except for failures and restarts.
    since: float  # It has been one without interruption since this time. This is inf while it is stopped or gone.
    has_tag: bool = True


@dataclass(slots=True)
class _Group:
    """The candidates and the held events of one `once` name."""

    name: str
    records: dict[str, _Candidate] = field(default_factory=dict)  # These include candidates that have departed.
    ranking: list[tuple[bytes, str]] = field(default_factory=list)  # These are the live ones, in order.
    held: deque[_Item] = field(default_factory=deque)
    held_bytes: int = 0
    old_joins: set[str] = field(default_factory=set)  # The next join events of these members are not news.


_Outcome = tuple[_Item, OnceDecision]


class Once:
    """The state machine for all `once` names of a node. It must be set as the `observer` of the node's Serf layer."""

    def __init__(self, node: Node, expects_cluster: Callable[[], bool], now: float) -> None:
        """`expects_cluster` returns False for a node that is meant to be alone, which need not wait for a peer."""
        self._node = node
        self._roster = node.serf.roster
        self._groups: dict[str, _Group] = {}
        self._has_met = self._roster.anyone_else_alive()  # This is True from the first push/pull on.
        self._first_list: list[str] = []  # These are the names in that push/pull while it is being merged.
        self._expects_cluster = expects_cluster
        self._joining_until = now + JOINING_MAX_S
        self._joined_at: dict[str, float] = {}  # Events are coalesced, so they may come seconds after these times.
        self._updated_at: dict[str, float] = {}
        self._suspected_at: dict[str, float] = {}  # This has only members that have departed.
        self._lists_version = node.jobs.lists.version
        self._events = 0
        self._deadline = inf

    def set_names(self, names: Iterable[str]) -> None:
        """Follow these `once` names from now on. The events that are held for any others are dropped."""
        self._groups = {name: self._groups.get(name) or self._filled(_Group(name)) for name in names}

    def _filled(self, group: _Group) -> _Group:
        for member in self._node.members():
            self._update_candidate(group, member, self._roster.is_active(member.name), -inf)
        return group

    def first(self, once: str) -> str:
        """Return the name of the member that runs the `members` handlers with this `once` name."""
        ranking = self._groups[once].ranking
        return ranking[0][1] if ranking else self._node.name

    def candidates(self, once: str, count: int) -> list[str]:
        """Return the names of the first live candidates, or none if the name is no longer followed."""
        return [name for _, name in self._groups[once].ranking[:count]] if once in self._groups else []

    # The MemberObserver interface, which the Serf layer calls

    def on_member_change(self, kind: str, member: Member, now: float) -> None:
        """Note a change of the roster, before it is coalesced. `kind` is a kind of member event."""
        name = member.name
        if kind == MEMBER_JOIN:
            self._joined_at[name] = now
            self._suspected_at.pop(name, None)
            if not self._has_met and len(self._roster.table) == 2:
                self._joining_until = now + JOINING_MAX_S  # This is the first peer, and its list is about to follow.
        is_live = kind in (MEMBER_JOIN, MEMBER_UPDATE) and self._roster.is_active(name)
        if is_live:
            self._updated_at[name] = now
        for group in self._groups.values():
            self._update_candidate(group, member, is_live, now)
            if kind in (MEMBER_JOIN, MEMBER_REAP):
                group.old_joins.discard(name)
            if kind == MEMBER_REAP:
                group.records.pop(name, None)
        if kind == MEMBER_REAP:
            for times in (self._joined_at, self._updated_at, self._suspected_at):
                times.pop(name, None)

    def on_restart(self, member: Member, now: float) -> None:
        """Note that a live member has announced a stop, or has returned from one. It has lost the events before."""
        for group in self._groups.values():
            if _position(group, member.name) is not None:
                group.records[member.name].since = inf if member.announced_stop else now
                self._review_soon(group, now)

    def on_unrefuted(self, member: Member, suspected_at: float) -> None:
        """Note since when a member that is about to depart has been suspect."""
        self._suspected_at[member.name] = suspected_at

    def on_peer_list(self, names: Collection[str], now: float) -> None:
        """Note that a push/pull with the members in `names` has been merged. The first one ends the joining."""
        if not self._has_met and not self._first_list:
            self._first_list = list(names)

    def _has_first_list(self) -> bool:
        """Return True if the first list is in the roster now. Its new members may have had to acknowledge a ping."""
        return bool(self._first_list) and not self._node.is_adding_members

    def _end_joining(self, now: float) -> None:
        """Take the members that are known now to have been there all along, unless the first list has brought none."""
        others = {name for name in self._first_list if name != self._node.name and self._roster.is_active(name)}
        self._first_list = []
        if not others:
            return
        self._has_met = True
        for group in self._groups.values():
            for record in group.records.values():
                if record.since != inf:
                    record.arrived = record.since = -inf
            # A peer that was alone is as new as this node, and each would leave the other's join unreported.
            if len(others) > 1 and any(name in others for _, name in group.ranking):
                group.old_joins = set(others)
            self._review_soon(group, now)

    def _update_candidate(self, group: _Group, member: Member, is_live: bool, now: float) -> None:
        """Add a member to the ranking or remove it, according to its tags and to whether it `is_live`."""
        name = member.name
        has_tag = is_live and has_once_tag(member.meta, group.name)
        is_candidate = has_tag or (is_live and self._node.jobs.lists.includes(member, group.name))
        position = _position(group, name)
        if is_candidate and position is None:
            insort(group.ranking, (to_bytes(name), name))
            record = group.records.setdefault(name, _Candidate(now, now))
            record.since = inf if member.announced_stop else now
        elif not is_candidate and position is not None:
            del group.ranking[position]
            group.records[name].since = inf
            self._review_soon(group, now)
        if is_candidate:
            group.records[name].has_tag = has_tag

    def _review_soon(self, group: _Group, now: float) -> None:
        """Make `advance` due if the group holds any events."""
        if group.held:
            self._deadline = min(self._deadline, now)

    # Events

    def on_event(self, once: str, event: SharedEvent, now: float) -> list[DecidedEvent]:
        """Decide about an event that matches a handler with this `once` name. At most one decision is RUN.

        Call `advance` first, so that earlier events that are due run before this one.
        """
        if self._lists_version != self._node.jobs.lists.version:
            self._lists_version = self._node.jobs.lists.version
            self._groups = {name: self._filled(group) for name, group in self._groups.items()}
        group = self._groups[once]
        outcomes = []
        for item in self._split(event, now):
            decision = self._decide(group, item, now)
            outcomes.append((item, decision))
            if decision in (OnceDecision.HOLD, OnceDecision.WAIT):
                group.held.append(item)
                group.held_bytes += item.size
                self._deadline = min(self._deadline, item.expires)
        while len(group.held) > HELD_MAX or group.held_bytes > HELD_BYTES_MAX:
            oldest = group.held.popleft()
            group.held_bytes -= oldest.size
            outcomes.append((oldest, OnceDecision.OVERFLOW))
        return _merge(once, outcomes)

    def _split(self, event: SharedEvent, now: float) -> list[_Item]:
        """Return the items of an event that has just been delivered."""
        self._events += 1
        if isinstance(event, UserEvent):
            return [_Item(event, self._events, now - LEAD_S, now, len(event.name) + len(event.payload or b""))]
        return [
            _Item(
                MemberEvent(event.kind, [member]),
                self._events,
                self._cutoff(event.kind, member, now),
                now,
                len(member.name) + len(member.meta),
            )
            for member in event.members
        ]

    def _cutoff(self, kind: str, member: Member, now: float) -> float:
        """Return the time before which a member must have arrived to get this event too."""
        if kind == MEMBER_JOIN:
            return self._joined_at.get(member.name, now) - JOIN_LEAD_S
        if kind == MEMBER_UPDATE:
            return self._updated_at.get(member.name, now) - LEAD_S
        # A node that joins does not learn of the members that are suspect or dead.
        return self._suspected_at.get(member.name, member.changed) - LEAD_S

    def _decide(self, group: _Group, item: _Item, now: float) -> OnceDecision:
        """Pick the runner of an item. If that is another member, or if it is too early, set the item's expiry."""
        if not self._has_met and now < self._joining_until and (self._first_list or self._expects_cluster()):
            item.expires = self._joining_until
            return OnceDecision.WAIT
        event = item.event
        if isinstance(event, MemberEvent) and event.kind == MEMBER_JOIN and event.members[0].name in group.old_joins:
            return OnceDecision.SKIP
        runner = self._pick(group, item)
        if runner == self._node.name:
            return OnceDecision.RUN if item.runner is None else OnceDecision.TAKE_OVER
        item.runner = runner
        item.expires = now + max(HOLD_S, HOLD_PROBES * self._node.config.swim.probe_interval_s)
        return OnceDecision.HOLD

    def _pick(self, group: _Group, item: _Item) -> str:
        """Return the first candidate that sees the item, or this node if there is none."""
        subject = None
        if isinstance(item.event, MemberEvent) and item.event.kind != MEMBER_UPDATE:
            subject = item.event.members[0].name
        own_name = self._node.name
        listed = []
        for _, name in group.ranking:
            if name != subject and (name == own_name or _sees(group.records[name], item)):
                if group.records[name].has_tag:
                    return name
                listed.append(name)
        return listed[0] if listed else own_name

    # Held events

    def next_deadline(self) -> float:
        """Return when `advance` next has work, in monotonic seconds. This is inf while no event is held."""
        return -inf if self._has_first_list() else self._deadline

    def advance(self, now: float) -> list[DecidedEvent]:
        """Decide again about the events whose runner is gone or that have waited for the join, and drop old ones."""
        if self._has_first_list():
            self._end_joining(now)
        if now < self._deadline:
            return []
        self._deadline = inf
        decisions = []
        for group in self._groups.values():
            decisions += _merge(group.name, self._review(group, now))
            if group.held:
                expires = min(item.expires for item in group.held)
                self._deadline = min(self._deadline, max(expires, now + EXPIRY_STEP_S))
        return decisions

    def _review(self, group: _Group, now: float) -> list[_Outcome]:
        """Update the held events of a group, and return what has changed, except for expiries."""
        outcomes: list[_Outcome] = []
        kept = []
        is_in_doubt = self._doubt_test()
        for item in group.held:
            runner = item.runner
            if runner is not None and runner in group.records and _sees(group.records[runner], item):
                if now < item.expires or is_in_doubt(runner):
                    kept.append(item)
                continue
            decision = self._decide(group, item, now)
            if decision is not OnceDecision.WAIT:
                outcomes.append((item, decision))
            if decision in (OnceDecision.HOLD, OnceDecision.WAIT):
                kept.append(item)
        group.held = deque(kept)
        group.held_bytes = sum(item.size for item in kept)
        return outcomes

    def _doubt_test(self) -> Callable[[str], bool]:
        """Return a function that tells whether a live member may soon turn out to be gone."""
        if self._node.isolated_since is not None:
            return lambda name: True
        table = self._roster.table
        return lambda name: table[name].state == SUSPECT or table[name].status is Status.LEAVING

    def stop(self, now: float) -> list[DecidedEvent]:
        """Take over the events whose runner is in doubt, because this node stops and cannot do so later."""
        decisions = self.advance(now)
        is_in_doubt = self._doubt_test()
        for group in self._groups.values():
            doubtful = [
                (item, OnceDecision.TAKE_OVER)
                for item in group.held
                if item.runner is not None and is_in_doubt(item.runner) and self._is_last_resort(group, item)
            ]
            decisions += _merge(group.name, doubtful)
            group.held.clear()
            group.held_bytes = 0
        return decisions

    def _is_last_resort(self, group: _Group, item: _Item) -> bool:
        """Return True if no candidate other than this node and the runner has the item."""
        return not any(
            name not in (item.runner, self._node.name) and _sees(group.records[name], item) for _, name in group.ranking
        )


def _position(group: _Group, name: str) -> int | None:
    """Return the index of a member in the ranking, or None if it is not a live candidate."""
    if name not in group.records:
        return None
    index = bisect_left(group.ranking, (to_bytes(name), name))
    return index if index < len(group.ranking) and group.ranking[index][1] == name else None


def _sees(candidate: _Candidate, item: _Item) -> bool:
    """Return True if another candidate can be expected to get the item too, and to have it still."""
    event = item.event
    if isinstance(event, MemberEvent) and event.kind in (MEMBER_LEAVE, MEMBER_REAP) and event.members[0].state == DEAD:
        # A failed member is forgotten or reaped long after the cutoff, and the snapshot has kept it over restarts.
        return candidate.arrived < item.cutoff and candidate.since < item.delivered
    return candidate.since < item.cutoff


def _merge(once: str, outcomes: Iterable[_Outcome]) -> list[DecidedEvent]:
    """Return one decision for all items that come from the same event and have the same outcome."""
    decisions: list[DecidedEvent] = []
    for _, same_event in groupby(outcomes, key=lambda outcome: outcome[0].number):
        merged: dict[tuple[OnceDecision, str], DecidedEvent] = {}
        for item, decision in same_event:
            runner = item.runner or ""
            event = item.event
            if isinstance(event, UserEvent):
                decisions.append(DecidedEvent(once, event, decision, runner))
                continue
            decided = merged.setdefault(
                (decision, runner), DecidedEvent(once, MemberEvent(event.kind), decision, runner)
            )
            assert isinstance(decided.event, MemberEvent)
            decided.event.members += event.members
        decisions += merged.values()
    return decisions
