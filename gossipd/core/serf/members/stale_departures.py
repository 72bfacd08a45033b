"""Keeps a node that has been away from spreading departed members that its cluster has dropped, or has never had.

Ages and prunes prevent that for a few days. A node that has been off or suspended for longer, or was moved here from
another cluster, takes all members that it misses for recent failures.

The rule is that **a node that returns *withholds* each former member that its peer does not know, although the peer
would know it if it were a member.** It still lists such a member, but neither passes it on nor sends alerts about it.

* A node has been away if it has restarted, if it has had no push/pull for a long time, or if a peer's list shows so.
  The last is all that a virtual machine whose clocks have stood still can go by.
* Each node keeps one Lamport time, the *horizon*, which lies above the status times of all members that it has
  dropped. A peer accounts for the members below its horizon.
* A cluster of strangers accounts for all members, if this node has restarted with another key to reach it.

A node sends its list before it sees that of the peer. It therefore sends no records in the first push/pull with
another key, and flags a record as *stale* if it knows the member only from before an absence. Below its own horizon, a
receiver ignores stale records, and all records of a peer with a lower horizon. It adopts a peer's horizon once it knows
all members that the peer knows.
"""

from __future__ import annotations

from collections.abc import Callable
from math import inf

from gossipd.core.effects import INFO, Effect, Notice
from gossipd.core.serf.members.departures import UNREPORTED, Departure, Stage
from gossipd.core.serf.members.roster import Roster
from gossipd.core.serf.messages import PushPullState
from gossipd.core.serf.shared import Component, SharedState
from gossipd.model.health.troubles import first_few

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
        self._last_ltime = 0  # The member clock then.
        self._last_known = {*shared.restored.alive, *shared.restored.failed, *shared.restored.left}
        self._names: set[str] = set()  # No peer has listed these as alive since the absence.

    def horizon(self) -> int:
        """Return the horizon to send. It is 0 while members of the snapshot are still missing from the list."""
        return 0 if any(map(self._departures.at, UNREPORTED)) else self._snapshot.horizon

    def may_send(self, entry: Departure) -> bool:
        return not self._snapshot.is_rekeyed and entry.name not in self._snapshot.withheld

    def is_stale(self, entry: Departure) -> bool:
        # A missing member may have left beyond a partition, and have been reaped there.
        return entry.name in self._names or entry.stage is Stage.MISSING

    def review_absence(self, now: float) -> None:
        """Note an absence that the clocks show. Call this before `is_stale` and `on_peer_list`."""
        limit_s = min(ABSENCE_S, self._config.tombstone_timeout_s, self._config.reconnect_timeout_s)
        if max(now - self._merged_at, self._suspended_s() - self._last_suspended_s) > limit_s:
            self._note_absence()

    def _note_absence(self) -> None:
        self._names = {*self._table, *(entry.name for entry in self._departures)} - {self._local_name}

    def on_peer_list(self, state: PushPullState, now: float, out: list[Effect]) -> None:
        """Compare this node's members with those of a peer, whose records have been added."""
        recorded = {record.name for record in state.departures}
        listed = {*state.status_ltimes, *recorded} - {self._local_name}
        alive = _live_members(state)
        has_missed_something = self._local_name not in alive or state.horizon > self._last_ltime
        if has_missed_something and not listed.isdisjoint(self._last_known):
            self._note_absence()
        self._names = {name for name in self._names if name in self._table or name in self._departures}
        self._names -= {name for name in alive & self._names if self._roster.is_active(name)}
        unknown = self._names - listed
        if not self.has_moved(state):
            unknown = {name for name in unknown if self._status_ltime(name) < state.horizon}
        self._withhold(unknown | ((self._names & self._snapshot.withheld) - recorded), out)
        if self._snapshot.is_rekeyed and state.has_live_member_besides(self._local_name):
            self._snapshot.set_rekeyed(False)
            self._memberlist.gossiper.catch_up(now)  # The peer has got no records yet.
        self._remember(state, listed, now)

    def has_moved(self, state: PushPullState) -> bool:
        """Return True if a new key has led this node to a cluster with strangers. A lone new node is no cluster."""
        peers = _live_members(state) - {self._local_name} if self._snapshot.is_rekeyed else set()
        return not peers <= self._last_known and (len(peers) > 1 or state.horizon > 0)

    def _status_ltime(self, name: str) -> int:
        known = self._table.get(name) or self._departures.get(name)
        return known.ltime if known else 0

    def _withhold(self, names: set[str], out: list[Effect]) -> None:
        if new := sorted(names - self._snapshot.withheld):
            text = "the cluster does not know these former members: sending no news or alerts about them"
            out.append(Notice(INFO, f"{text} names={first_few(new)!r}"))
        self._snapshot.record_withheld(names)

    def _remember(self, state: PushPullState, listed: set[str], now: float) -> None:
        """Keep what the next comparison needs, and adopt the peer's horizon."""
        self._merged_at = now
        self._last_suspended_s = self._suspended_s()
        self._last_ltime = self._clocks.member.time
        self._last_known = listed.union(self._table)
        is_higher = self._snapshot.horizon < state.horizon <= self._clocks.member.time
        if is_higher and all(name in self._table or name in self._departures for name in listed):
            self._snapshot.raise_horizon(state.horizon)


def _live_members(state: PushPullState) -> set[str]:
    return state.status_ltimes.keys() - {*state.left, *(state.failed or ())}
