"""Serf's three broadcast queues, for intents, queries and user events."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sized

from gossipd.core.addresses import Address
from gossipd.core.effects import WARNING, Effect, Notice
from gossipd.core.serf.config import SerfConfig
from gossipd.core.serf.lamport import Clocks, LamportClock
from gossipd.core.swim.broadcasts import BroadcastDone, BroadcastQueue, retransmit_limit
from gossipd.core.swim.memberlist import Memberlist
from gossipd.core.timers import Timers

QUERY_SPREAD_MIN_S = 5.0  # A query with a shorter timeout is still gossiped for this long, so that it reaches everyone.

LONE_EVENT_S = 0.5
"""How long a user event stays queued while no other member is up. That covers a member which is just being verified.

A broadcast has no age, so one that waited for a recipient would look new to a new machine. Push/pulls still carry it.
"""


class Queues:
    """Queues Serf's broadcasts, and limits the depth of the queues.

    Each Lamport clock has one queue, so callers select a queue by passing its clock. A queued message never replaces
    another. The retransmit limit depends on the size of `members`, which includes failed and left members.
    """

    def __init__(
        self, config: SerfConfig, memberlist: Memberlist, clocks: Clocks, members: Sized, timers: Timers[Effect]
    ) -> None:
        self._config = config
        self._memberlist = memberlist
        self._members = members
        self._timers = timers

        def limit() -> int:
            return retransmit_limit(memberlist.config.retransmit_mult, len(members))

        self._intent = memberlist.new_queue(limit)
        self._query = memberlist.new_queue(limit)
        self._event = memberlist.new_queue(limit)
        self._by_clock = {clocks.member: self._intent, clocks.query: self._query, clocks.event: self._event}
        self._dropped: Counter[BroadcastQueue] = Counter()  # The messages dropped since the last report.
        self.dropped_total = 0

    def draining_order(self) -> list[BroadcastQueue]:
        """Return the queues in the order in which packets are filled: intents, queries, user events."""
        return list(self._by_clock.values())

    def depths(self) -> dict[str, int]:
        """Return the number of messages in each queue, under the names of Serf's statistics."""
        return {"intent_queue": len(self._intent), "event_queue": len(self._event), "query_queue": len(self._query)}

    def fits_packet(self, message: bytes) -> bool:
        """Return True if a message fits a gossip packet. Longer user events spread only through push/pulls."""
        return len(message) <= self._memberlist.gossip_bytes_max

    def send(
        self,
        clock: LamportClock,
        message: bytes,
        now: float,
        on_done: BroadcastDone | None = None,
        delay_s: float = 0.0,
    ) -> None:
        """Broadcast one of this node's own messages after `delay_s`, if it fits a packet.

        `clock` is the clock that gave the message its time. `on_done` is called when the message leaves the queue.
        """
        clock.note_broadcast(clock.time)
        if self.fits_packet(message):
            self._enqueue(clock, message, now, source=None, on_done=on_done, delay_s=delay_s)

    def rebroadcast(self, clock: LamportClock, ltime: int, message: bytes, source: Address, now: float) -> None:
        """Pass on a message with the Lamport time `ltime` that was received from `source`. It must fit a packet."""
        clock.note_broadcast(ltime)
        self._enqueue(clock, message, now, source)

    def limit_query(self, message: bytes, timeout_ns: int, now: float) -> None:
        """Stop gossiping a queued query after its timeout. Its copies would otherwise wait for a member to return."""
        self._query.set_expiry(message, now + max(timeout_ns / 1e9, QUERY_SPREAD_MIN_S))

    def drop_events(self, now: float) -> None:
        """Stop gossiping the queued user events, because no other member is up. See LONE_EVENT_S."""
        self._event.prune(0, now)

    def note_duplicate(self, message: bytes, source: Address) -> bool:
        """Return True if this message is queued already, and note that `source` needs no copy of it."""
        return (
            self._event.note_duplicate(message, source)
            or self._query.note_duplicate(message, source)
            or self._intent.note_duplicate(message, source)
        )

    def _enqueue(
        self,
        clock: LamportClock,
        message: bytes,
        now: float,
        source: Address | None,
        on_done: BroadcastDone | None = None,
        delay_s: float = 0.0,
    ) -> None:
        """Add a message to the queue of `clock`, trim that queue to its limit, and start the periodic depth report."""
        queue = self._by_clock[clock]
        self._timers.set_if_idle(now + self._config.queue_check_interval_s, self.report_depths)
        self._memberlist.queue_user(queue, message, now, source=source, on_done=on_done, delay_s=delay_s)
        if queue is self._event and not self._memberlist.any_other_up():
            queue.set_expiry(message, now + LONE_EVENT_S)
        dropped = queue.prune(self._config.queue_depth_limit(len(self._members)), now)
        self._dropped[queue] += dropped
        self.dropped_total += dropped

    def report_depths(self, now: float, out: list[Effect]) -> None:
        """Log warnings about deep queues and dropped messages. This repeats while any queue has messages."""
        config = self._config
        for name, queue in (("Intent", self._intent), ("Event", self._event), ("Query", self._query)):
            depth = len(queue)
            if depth >= config.queue_depth_warning:
                out.append(Notice(WARNING, f"{name} queue depth: {depth}"))
            if dropped := self._dropped.pop(queue, 0):
                out.append(Notice(WARNING, f"{name} queue too deep: dropped {dropped} messages"))
        if any(self.draining_order()):
            self._timers.set(now + config.queue_check_interval_s, self.report_depths)
