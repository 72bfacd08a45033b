"""Decides which user events this node has received already, and which are older than its membership.

A Lamport time cannot decide that alone: a member that was stopped or cut off gives new events times that others have
long passed. So the latest events are remembered one by one, also across restarts, and gossipd sends each event's age
in push/pulls. Ages need no agreement between wall clocks. A delay on the way only makes an event look newer.

Serf's agents send no ages. Their events are judged by the Lamport time at this node's join.
"""

from __future__ import annotations

from dataclasses import dataclass, field, replace
from hashlib import blake2b
from math import inf
from typing import NamedTuple

from gossipd.base.text import to_bytes
from gossipd.core.events import UserEvent
from gossipd.core.serf.messages import UserEventMessage

SEEN_MAX = 1024
"""The number of events that are remembered one by one. After a restart, all events up to a dropped one count as run."""

UNSENT_MAX = 512
"""The number of this node's own events that wait for it to find its cluster. The oldest makes room for a new one."""

SAME_TIME_S = 2.0
"""Two copies of one event may differ this much in age, which does not count the time in gossip queues."""

EventId = tuple[int, bytes]
"""An event's Lamport time, and a digest of its name and payload."""


def event_id(event: UserEventMessage | UserEvent) -> EventId:
    name = to_bytes(event.name)
    return event.ltime, blake2b(b"%d %b%b" % (len(name), name, event.payload or b""), digest_size=8).digest()


class UnsentEvent(NamedTuple):
    """An event that has run on this node, and waits to be broadcast."""

    event: UserEventMessage
    sent_at: float  # When the client sent it.


@dataclass(slots=True, eq=False)
class HandlerRun:
    """The run of one handler for a user event. See handler_runs.py."""

    event: UserEvent
    handler: str


@dataclass(slots=True)
class EventHistory:
    """What the snapshot keeps about user events. Points in time are in monotonic seconds, and -inf sets no limit."""

    created_at: float = -inf  # The node's first start. No earlier event is meant for it.
    # An event below this Lamport time precedes the node's join, unless it is known to be later than `joined_at`.
    joined_ltime: int = 0
    joined_at: float = -inf
    dropped_ltime: int = 0  # Events below this Lamport time may have been dropped from `seen`.
    seen: dict[EventId, bool] = field(default_factory=dict)  # False if this process has skipped the event as old.
    unsent: list[UnsentEvent] = field(default_factory=list)
    # These skipped events may only seem old because the wall clock is behind. The next process judges them anew.
    undecided: set[EventId] = field(default_factory=set)
    runs: dict[HandlerRun, bool] = field(default_factory=dict)  # True if the script has started.
    mark: int = 0  # See handler_runs.py.

    def is_old(self, ltime: int, sent_at: float | None) -> bool:
        """Return True if an event precedes this node's membership. `sent_at` is None if its age is unknown."""
        if sent_at is None:
            return ltime < self.joined_ltime
        return sent_at < self.created_at or (ltime < self.joined_ltime and sent_at <= self.joined_at)

    def note_join(self, ltime: int, at: float = -inf) -> None:
        """Count the events below this Lamport time as old, unless they are known to be later than `at`."""
        self.joined_ltime = max(self.joined_ltime, ltime)
        self.joined_at = max(self.joined_at, at)

    def allow_replay(self) -> None:
        """Accept old events, except those that a join without replay has excluded, as in Serf."""
        self.created_at = -inf
        if self.joined_at == -inf:
            self.joined_ltime = 0

    def remember(self, id: EventId, *, has_run: bool) -> None:
        self.seen[id] = has_run
        self.undecided.discard(id)
        if len(self.seen) > SEEN_MAX:
            oldest = next(iter(self.seen))
            del self.seen[oldest]
            self.undecided.discard(oldest)
            self.dropped_ltime = max(self.dropped_ltime, oldest[0] + 1)

    def add_unsent(self, unsent: UnsentEvent) -> None:
        self.unsent.append(unsent)
        del self.unsent[:-UNSENT_MAX]

    def drop_if_sent(self, event: UserEventMessage, sent_at: float, started_at: float) -> bool:
        """Drop the unsent event of an earlier process of which a peer has this copy. Return True if there is one.

        That process has then ended between the broadcast and the next write of the snapshot.
        """
        for unsent in self.unsent:
            is_same = (unsent.event.name, unsent.event.payload) == (event.name, event.payload)
            if is_same and unsent.sent_at < started_at and abs(unsent.sent_at - sent_at) < SAME_TIME_S:
                self.unsent.remove(unsent)
                return True
        return False

    def has_payloads(self) -> bool:
        """Return True if the snapshot has the content of an event, which may be secret."""
        return bool(self.unsent) or any(run.event.payload and not has_started for run, has_started in self.runs.items())

    def copy(self) -> EventHistory:
        return replace(
            self, seen=dict(self.seen), unsent=list(self.unsent), undecided=set(self.undecided), runs=dict(self.runs)
        )
