"""Keeps a node that has been away from spreading departed members that the cluster has dropped in the meantime.

Ages and prunes prevent that for a few days. A node that has been off or suspended for longer, however, takes all
members that it misses for recent failures, and the ages that it has may be too low.

The record of a member that the sender knows only from before an absence is therefore flagged as *stale*. Each node
also keeps one Lamport time, the *horizon*, which lies above the status times of all members that it has dropped.

* A receiver ignores a stale record below its horizon.
* A sender withholds a departure that it has not seen, if a peer lacks the member and has a horizon above it.
* A node adopts a peer's horizon once it knows all members that the peer knows.
"""

from __future__ import annotations

from collections.abc import Callable
from math import inf

from gossipd.core.serf.members.departures import UNREPORTED
from gossipd.core.serf.members.roster import Roster
from gossipd.core.serf.messages import PushPullState
from gossipd.core.serf.shared import Component, SharedState

ABSENCE_S = 3600.0
"""This long without a push/pull counts as an absence, as every restart does. Shorter reap timeouts lower it."""


class StaleDepartures(Component):
    """Follows the members from before this node's last absence. `suspended_s` is that of `Node`."""

    def __init__(self, shared: SharedState, roster: Roster, suspended_s: Callable[[], float]) -> None:
        super().__init__(shared)
        self._roster = roster
        self._departures = roster.departures
        self._suspended_s = suspended_s
        self._merged_at = inf  # The time of the last push/pull, and the result of `suspended_s` then.
        self._last_suspended_s = -inf
        self.names: set[str] = set()  # No peer has listed these as alive since the absence.
        self.withheld: set[str] = set()
        self._unseen: set[str] = set()  # Those of `names` whose departure this node had not seen by then.

    def horizon(self) -> int:
        """Return the horizon to send. It is 0 while members of the snapshot are still missing from the list."""
        return 0 if any(map(self._departures.at, UNREPORTED)) else self._snapshot.horizon

    def review_absence(self, now: float) -> None:
        """Count all members as stale if this node has been away. Call this before each use of `names`."""
        limit_s = min(ABSENCE_S, self._config.tombstone_timeout_s, self._config.reconnect_timeout_s)
        if max(now - self._merged_at, self._suspended_s() - self._last_suspended_s) > limit_s:
            known = {entry.name: entry for entry in self._departures} | self._table
            self.names = set(known)
            seen = {one.name for one in self._departures if known[one.name].incarnation and one.since < self._merged_at}
            self._unseen |= self.names - seen

    def on_peer_list(self, state: PushPullState, now: float) -> None:
        """Compare this node's members with those of a peer, whose records have been added."""
        self._merged_at = now
        self._last_suspended_s = self._suspended_s()
        listed = {*state.status_ltimes, *(record.name for record in state.departures)}
        departed = {*state.left, *(state.failed or ())}
        for name in sorted(self.names):
            known = self._table.get(name) or self._departures.get(name)
            if not known or (self._roster.is_active(name) and name in state.status_ltimes and name not in departed):
                self.names.remove(name)
            elif name in self._unseen and name not in listed and known.ltime < state.horizon:
                self.withheld.add(name)
        self._unseen &= self.names
        self.withheld &= self.names
        is_higher = self._snapshot.horizon < state.horizon <= self._clocks.member.time
        if is_higher and all(name in self._table or name in self._departures for name in listed):
            self._snapshot.raise_horizon(state.horizon)
