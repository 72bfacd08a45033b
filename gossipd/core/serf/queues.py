"""Serf's three broadcast queues, their order and limits."""

from __future__ import annotations

from collections import Counter
from collections.abc import Hashable, Sized

from gossipd.core.addresses import Address
from gossipd.core.effects import WARNING, Effect, Notice
from gossipd.core.serf.config import SerfConfig
from gossipd.core.serf.lamport import Clocks, LamportClock
from gossipd.core.swim.broadcasts import BroadcastQueue, Done, retransmit_limit
from gossipd.core.swim.memberlist import Memberlist
from gossipd.core.timers import TimerQueue


class Queues:
    """Messages never replace each other. Failed and left members count for the retransmit limit."""

    def __init__(
        self, config: SerfConfig, lower: Memberlist, clocks: Clocks, members: Sized, timers: TimerQueue[Hashable]
    ) -> None:
        self._config, self._memberlist, self._members, self._timers = config, lower, members, timers

        def limit() -> int:
            return retransmit_limit(lower.config.retransmit_mult, len(members))

        self._intent, self._query, self._event = (lower.new_queue(limit) for _ in range(3))
        self._by_clock = {clocks.member: self._intent, clocks.query: self._query, clocks.event: self._event}
        self._dropped: Counter[BroadcastQueue] = Counter()  # since the last check

    def draining_order(self) -> list[BroadcastQueue]:
        return list(self._by_clock.values())

    def depths(self) -> dict[str, int]:
        return {"intent_queue": len(self._intent), "event_queue": len(self._event), "query_queue": len(self._query)}

    def fits_packet(self, message: bytes) -> bool:
        """Does this message fit a packet? Longer ones are sent in push/pulls only."""
        return len(message) <= self._memberlist.gossip_bytes_max

    def send(
        self, clock: LamportClock, message: bytes, now: float, on_done: Done | None = None, delay_s: float = 0.0
    ) -> None:
        """Broadcast a message of this node after `delay_s`. `clock`: which its time is of."""
        clock.share(clock.time)
        if self.fits_packet(message):
            self._add(clock, message, now, None, on_done, delay_s)

    def rebroadcast(self, clock: LamportClock, ltime: int, message: bytes, source: Address, now: float) -> None:
        """A message that fits a packet, as received from `source`."""
        clock.share(ltime)
        self._add(clock, message, now, source)

    def note_duplicate(self, message: bytes, source: Address) -> bool:
        """True if we are broadcasting this message, too."""
        return (
            self._event.note_duplicate(message, source)
            or self._query.note_duplicate(message, source)
            or self._intent.note_duplicate(message, source)
        )

    def _add(
        self,
        clock: LamportClock,
        message: bytes,
        now: float,
        source: Address | None,
        on_done: Done | None = None,
        delay_s: float = 0.0,
    ) -> None:
        queue = self._by_clock[clock]
        if self.check not in self._timers:
            self._timers.set(self.check, now + self._config.queue_check_interval_s)
        self._memberlist.queue_user(queue, message, now, source=source, on_done=on_done, delay_s=delay_s)
        self._dropped[queue] += queue.prune(self._config.queue_depth_limit(len(self._members)), now)

    def check(self, now: float, out: list[Effect]) -> None:
        """Warn of queues that are deep, and of dropped messages."""
        config = self._config
        for name, queue in (("Intent", self._intent), ("Event", self._event), ("Query", self._query)):
            depth = len(queue)
            if depth >= config.queue_depth_warning:
                out.append(Notice(WARNING, f"{name} queue depth: {depth}"))
            if dropped := self._dropped.pop(queue, 0):
                out.append(Notice(WARNING, f"{name} queue too deep: dropped {dropped} messages"))
        if any(self.draining_order()):
            self._timers.set(self.check, now + config.queue_check_interval_s)
