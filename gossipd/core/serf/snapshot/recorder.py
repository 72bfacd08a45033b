"""Records what a node needs after a restart: members, clocks and user events. file_format.py defines the file."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Set
from dataclasses import dataclass, replace
from functools import partial

from gossipd.core.addresses import Address, format_address
from gossipd.core.events import MEMBER_FAILED, MEMBER_JOIN, MEMBER_LEAVE, MEMBER_REAP, MEMBER_UPDATE, UserEvent
from gossipd.core.serf.events.history import EventHistory, event_id
from gossipd.core.serf.snapshot.file_format import is_single_line, serialize
from gossipd.core.serf.snapshot.restored_state import DepartureTime, RestoredState
from gossipd.model.members.stops import Stop


@dataclass(frozen=True, slots=True)
class _PinnedMember:
    """A member that has departed, but whose departure handlers have not all started."""

    pins: int  # How many times it was pinned and not yet unpinned.
    address: str
    meta: bytes


class Snapshot:
    """The current content of the snapshot file, which is always written as a whole.

    `peer_tags_version` increases when a live peer changes its tags, which a rejoin would fetch again, and `version`
    with every other change. `urgent_version` is the latest version that changed more than a Lamport time.
    `is_damaged` is True from a start with a damaged file until the node has a peer's list or leaves for good.
    """

    def __init__(self, restored: RestoredState, cluster: str = "") -> None:
        self.version = self.urgent_version = 1
        self.peer_tags_version = 0
        self.written_version = 0  # The writer sets this to the latest version that has reached the disk.
        self.is_damaged = restored.is_damaged
        self._state = restored.copy()
        is_own_format = restored.node is not None  # Serf records no key.
        self._previous_key = restored.key_fingerprint if is_own_format and (restored.alive or restored.failed) else None
        self._state.key_fingerprint = ""
        self._state.cluster = cluster
        self._state.invited = restored.invited and cluster == restored.cluster
        self.pruned = self._state.pruned  # The roster changes it.
        self.silences = self._state.silences  # `Silences` changes it.
        self.events = EventHistory()  # `UserEvents` restores and changes it.
        self.held_events: Callable[[], list[UserEvent]] = list  # `UserEvents` binds this to its coalescer.
        self.named: Iterable[Address] = restored.named  # `Node` binds this to the addresses in its `Admission`.
        self._pinned: dict[str, _PinnedMember] = {}
        self._leaving = False  # If True, changes of members are no longer recorded.
        self.has_left_for_good = False  # If True, the times of user events and queries are no longer recorded either.

    def set_owner(self, node: str) -> None:
        """Record the name of the node whose history the snapshot has. "" stands for an unknown node."""
        self._state.node = node if is_single_line(node) else ""
        self.mark_urgent_change()

    def record_key(self, fingerprint: str) -> None:
        """Record the key with which the node encrypts. "" stands for none."""
        self._state.is_rekeyed |= self._previous_key not in (None, fingerprint)
        self._previous_key = None  # A later change is a rotation within the cluster.
        self._state.key_fingerprint = fingerprint
        self.mark_urgent_change()

    @property
    def is_rekeyed(self) -> bool:
        """True from a start or reload with another key until the next push/pull. See members/stale_departures.py."""
        return self._state.is_rekeyed

    def set_rekeyed(self, is_rekeyed: bool) -> None:
        self._state.is_rekeyed = is_rekeyed
        self.mark_urgent_change()

    def record_invitation(self, cluster: str) -> None:
        """Record the name of the cluster, and that it came with an invitation."""
        self._state.cluster = cluster
        self._state.invited = True
        self.mark_urgent_change()

    def record_mdns_names(self, names: tuple[str, ...]) -> None:
        if names != self._state.mdns_names:
            self._state.mdns_names = names
            self.mark_urgent_change()

    def record_member(
        self,
        kind: str,
        name: str,
        address: Address,
        meta: bytes = b"",
        expected_back: bool = False,
        time: DepartureTime | None = None,
    ) -> None:
        """Record a change of a member. `kind` is the kind of member event, before coalescing.

        A member that is `expected_back` is retried after a restart. Otherwise it is dropped when it is reaped. `time`
        is given for a member that is failed, left or missing.
        """
        if self._leaving or not is_single_line(name):
            return
        self._state.drop(name)
        if kind in (MEMBER_JOIN, MEMBER_UPDATE):
            self._state.alive[name] = format_address(address)
            self._state.tags[name] = meta
        elif kind == MEMBER_FAILED:
            self._state.failed[name] = format_address(address)
            self._state.tags[name] = meta
        elif expected_back:
            self._state.failed[name] = format_address(address)
            if kind == MEMBER_LEAVE:
                self._state.stopped[name] = meta
            elif time is not None:
                self._state.missing[name] = meta
        elif kind != MEMBER_REAP:
            self._state.left[name] = format_address(address)
            self._state.tags[name] = meta
        if time is not None:
            self._state.times[name] = time
        self.mark_urgent_change()

    def record_peer_update(self, name: str, address: Address, meta: bytes) -> None:
        """Record the new tags or the new address of another member that is alive."""
        if self._state.alive.get(name) != format_address(address):
            self.record_member(MEMBER_UPDATE, name, address, meta)
        elif not self._leaving:
            self._state.tags[name] = meta
            self.peer_tags_version += 1

    def mark_urgent_change(self) -> None:
        """Increase the version, and mark it as one that should be written soon."""
        self.version += 1
        self.urgent_version = self.version

    def pin(self, name: str, address: Address, meta: bytes) -> None:
        """Pin a departed member: keep it listed as alive while a handler for its departure waits to run.

        If this process ends first, the next one then reports the departure again. Pins are counted.
        """
        pinned = self._pinned.get(name)
        pins = 1 if pinned is None else pinned.pins + 1
        self._pinned[name] = _PinnedMember(pins, format_address(address), meta)
        self.mark_urgent_change()

    def unpin(self, name: str) -> None:
        """Remove one pin from a departed member, because a handler for its departure has started."""
        pinned = self._pinned.pop(name, None)
        if pinned is not None and pinned.pins > 1:
            self._pinned[name] = replace(pinned, pins=pinned.pins - 1)
        self.mark_urgent_change()

    def forget(self, name: str) -> None:
        """Remove a member that is no longer searched for, unless this node is leaving."""
        if not self._leaving and self._state.lists(name):
            self._state.drop(name)
            self.mark_urgent_change()

    def record_status_time(self, name: str, ltime: int) -> None:
        """Record the Lamport time of the last intent about another member."""
        is_new = ltime > 0 and ltime != self._state.status_ltimes.get(name)
        if is_new and not self._leaving and name != self._state.node and self._state.lists(name):
            self._state.status_ltimes[name] = ltime
            self.version += 1

    def record_stop(self, name: str, stop: Stop, since: float) -> None:
        """Record the kind and the time of another member's leave."""
        if stop.ltime > 0 and not self._leaving and self._state.lists(name):
            self._state.stops[name] = stop
            if stop.kind and name in self._state.left:  # It turns out to be expected back.
                self._state.failed[name] = self._state.left.pop(name)
                self._state.stopped[name] = self._state.tags.pop(name, b"")
            if name in self._state.times:
                self._state.times[name] = replace(self._state.times[name], since=since)
            self.mark_urgent_change()

    def record_machine(self, name: str, *, is_silent: bool = False, is_lost: bool = False) -> None:
        """Record what is known about the machine of a departed member."""
        time = self._state.times.get(name)
        if time and not self._leaving and (time.is_silent, time.is_lost) != (is_silent, is_lost):
            self._state.times[name] = replace(time, is_silent=is_silent, is_lost=is_lost)
            self.mark_urgent_change()

    @property
    def horizon(self) -> int:
        """Stale records of departures with lower status times are ignored. See members/stale_departures.py."""
        return self._state.horizon

    def raise_horizon(self, ltime: int) -> None:
        self._state.horizon = max(self._state.horizon, ltime)
        self.mark_urgent_change()

    @property
    def withheld(self) -> frozenset[str]:
        """The former members that the cluster does not know. See members/stale_departures.py."""
        return self._state.withheld

    def record_withheld(self, names: Set[str]) -> None:
        if names != self._state.withheld:
            self._state.withheld = frozenset(names)
            self.mark_urgent_change()

    def reset_horizon(self) -> None:
        """Discard the horizon, because the times of another cluster are unrelated to it."""
        self._state.horizon = 0
        self.mark_urgent_change()

    def record_event_time(self, ltime: int) -> None:
        """Record a change of `events`, and the Lamport time of the user event that caused it."""
        if not self.has_left_for_good:
            self._state.event_clock = max(self._state.event_clock, ltime)
            self.version += 1

    def record_query_time(self, ltime: int) -> None:
        """Record the Lamport time of a query that passed its filters, so that a restart does not deliver it again."""
        if ltime > self._state.query_clock and not self.has_left_for_good:
            self._state.query_clock = ltime
            self.version += 1

    def record_member_clock(self, member_time: int) -> None:
        """Record the member clock. `member_time` is its current time, and the file has the last used one."""
        if member_time - 1 > self._state.clock:
            self._state.clock = member_time - 1
            self.version += 1

    @property
    def leave_incarnation(self) -> int:
        """The incarnation in this node's last leave message, or 0."""
        return self._state.leave_incarnation

    def record_leave_incarnation(self, incarnation: int) -> None:
        self._state.leave_incarnation = incarnation
        self.mark_urgent_change()

    def record_own_stop(self, name: str, stop: Stop) -> None:
        """Record the kind of this node's leave for the next process, which drops it when it adds itself."""
        if self._state.lists(name):
            self._state.stops[name] = stop
            self.mark_urgent_change()

    def leave(self, returns: bool = False) -> None:
        """Freeze the list of members because this node leaves. Unless it `returns`, the file gets a "leave" line."""
        self._leaving = True
        self.has_left_for_good = not returns
        if self.has_left_for_good:
            self.is_damaged = False
        self.mark_urgent_change()

    def serializer(self, wall_offset_s: float = 0.0) -> Callable[[], bytes]:
        """Return a function that serializes the snapshot as it is now. It has a copy, so it may run in a thread."""
        pinned = {name: member for name, member in self._pinned.items() if is_single_line(name)}
        state = self._state.copy()
        state.named = tuple(self.named)
        state.events = self.events.copy()
        state.events.undecided.update(map(event_id, self.held_events()))  # After a crash, peers deliver these again.
        state.alive = {name: member.address for name, member in pinned.items()} | state.alive
        state.tags = {name: member.meta for name, member in pinned.items()} | state.tags
        for name in pinned:  # It is written as alive, so its leave must still count as news after a restart.
            if name in state.status_ltimes and (name in state.left or name in state.stopped):
                state.status_ltimes[name] -= 1
            for entries in (state.failed, state.left, state.stopped, state.missing, state.times):
                entries.pop(name, None)
        return partial(serialize, state, wall_offset_s, has_left=self.has_left_for_good)
