"""Sends, receives and replays user events.

Each node delivers each event once. The order of events is preserved only within one packet. history.py
decides which events are too old.

Until a node has found its cluster after a start, its Lamport clock may be far behind, and members would drop its
events as outdated. They therefore run on the node at once, and wait in the snapshot until it has a peer's clock.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from math import inf

from gossipd.base.text import to_bytes
from gossipd.core.addresses import Address
from gossipd.core.commands import SendEvent
from gossipd.core.effects import Effect, Rejected
from gossipd.core.events import UserEvent
from gossipd.core.serf.config import USER_EVENT_BYTES_MAX
from gossipd.core.serf.events.coalesce import UserCoalescer
from gossipd.core.serf.events.history import SAME_TIME_S, EventId, UnsentEvent, event_id
from gossipd.core.serf.lamport import DedupBuffer
from gossipd.core.serf.messages import (
    EVENTS_BYTES_MAX,
    INT64_END,
    EventSlot,
    PushPullState,
    UserEventMessage,
    encode_user_event,
)
from gossipd.core.serf.shared import Component, SharedState
from gossipd.core.serf.snapshot.restored_state import RestoredState
from gossipd.core.timers import Timers
from gossipd.errors import CommandError, WireError

EVENT_MEMORY_BYTES = 256
"""The memory that a remembered event is assumed to take besides its name and payload."""

RING_BYTES_MAX = EVENTS_BYTES_MAX * 3 // 4
"""The total size of the remembered events, chosen so that they fit a push/pull. 512 events of the largest size fit."""

DATED_S = 60.0
"""For this long after its start, a node that has push/pulled only with new nodes sends its events with an age.

