"""Merges member events and user events that follow each other closely, so that handlers run less often.

A burst starts with an event, and ends when no event has arrived for the quiescent period. Events that arrive during a
burst are held. They are delivered when the burst ends, and also once per coalescing period, so that a steady stream
cannot delay them forever. Member events are also delivered whenever HELD_MEMBERS_MAX members have changed.

Serf holds the first event of a burst too. gossipd delivers it at once, so that a single crash is reported without
delay. Only gossipd's `serf agent` command holds the first user event, because scripts written for Serf expect that.

The held changes of a member are compared with the last event delivered about it, which is recorded in
`Member.last_event` and `Member.shown`. Users therefore always see a possible history: a join, any number of updates,
then a failure or a leave or both, and finally a reap or another join. A member that fails and comes back unchanged
between two deliveries causes no event. While the departure of a member is held, the member stays pinned in the
snapshot, so that the next process reports the departure if this one is killed first.

Of the held user events with one name, only those with the latest Lamport time are delivered.
"""

from __future__ import annotations

from copy import copy
from dataclasses import dataclass, field
from math import inf

from gossipd.core.effects import Effect, Emit
from gossipd.core.events import (
    MEMBER_FAILED,
    MEMBER_JOIN,
    MEMBER_LEAVE,
    MEMBER_REAP,
    MEMBER_UPDATE,
    MemberEvent,
    UserEvent,
)
from gossipd.core.serf.members.roster import ALIVE, Change
from gossipd.core.serf.snapshot.recorder import Snapshot
from gossipd.core.swim.table import Member
from gossipd.core.timers import Timers

BURST_NAMES_MAX = 1024
"""The number of user event names in one burst. Events with further names are delivered without coalescing."""

HELD_MEMBERS_MAX = 256
"""The most members in one event. Copying them, and encoding them for handlers and clients, takes about 10 ms."""

PRESENT = (MEMBER_JOIN, MEMBER_UPDATE)
"""The kinds of events after which a member is in the cluster. The other kinds are departures."""

DELIVERY_ORDER = (*PRESENT, MEMBER_FAILED, MEMBER_LEAVE, MEMBER_REAP)
"""The order of the events about one member that are delivered together."""


@dataclass(slots=True)
class _PendingChanges:
    """The changes of one member since the last event that was delivered about it."""

    arrival: Change | None = None  # The latest join or update.
    departures: list[Change] = field(default_factory=list)  # The failure, leave and reap since then, one of each.
    is_pinned: bool = False  # True if the member is pinned in the snapshot until these changes are delivered.

    def add(self, change: Change) -> None:
        """Record a change. A join or update replaces all earlier changes, and a departure replaces one of its kind."""
        previous = self._latest()
        if previous is not None:
            # The member has a new record if it was reaped and has joined again, so carry over what users have seen.
            change.member.last_event = previous.member.last_event
            change.member.shown = previous.member.shown
        if change.kind in PRESENT:
            self.arrival = change
            self.departures = []
        else:
            self.departures = [departure for departure in self.departures if departure.kind != change.kind]
            self.departures.append(change)

    def net_changes(self) -> list[Change]:
        """Return the changes that lead from the last delivered event to the member's current state, in order."""
        latest = self._latest()
        assert latest is not None
        member = latest.member
        last_event = member.last_event
        if last_event in PRESENT:
            assert member.shown is not None
            if not self.departures and member.shown[1:] != (member.address, member.meta):
                return [Change(MEMBER_UPDATE, member, latest.status)]
            return self.departures
        if self.arrival is None and last_event:
            return [departure for departure in self.departures if departure.kind != last_event]
        if latest.kind == MEMBER_REAP:
            # Users need not know that the member was briefly present.
            return [latest] if last_event else []
        if self.arrival is None:
            return self.departures
        return [Change(MEMBER_JOIN, self.arrival.member, self.arrival.status), *self.departures]

    def _latest(self) -> Change | None:
        """Return the change that was added last, or None if there is none."""
        return self.departures[-1] if self.departures else self.arrival


class MemberCoalescer:
    """Turns changes of the roster into member events, and groups the changes of a burst by their kind.

    Coalescing is off if either period is 0. Changes of this node itself are never held.
    """

    def __init__(
        self, period_s: float, quiescent_s: float, local_name: str, timers: Timers[Effect], snapshot: Snapshot
    ) -> None:
        self._period_s = period_s
        self._quiescent_s = quiescent_s
        self._enabled = period_s > 0 and quiescent_s > 0
        self._local_name = local_name
        self._timers = timers
        self._snapshot = snapshot
        self._held: dict[str, _PendingChanges] = {}

    def add(self, change: Change, now: float, out: list[Effect]) -> None:
        """Hold a change if a burst is in progress. Otherwise deliver it at once, and start a burst."""
        coalesces = self._enabled and change.member.name != self._local_name
        if coalesces and self._timers.is_set(self.end_burst):
            self._hold(change)
            self._timers.set(now + self._quiescent_s, self.end_burst)
            if len(self._held) >= HELD_MEMBERS_MAX:
                self.flush(out)
            return
        pending = _PendingChanges()
        pending.add(change)
        if changes := pending.net_changes():
            self._deliver(changes, out)
            if coalesces:
                self._start_timers(now)

    def _hold(self, change: Change) -> None:
        """Hold a change. If it is the departure of a member that users know as present, pin the member."""
        member = change.member
        pending = self._held.setdefault(member.name, _PendingChanges())
        pending.add(change)
        if change.kind not in PRESENT and member.last_event in PRESENT and not pending.is_pinned:
            pending.is_pinned = True
            self._snapshot.pin(member.name, member.address, member.meta)

    def end_burst(self, now: float, out: list[Effect]) -> None:
        """Deliver the held changes and end the burst, so that the next change is delivered at once."""
        self._timers.cancel(self.end_period)
        self.flush(out)

    def end_period(self, now: float, out: list[Effect]) -> None:
        """Deliver the held changes, and continue the burst with a new period."""
        self.flush(out)
        self._start_timers(now)

    def flush(self, out: list[Effect]) -> None:
        """Deliver the held changes.

        Members that have only departed come first, because a member that has joined may use the same address now.
        """
        departed: list[Change] = []
        arrived: list[Change] = []
        for name, pending in self._held.items():
            if pending.is_pinned:
                pending.is_pinned = False
                self._snapshot.unpin(name)
            changes = pending.net_changes()
            if changes and changes[0].kind in PRESENT:
                arrived += changes
            else:
                departed += changes
        self._held = {}
        for changes in (departed, arrived):
            self._deliver(sorted(changes, key=lambda change: DELIVERY_ORDER.index(change.kind)), out)

    def _start_timers(self, now: float) -> None:
        """Start the quiescent period and the coalescing period from `now`."""
        self._timers.set(now + self._quiescent_s, self.end_burst)
        self._timers.set(now + self._period_s, self.end_period)

    def _deliver(self, changes: list[Change], out: list[Effect]) -> None:
        """Emit one member event for each kind among `changes`, with all members that had that kind of change."""
        members_by_kind: dict[str, list[Member]] = {}
        for change in changes:
            members_by_kind.setdefault(change.kind, []).append(_record_delivery(change))
        out.extend(Emit(MemberEvent(kind, members)) for kind, members in members_by_kind.items())


