"""The state that all components of the Serf layer share, and their base class."""

from __future__ import annotations

from random import Random

from gossipd.core.effects import Effect
from gossipd.core.serf.broadcast_queues import Queues
from gossipd.core.serf.config import SerfConfig
from gossipd.core.serf.lamport import Clocks, LamportClock
from gossipd.core.serf.snapshot.recorder import Snapshot
from gossipd.core.serf.snapshot.restored_state import RestoredState
from gossipd.core.swim.memberlist import Memberlist
from gossipd.core.swim.table import Member
from gossipd.core.timers import Timers


class SharedState:
    """What members, user events and queries all build on. `restored` is the content of the snapshot at the start."""

    def __init__(self, config: SerfConfig, memberlist: Memberlist, rng: Random, restored: RestoredState) -> None:
        restored = restored.with_plausible_clocks()
        if restored.is_from_other_cluster(memberlist.config.cluster):
            restored.clear()
        self.config = config
        self.memberlist = memberlist
        self.rng = rng
        self.restored = restored
        self.snapshot = Snapshot(restored, memberlist.config.cluster)
        self.timers: Timers[Effect] = Timers()
        self.clocks = Clocks(
            member=LamportClock(restored.clock),
            event=LamportClock(restored.event_clock),
            query=LamportClock(restored.query_clock),
        )
        self.table: dict[str, Member] = {}  # All members by name, whatever their status. Only the roster changes it.
        self.queues = Queues(config, memberlist, self.clocks, self.table, self.timers)


class Component:
    """A part of the Serf layer. It inherits these names for the shared state, and no behaviour."""

    def __init__(self, shared: SharedState) -> None:
        self._config = shared.config
        self._memberlist = shared.memberlist
        self._local_name = shared.memberlist.config.name
        self._rng = shared.rng
        self._restored = shared.restored
        self._snapshot = shared.snapshot
        self._timers = shared.timers
        self._clocks = shared.clocks
        self._table = shared.table
        self._queues = shared.queues