Its clock may be behind that of members which it knows only from gossip. Later, the bytes would only slow a flood down.
"""

CLOCK_STEP_MIN_S = 0.5
"""A smaller change of the wall clock is taken for an error of measurement."""

HELD_S = 10.0
"""The longest time that user events are held during a join."""

HELD_MAX = 1000
"""The number of user events that are held during a join. If one more arrives, all are delivered, even old ones."""

ReceiveMessage = Callable[[bytes, Address, float, list[Effect]], None]
"""Called with (message, source, now, out) to handle an encoded message as if it had just arrived. Raises WireError."""


class UserEvents(Component):
    """Sends and delivers user events, and remembers the recent ones for push/pulls and to detect duplicates.

    `receive` handles the events that were held during a join. `suspended_s` and `may_have_cluster` are those of `Node`.
    """

    def __init__(
        self,
        shared: SharedState,
        receive: ReceiveMessage,
        suspended_s: Callable[[], float],
        may_have_cluster: Callable[[], bool],
    ) -> None:
        super().__init__(shared)
        config = shared.config
        restored = shared.restored
        snapshot = shared.snapshot
        name = self._local_name
        self.coalescer = UserCoalescer(
            config.user_period_s, config.user_quiescent_s, shared.timers, config.user_first_at_once
        )
        snapshot.held_events = self.coalescer.held
        self.join_buffer = JoinEventBuffer(receive, shared.timers)
        self._may_have_cluster = may_have_cluster
        # The snapshot, if another node wrote it, until this node has found the cluster. The events up to that moment
        # were not meant for this node.
        self._inherited = restored if restored.is_from_other_node(name) else None
        snapshot.set_owner(name if self._inherited is None else "")
        self.recent: DedupBuffer[tuple[str, bytes]] = DedupBuffer(shared.clocks.event, RING_BYTES_MAX)
        self._withheld: dict[int, frozenset[tuple[str, bytes]]] = {}  # Keys of `recent`, by Lamport time.
        is_reliable = self._inherited is None and not restored.is_damaged
        self._has_history = is_reliable and restored.events is not None
        self._was_member = is_reliable and bool(restored.peers(name))
        has_run_events = self._inherited is None and bool(restored.event_clock and restored.alive)
        # If True, the first push/pull with a live member delivers missed events, even in a join without replay.
        self._resuming = has_run_events or (self._was_member and self._has_history)
        self.is_new = not self._was_member  # See `PushPullState.is_new`.
        if restored.events is not None and self._has_history:
            snapshot.events = restored.events.copy()
            self.recent.minimum = restored.events.dropped_ltime
        else:  # All events up to the snapshot's clock count as run.
            snapshot.events.dropped_ltime = self.recent.minimum
        self._history = snapshot.events
        self._seen_before_start = frozenset(self._history.seen)
        self._suspended_s = suspended_s
        self._last_suspended_s = suspended_s()
        self._wall_offset_s = restored.wall_offset_s  # The highest difference between Unix and monotonic time so far.
        self._peer_ltime = 0  # The highest event clock that a peer has shown in a push/pull.
        self._started_at = 0.0
        self._booted_at = restored.booted_at
        self._replays = False  # True once a user has asked for old events.
        self.has_found_cluster = False

    def start(self, now: float) -> None:
        """Record this node's first start, unless it was a member before."""
        history = self._history
        self._started_at = now
        if not (self._has_history or self._was_member):
            history.created_at = now
        elif history.created_at > now:  # The wall clock has been set back.
            # A member may have missed events, and its join still excludes the older ones. No event is due to another.
            history.created_at = -inf if self._was_member else now
        history.joined_at = min(history.joined_at, now)

    def withhold_recent(self) -> None:
        """Leave the events so far out of all push/pulls. Their duplicates are still recognized."""
        self._take_unsent()
        self._withheld = {slot.ltime: frozenset(slot.payloads) for slot in self.recent.slots.values()}

    def cancel_resume(self) -> None:
        """Treat the next join as a first one instead of catching up on missed events, as the cluster has changed."""
        self._resuming = False

    def send(self, command: SendEvent, now: float, out: list[Effect]) -> None:
        """Deliver a user event on this node, and broadcast it now or, until the cluster is found, in `send_unsent`.

        Raise CommandError if it is too large.
        """
        limit = self._config.user_event_bytes
        size = _event_bytes(command.name, command.payload)
        if size > limit:
            raise CommandError(f"user event exceeds configured limit of {limit} bytes before encoding", f"{size} bytes")
        event = UserEventMessage(self._clocks.event.time, command.name, command.payload or None, command.coalesce)
        message = encode_user_event(event)
        if len(message) > limit:
            raise CommandError(
                f"encoded user event exceeds configured limit of {limit} bytes after encoding", f"{len(message)} bytes"
            )
        self._clocks.event.increment()
        self._deliver(event, now, out, is_replay=False)
        is_apart = not self.has_found_cluster and not self._memberlist.any_other_up()
        if is_apart and self._may_have_cluster():
            self._history.add_unsent(UnsentEvent(event, now))
            self._snapshot.record_event_time(event.ltime)
            self._snapshot.mark_urgent_change()
        else:
            may_be_behind = self.is_new and self.has_found_cluster and now < self._started_at + DATED_S
            self._broadcast(replace(event, age_ms=1) if may_be_behind else event, now, now)

    def send_unsent(self, now: float) -> None:
        """Broadcast the events that have waited, if a peer's clock is known. Call this while another member is up."""
        if not self._peer_ltime:
            return
        self.has_found_cluster = True
        unsent = self._take_unsent()
        is_behind = any(event.ltime < self._peer_ltime for event, _ in unsent)
        for event, sent_at in unsent:
            ltime = self._clocks.event.increment() if is_behind else event.ltime
            self._broadcast(replace(event, ltime=ltime, age_ms=_age_ms(sent_at, now)), sent_at, now)

    def _take_unsent(self) -> list[UnsentEvent]:
        unsent = self._history.unsent
        if unsent:
            self._history.unsent = []
            self._snapshot.mark_urgent_change()
        return unsent

    def receive(self, event: UserEventMessage, now: float, out: list[Effect], arrived_at: float | None = None) -> bool:
        """Pass a new event on for delivery and return True, or return False if it is a duplicate or outdated.

        `arrived_at` is when a broadcast reached this machine, and None for an event in a push/pull.
        """
        self._clocks.event.witness(event.ltime)
        history = self._history
        id = event_id(event)
        has_run = True if id in self._seen_before_start else history.seen.get(id)
        sent_at = arrived_at
        if event.age_ms:
            sent_at = (now if arrived_at is None else arrived_at) - event.age_ms / 1000
            if has_run is None and history.drop_if_sent(event, sent_at, self._started_at):
                has_run = True
                self._record(id, has_run=True)
        if has_run is False and self._replays and event.ltime >= history.joined_ltime:
            self._record(id, has_run=True)
        elif has_run is not None or history.is_old(event.ltime, sent_at if event.age_ms else None):
            # Keep it for members that have missed it. Without an age, leave the decision to a later copy.
            if event.age_ms and self._keep(event, sent_at) and has_run is None:
                self._record(id, has_run=False)
                if self._was_member:
                    history.undecided.add(id)
            return False
        elif self._keep(event, sent_at):
            self._record(id, has_run=True)
        else:
            return False
        self._deliver(event, now, out, is_replay=self._may_precede_start(event, sent_at))
        return True

    def _may_precede_start(self, event: UserEventMessage, sent_at: float | None) -> bool:
        """Decide by an event's age if that is clear, and otherwise by the clock of the first peer."""
        # That peer has passed on the earlier events, so a broadcast that is new afterwards is dated by its arrival.
        is_dated = event.age_ms or self.has_found_cluster
        if is_dated and sent_at is not None and not 0 <= sent_at - self._started_at < SAME_TIME_S:
            return sent_at < self._started_at
        return not self.has_found_cluster or event.ltime < self._peer_ltime

    def note_wall_offset(self, offset_s: float, now: float, out: list[Effect]) -> None:
        """Deliver the events that only seemed older than this node because the wall clock was behind at the boot.

        `offset_s` is the Unix time minus the monotonic time. Call this before the snapshot is written with a new one.
        """
        self._account_for_suspension()
        step_s = offset_s - self._wall_offset_s
        if step_s < CLOCK_STEP_MIN_S or not (self._was_member and self._has_history):
            return
        history = self._history
        self._wall_offset_s = offset_s
        # Later times were read from the same wrong clock as the present, so their age is right.
        booted_at = min(self._booted_at, self._started_at)
        if history.created_at < booted_at:
            history.created_at -= step_s
        if history.joined_at < booted_at:
            history.joined_at -= step_s
        # A stopping daemon still writes the snapshot, but runs neither handlers nor timers.
        self._timers.set(now, self._deliver_undecided)

    def _deliver_undecided(self, now: float, out: list[Effect]) -> None:
        history = self._history
        for event in (event for slot in self.slots(now) for event in slot.messages()):
            id = event_id(event)
            if id in history.undecided and not history.is_old(event.ltime, now - event.age_ms / 1000):
                self._record(id, has_run=True)
                self._deliver(event, now, out, is_replay=True)

    def _keep(self, event: UserEventMessage, sent_at: float | None) -> bool:
        """Add an event to the recent ones. Return False if it is among them already, or is outdated."""
        size = _event_bytes(event.name, event.payload) + EVENT_MEMORY_BYTES
        key = event.name, event.payload or b""  # A missing payload and an empty one make the same event.
        return self.recent.add(self._config.event_buffer, event.ltime, key, event.payload, size, sent_at)

    def _record(self, id: EventId, *, has_run: bool) -> None:
        self._history.remember(id, has_run=has_run)
        self._snapshot.record_event_time(id[0])

    def _broadcast(self, event: UserEventMessage, sent_at: float, now: float) -> None:
        """Broadcast one of this node's own events, which has run here already."""
        self._keep(event, sent_at)
        self._record(event_id(event), has_run=True)
        self._queues.send(self._clocks.event, encode_user_event(event), now)

    def _deliver(self, event: UserEventMessage, now: float, out: list[Effect], *, is_replay: bool) -> None:
        self.coalescer.add(UserEvent(event.name, event.payload, event.ltime, event.coalesce, is_replay), now, out)

    def slots(self, now: float) -> list[EventSlot]:
        """Return the remembered events for a push/pull, grouped by Lamport time, oldest first."""
        slots = []
        for slot in sorted(self.recent.slots.values(), key=lambda slot: slot.ltime):
            withheld = self._withheld.get(slot.ltime, ())
            if keys := [key for key in slot.payloads if key not in withheld]:
                events = [(key[0], slot.payloads[key]) for key in keys]
                slots.append(EventSlot(slot.ltime, events, [_age_ms(slot.sent_at.get(key), now) for key in keys]))
        return slots

    def allow_replay(self) -> None:
        """Accept the events from before this node's first start, as a user has asked for them."""
        if self._inherited is None and not self._snapshot.is_damaged:
            self.is_new = False
            self._replays = True
            self._history.allow_replay()

    def replay(self, state: PushPullState, ignore_old: bool, now: float, out: list[Effect]) -> None:
        """Deliver the new events in a peer's push/pull state, without rebroadcasting them.

        The peer's clocks must have been merged before. With `ignore_old`, all events up to the peer's clock count as
        old, unless this node is resuming after a restart. The same holds while it has another node's snapshot.
        """
        self._account_for_suspension()
        if self._resuming:
            ignore_old = False
            self._resuming = not state.has_live_member_besides(self._local_name)
        elif self._snapshot.is_damaged:  # The record of the events that have run is lost.
            ignore_old = True
        plausible = state.event_ltime <= self._clocks.event.time
        if plausible:
            self._note_peer_clock(state, ignore_old or self._inherited is not None, now)
        elif self.is_new:
            return  # This node dials the peer back for its clock, and learns then which events are old.
        if self._inherited is not None:
            if plausible and _is_from_cluster(state, self._inherited, self._local_name):
                self._inherited = None
                self._snapshot.set_owner(self._local_name)
            return
        for slot in state.events:
            if self._clocks.event.accepts_direct(slot.ltime):
                for event in slot.messages():
                    if _event_bytes(event.name, event.payload) <= USER_EVENT_BYTES_MAX:
                        self.receive(event, now, out)

    def note_join(self, state: PushPullState, at: float = -inf) -> None:
        """Count the events up to a peer's clock as old, unless their age shows that they are later than `at`."""
        if state.event_ltime <= self._clocks.event.time:
            self._history.note_join(state.event_ltime, at)
            self._snapshot.record_event_time(state.event_ltime - 1)

    def _note_peer_clock(self, state: PushPullState, ignore_old: bool, now: float) -> None:
        """Note where the old events end, if this push/pull makes the node a member, whichever side has dialled."""
        if self.is_new and not state.is_new:
            self.is_new = False
            self.note_join(state)
        if ignore_old:
            self.note_join(state, now)
        if not self.has_found_cluster and state.has_live_member_besides(self._local_name):
            self._peer_ltime = max(self._peer_ltime, state.event_ltime)

    def _account_for_suspension(self) -> None:
        """Age the history by the time for which the machine was suspended, and its monotonic clock stood still."""
        slept_s = self._suspended_s() - self._last_suspended_s
        self._last_suspended_s += slept_s
        self._wall_offset_s += slept_s
        self._booted_at -= slept_s
        self._history.created_at -= slept_s
        self._history.joined_at -= slept_s


