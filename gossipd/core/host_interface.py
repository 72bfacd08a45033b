"""What the daemon needs from the Serf layer beyond the public API of `Node`, which includes that layer's timers."""

from __future__ import annotations

from collections.abc import Callable

from gossipd.core.effects import Effect
from gossipd.core.serf.serf import MemberObserver, Serf


class HostInterface:
    """The attribute `host` of a node. It is internal, and may change in any version."""

    def __init__(self, serf: Serf, has_changed_mdns_cluster: bool = False) -> None:
        self._serf = serf
        self.has_changed_mdns_cluster = has_changed_mdns_cluster  # The snapshot's members were dropped for that.
        self.blobs = serf.blobs  # The labels of services, for the API.
        self.event_clock = serf.clocks.event
        self.handler_runs = serf.handler_runs  # The runs for user events, which survive a restart.
        self.local_node = serf.local_node  # This node's tags.
        self.member_clock = serf.clocks.member
        self.missed_departures = serf.missed_departures  # The members of the snapshot that are not listed yet.
        self.rolling_runs = serf.rolling_runs  # They ask whether a shutdown lies ahead.
        self.shared_log = serf.shared_log  # Entries for the history of all members.
        self.snapshot = serf.snapshot  # The content of the file, and its versions.

    def watch_members(self, listener: Callable[[str], None]) -> None:
        """Call `listener` with the name of each member that changes, in the middle of the node's step."""
        self._serf.roster.member_listeners.append(listener)

    def watch_stops(self, listener: Callable[[], None]) -> None:
        """Call `listener` when the kind of a member's stop changes or its machine is lost, which causes no event."""
        self._serf.roster.stop_listeners.append(listener)

    def is_active(self, name: str) -> bool:
        """Return True if a member is alive or leaving."""
        return self._serf.roster.is_active(name)

    def set_observer(self, observer: MemberObserver) -> None:
        self._serf.observer = observer

    @property
    def has_found_cluster(self) -> bool:
        """True once this node has a peer's clock for user events."""
        return self._serf.events.has_found_cluster

    @property
    def has_lost_all_others(self) -> bool:
        """True if the machines of all other members that have not left are lost, and there are such members."""
        roster = self._serf.roster
        failed = roster.departures.failed
        is_alone = len(failed) + len(roster.departures.left) + 1 == len(roster.table)
        return bool(failed) and is_alone and all(roster.table[name].is_lost for name in failed)

    @property
    def dropped_broadcasts(self) -> int:
        return self._serf.dropped_broadcasts

    def has_many_updates(self, now: float) -> bool:
        """Return True while members change their tags so often that this one should do so less."""
        return self._serf.update_rate.is_busy(now)

    def note_wall_offset(self, offset_s: float, now: float, out: list[Effect]) -> None:
        """Pass on the Unix time minus the monotonic time, before the snapshot is written."""
        self._serf.events.note_wall_offset(offset_s, now, out)