def _record_delivery(change: Change) -> Member:
    """Note in the member's record that this change was delivered, and return a copy of the record for the event.

    The copy has the status at the time of the change, and its `shown` has what the previous event showed.
    """
    member = change.member
    event_copy = copy(member)
    event_copy.status = change.status
    event_copy.shown = member.shown or (ALIVE, member.address, member.meta)
    if change.kind == MEMBER_REAP:
        # A member that comes back after it was reaped counts as new.
        member.last_event = ""
        member.shown = None
    else:
        member.last_event = change.kind
        member.shown = (change.status, member.address, member.meta)
    return event_copy


class UserCoalescer:
    """Delivers only the latest user events of each name in a burst.

    Coalescing is off if either period is 0, and events without the flag `coalesce` are never held. A burst ends for all
    names at the same time.

    With `first_at_once`, the first event of each name is delivered at once, and no event overtakes older ones that are
    held. Without it the coalescer works like Serf's: it holds the first event too, and other events may overtake it.
    """

    def __init__(self, period_s: float, quiescent_s: float, timers: Timers[Effect], first_at_once: bool = True) -> None:
        self._period_s = period_s
        self._quiescent_s = quiescent_s
        self._timers = timers
        self._first_at_once = first_at_once
        self._enabled = period_s > 0 and quiescent_s > 0
        self._latest_ltimes: dict[str, int] = {}  # For each name in this burst, the latest Lamport time received.
        self._held: dict[str, list[UserEvent]] = {}  # For each name, the undelivered events with that time.

    def add(self, event: UserEvent, now: float, out: list[Effect]) -> None:
        """Deliver, hold or drop a user event. An event that may be coalesced starts or extends the burst."""
        if not event.coalesce or not self._enabled:
            self._deliver_now(event, out)
            return
        if event.name in self._latest_ltimes:
            self._hold(event)
        elif len(self._latest_ltimes) >= BURST_NAMES_MAX:
            self._deliver_now(event, out)
        elif self._first_at_once:
            self._deliver_now(event, out)
            self._latest_ltimes[event.name] = event.ltime
        else:
            self._latest_ltimes[event.name] = event.ltime
            self._held[event.name] = [event]
        self._timers.set(now + self._quiescent_s, self.end_burst)
        self._timers.set_if_idle(now + self._period_s, self.end_period)

    def end_burst(self, now: float, out: list[Effect]) -> None:
        """Deliver the held events, and end the burst for all names."""
        self._timers.cancel(self.end_period)
        self.flush(out)
        self._latest_ltimes.clear()

    def end_period(self, now: float, out: list[Effect]) -> None:
        """Deliver the held events, and continue the burst with a new period in which any Lamport time counts as new."""
        self.flush(out)
        self._latest_ltimes = dict.fromkeys(self._latest_ltimes, 0)
        self._timers.set(now + self._period_s, self.end_period)

    def held(self) -> list[UserEvent]:
        return [event for events in self._held.values() for event in events]

    def _hold(self, event: UserEvent) -> None:
        """Hold an event in place of older ones with its name. Drop it if a newer one has arrived already."""
        latest = self._latest_ltimes[event.name]
        if event.ltime > latest:
            self._latest_ltimes[event.name] = event.ltime
            self._held[event.name] = [event]
        elif event.ltime == latest:
            self._held.setdefault(event.name, []).append(event)

    def _deliver_now(self, event: UserEvent, out: list[Effect]) -> None:
        """Emit an event without holding it.

        With `first_at_once`, older held events go first, except those with the same name, which this one replaces.
        """
        if self._first_at_once and self._held:
            if event.name in self._held and self._latest_ltimes[event.name] < event.ltime:
                del self._held[event.name]
            self.flush(out, before=event.ltime)
        out.append(Emit(event))

    def flush(self, out: list[Effect], before: float = inf) -> None:
        """Deliver the held events whose Lamport time is less than `before`, oldest first."""
        due = [name for name in self._held if self._latest_ltimes[name] < before]
        for name in sorted(due, key=self._latest_ltimes.__getitem__):
            out.extend(map(Emit, self._held.pop(name)))