def _age_ms(sent_at: float | None, now: float) -> int:
    """Return the age of an event for a message, in which 0 means that it is unknown."""
    return 0 if sent_at is None else min(max(1, int((now - sent_at) * 1000)), INT64_END)


def _is_from_cluster(state: PushPullState, inherited: RestoredState, own_name: str) -> bool:
    """Return True if a peer's state comes from the running cluster that the inherited snapshot describes.

    Return False for a second clone of the same machine image that has not found the cluster either.
    """
    return state.event_ltime > inherited.event_clock + 1 or any(
        name in state.status_ltimes and name not in state.left for name in inherited.alive if name != own_name
    )


class JoinEventBuffer:
    """Holds incoming user events while a node that is alone joins without replay.

    Only the reply to the join shows which events are older than the join, and gossip may bring such events first. The
    buffer is active while its timer runs. It passes the events to `receive` when they are released.
    """

    def __init__(self, receive: ReceiveMessage, timers: Timers[Effect]) -> None:
        self._receive = receive
        self._timers = timers
        self._is_active = False  # Every event reads this, which is quicker than looking up the timer.
        self._held: list[tuple[UserEventMessage, Address, float]] = []  # Each with the time of its arrival.

    def start(self, now: float) -> None:
        """Start to hold events for at most HELD_S, unless the buffer is active already."""
        self._is_active = True
        self._timers.set_if_idle(now + HELD_S, self.release)

    def hold(self, event: UserEventMessage, source: Address, now: float, out: list[Effect]) -> bool:
        """Hold an event if the buffer is active. Return False if the caller must handle the event now.

        A full buffer is released first, and is then no longer active.
        """
        if not self._is_active:
            return False
        if len(self._held) >= HELD_MAX:
            self.release(now, out)
            return False
        self._held.append((event, source, now))
        return True

    def discard(self) -> None:
        """Drop the held events without handling them."""
        self._held = []

    def release(self, now: float, out: list[Effect]) -> None:
        """Stop holding events, and handle the held ones in the order of their arrival."""
        self._is_active = False
        self._timers.cancel(self.release)
        held = self._held
        self._held = []
        for event, source, arrived_at in held:
            # Without its age, a machine that was created in the meantime would take the event for a new one.
            age_ms = min(event.age_ms + int((now - arrived_at) * 1000), INT64_END - 1)
            message = encode_user_event(replace(event, age_ms=age_ms))
            try:
                self._receive(message, source, now, out)
            except WireError as error:
                out.append(Rejected(error.reason, source, error.detail))


def _event_bytes(name: str, payload: bytes | None) -> int:
    """Return the size in bytes of an event's name and payload before encoding."""
    return len(to_bytes(name)) + len(payload or b"")
