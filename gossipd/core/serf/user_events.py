"""User events: each node delivers each event once; only events in one packet keep their order."""

from __future__ import annotations

from collections.abc import Callable, Hashable

from gossipd.core.addresses import Address
from gossipd.core.effects import Effect, Rejected
from gossipd.core.events import UserEvent
from gossipd.core.serf.coalesce import UserCoalescer
from gossipd.core.serf.config import USER_EVENT_BYTES_MAX, SerfConfig
from gossipd.core.serf.lamport import DedupBuffer, LamportClock
from gossipd.core.serf.messages import EVENTS_BYTES_MAX, EventSlot, PushPullState, UserEventMessage, encode_user_event
from gossipd.core.serf.queues import Queues
from gossipd.core.serf.snapshot import RestoredState, Snapshot
from gossipd.core.timers import TimerQueue
from gossipd.errors import CommandError, WireError
from gossipd.text import to_bytes

EVENT_MEMORY_BYTES = 256  # of each that is remembered, besides name and payload
RING_BYTES_MAX = EVENTS_BYTES_MAX * 3 // 4
"""Of all remembered events, so that they fit a push/pull: 512 of the largest do. Beyond, the oldest are forgotten."""


class UserEvents:
    """Sends and delivers events. The recent ones are sent in push/pulls."""

    def __init__(
        self,
        config: SerfConfig,
        clock: LamportClock,
        queues: Queues,
        snapshot: Snapshot,
        coalescer: UserCoalescer,
        restored: RestoredState,
        name: str,
    ) -> None:
        """`restored`: the snapshot with which the node `name` starts."""
        self._config, self._clock, self._queues = config, clock, queues
        self._snapshot, self._coalescer = snapshot, coalescer
        self._name = name
        self._inherited = restored if restored.is_of_another_node(name) else None
        """The snapshot of another node, until this one has found the cluster: nothing before that was meant for it."""
        self.continues = bool(restored.event_clock and restored.alive) and self._inherited is None
        """This node was a member before, so the first push/pull delivers what it has missed."""
        snapshot.belongs_to(name if self._inherited is None else "")
        self.recent: DedupBuffer[tuple[str, bytes]] = DedupBuffer(clock, RING_BYTES_MAX)

    def send(self, name: str, payload: bytes | None, coalesce: bool, now: float, out: list[Effect]) -> None:
        """Broadcast an event, and deliver it here. Raises CommandError if it is too large."""
        limit = self._config.user_event_bytes
        size = _size(name, payload)
        if size > limit:
            raise CommandError(f"user event exceeds configured limit of {limit} bytes before encoding", f"{size} bytes")
        event = UserEventMessage(self._clock.time, name, payload or None, coalesce)
        message = encode_user_event(event)
        if len(message) > limit:
            raise CommandError(
                f"encoded user event exceeds configured limit of {limit} bytes after encoding", f"{len(message)} bytes"
            )
        self._clock.increment()
        self.receive(event, now, out)
        self._queues.send(self._clock, message, now)

    def receive(self, event: UserEventMessage, now: float, out: list[Effect]) -> bool:
        """True if the event is new and must be rebroadcast."""
        size = _size(event.name, event.payload) + EVENT_MEMORY_BYTES
        key = event.name, event.payload or b""  # no payload and an empty one are the same event
        if not self.recent.add(self._config.event_buffer, event.ltime, key, event.payload, size):
            return False
        self._snapshot.user_event(event.ltime)
        self._coalescer.add(UserEvent(event.name, event.payload, event.ltime, event.coalesce), now, out)
        return True

    def slots(self) -> list[EventSlot]:
        """The remembered events, oldest first."""
        return [
            EventSlot(slot.ltime, [(name, payload) for (name, _), payload in slot.payloads.items()])
            for slot in sorted(self.recent.slots.values(), key=lambda slot: slot.ltime)
        ]

    def replay(self, state: PushPullState, ignore_old: bool, now: float, out: list[Effect]) -> None:
        """Receive the events of a peer's push/pull, after its clocks, without rebroadcasts.

        `ignore_old`: ignore events from before this join, unless this node continues.
        """
        ignore_old, self.continues = ignore_old and not self.continues, False
        plausible = state.event_ltime <= self._clock.time
        if plausible and (ignore_old or self._inherited is not None):
            self.recent.minimum = max(self.recent.minimum, state.event_ltime)
            self._snapshot.user_event(state.event_ltime - 1)  # they stay old after a restart
        if self._inherited is not None:
            if plausible and _is_from_cluster(state, self._inherited, self._name):
                self._inherited = None
                self._snapshot.belongs_to(self._name)
            return
        for slot in state.events:
            if self._clock.near(slot.ltime):
                for name, payload in slot.events:
                    if _size(name, payload) <= USER_EVENT_BYTES_MAX:
                        self.receive(UserEventMessage(slot.ltime, name, payload, False), now, out)


def _is_from_cluster(state: PushPullState, inherited: RestoredState, own_name: str) -> bool:
    """False for the state of a second clone that has not found the cluster either."""
    return state.event_ltime > inherited.event_clock + 1 or any(
        name in state.status_ltimes and name not in state.left for name in inherited.alive if name != own_name
    )


HELD_S = 10.0
"""Longest time that user events are held."""
HELD_MAX = 1000
"""User events held at once. One more, and all are delivered, including old ones."""

Receive = Callable[[bytes, Address, float, list[Effect], bool], None]
"""(message, source, now, out, whether it was unencrypted): receive a user event. Raises WireError."""


class JoinEventBuffer:
    """Holds user events while a node without other members joins without replay: recent events may arrive before the
    response to the join, which shows what is older than the join. Active while its timer runs.
    """

    def __init__(self, receive: Receive, timers: TimerQueue[Hashable]) -> None:
        self._receive, self._timers = receive, timers
        self._held: list[tuple[bytes, Address, bool]] = []

    def start(self, now: float) -> None:
        if self.release not in self._timers:
            self._timers.set(self.release, now + HELD_S)

    def takes(self, message: bytes, source: Address, plaintext: bool, now: float, out: list[Effect]) -> bool:
        """Hold this message. False if it must be received now."""
        if self.release in self._timers and len(self._held) >= HELD_MAX:
            self.release(now, out)
        if self.release not in self._timers:
            return False
        self._held.append((message, source, plaintext))
        return True

    def release(self, now: float, out: list[Effect]) -> None:
        """Receive all of them, in order of arrival."""
        self._timers.cancel(self.release)
        held, self._held = self._held, []
        for message, source, plaintext in held:
            try:
                self._receive(message, source, now, out, plaintext)
            except WireError as error:
                out.append(Rejected(error.reason, source, error.detail))


def _size(name: str, payload: bytes | None) -> int:
    """Bytes before encoding, which the limits are for."""
    return len(to_bytes(name)) + len(payload or b"")
