"""Connects the components that keep the member list, and passes each change of the roster on to them."""

from __future__ import annotations

from collections.abc import Callable

from gossipd.core.effects import INFO, Effect, Notice
from gossipd.core.events import MEMBER_REAP, MEMBER_UPDATE
from gossipd.core.serf.coordinates import Coordinates
from gossipd.core.serf.events.coalesce import MemberCoalescer
from gossipd.core.serf.events.user_events import JoinEventBuffer
from gossipd.core.serf.local_node import LocalNode, SaveTags
from gossipd.core.serf.members.address_change import AddressChange, OldNames
from gossipd.core.serf.members.lost_machines import LostMachines
from gossipd.core.serf.members.missed_departures import MissedDepartures
from gossipd.core.serf.members.rejoin import Rejoiner
from gossipd.core.serf.members.roster import Change, OnChange, Roster
from gossipd.core.serf.messages import LeaveIntent
from gossipd.core.serf.shared import Component, SharedState
from gossipd.core.serf.snapshot.restored_state import DepartureTime
from gossipd.core.serf.tags import KeptTags
from gossipd.core.serf.update_rate import UpdateRate
from gossipd.core.swim.table import Status


class Members(Component):
    """The roster, and all that follows from its changes. `flush_events` is as for `LocalNode`."""

    def __init__(
        self,
        shared: SharedState,
        save_tags: SaveTags,
        join_buffer: JoinEventBuffer,
        flush_events: Callable[[list[Effect]], None],
        on_change: OnChange,
    ) -> None:
        super().__init__(shared)
        config = shared.config
        self._on_change = on_change
        self.coordinates = Coordinates(self._local_name, shared.rng, config.coordinates)
        self.roster = Roster(shared, self.coordinates, self._on_roster_change)
        self.local_node = LocalNode(shared, self.roster, save_tags, join_buffer, flush_events)
        self.address_change = AddressChange(shared, self.roster)
        self.old_names = OldNames(shared, self.roster)
        self.rejoiner = Rejoiner(shared, self.roster, self.local_node)
        self.missed_departures = MissedDepartures(shared, self.roster)
        self._lost_machines = LostMachines(shared, self.roster)
        self.update_rate = UpdateRate()
        self.coalescer = MemberCoalescer(
            config.member_period_s, config.member_quiescent_s, self._local_name, shared.timers, shared.snapshot
        )
        # The daemon reads the services in the snapshot before `start` has made records of its members.
        self._restored_tags = KeptTags((self._restored.tags | self._restored.stopped).items())

    def start(self, now: float, out: list[Effect]) -> None:
        """Start to rejoin the members in the snapshot, and to look for this node's former address and names."""
        self.roster.start(now)
        self.address_change.start(now, out)
        cluster = self._memberlist.config.cluster
        if self._restored.is_from_other_cluster(cluster):
            text = (
                f"not rejoining the members in the snapshot: they belong to cluster {self._restored.cluster}, "
                f"and this node is now in cluster {cluster}"
            )
            out.append(Notice(INFO, text))
        restored = self._restored.departures(self._local_name, now)
        self.old_names.start(restored)
        self.rejoiner.start(restored, now)
        self.missed_departures.start(now)
        self._restored_tags.clear()

    def move_to(self, addr: bytes, port: int, now: float, out: list[Effect]) -> None:
        """Move this node to a new address, and retry all missing members at once. `addr` has 4 or 16 raw bytes."""
        self.address_change.move_to(addr, port, now, out)
        self.rejoiner.retry_all(now)

    def on_leave_intent(self, intent: LeaveIntent, encoded: bytes, now: float, out: list[Effect]) -> bool:
        """Apply a received leave intent. Return True if it is new and must be rebroadcast."""
        name = intent.node
        self.roster.apply_stop(name, intent.stop._replace(ltime=intent.ltime), now)
        is_new = self.roster.apply_leave_intent(
            name, intent.ltime, now, out, prune=intent.prune, returns=intent.returns
        )
        if intent.prune:
            if self.roster.departures.is_unlisted(name):
                self.roster.prune_departed(name, intent.ltime, now, out)
            member = self._memberlist.members.get(name)
            if is_new and member is not None and member.is_up:  # A direct copy lets it refute the prune in time.
                self._memberlist.send_user(member.address, encoded, out)
        return is_new

    def _on_roster_change(self, change: Change, now: float, out: list[Effect]) -> None:
        """Pass a change to the rejoiner, the snapshot, the coalescer, which makes it an event, and `on_change`.

        If this node is leaving and no other member is alive any more, stop waiting for the leave to be broadcast.
        """
        if change.kind == MEMBER_UPDATE:
            self.update_rate.record(now)
        self.rejoiner.on_member_change(change, now)
        self._record_in_snapshot(change)
        self._lost_machines.on_member_change(change, now)
        if self.roster.leaving and not self.roster.anyone_else_alive():
            self.local_node.skip_leave_broadcast(now)
        if not change.member.is_secondhand:
            self.coalescer.add(change, now, out)
        self._on_change(change, now, out)

    def _record_in_snapshot(self, change: Change) -> None:
        member = change.member
        departures = self.roster.departures
        expected_back = bool(member.stop) or member.name in self.roster.returning or member.name in departures.searched
        if change.kind == MEMBER_REAP and change.status is Status.LEFT:
            expected_back = False  # Otherwise each start would begin another search.
        is_dated = any(member.name in view for view in (departures.failed, departures.left, departures.missing))
        time = (
            DepartureTime(member.since, member.incarnation, member.is_secondhand, member.is_lost) if is_dated else None
        )
        if change.kind == MEMBER_UPDATE and member.status is Status.ALIVE and member.name != self._local_name:
            self._snapshot.record_peer_update(member.name, member.address, member.meta)
        else:
            self._snapshot.record_member(change.kind, member.name, member.address, member.meta, expected_back, time)
        # The snapshot has a leaving member as alive, so its leave must still count as news after a restart.
        status_ltime = member.ltime - 1 if member.status is Status.LEAVING else member.ltime
        self._snapshot.record_status_time(member.name, status_ltime)
        if member.status is Status.LEFT:
            self._snapshot.record_stop(member.name, member.last_stop, member.since)
