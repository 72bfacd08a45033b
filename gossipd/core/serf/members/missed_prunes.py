"""Repeats the prunes that a Serf agent has missed.

A node that was partitioned while a member was forgotten still lists the member when it comes back. Its first push/pull
with a node that has pruned the member reveals this, and that node broadcasts the prune again. gossipd reads the prunes
in the push/pull instead.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping

from gossipd.core.effects import INFO, Effect, Notice
from gossipd.core.serf.members.roster import Roster
from gossipd.core.serf.shared import Component, SharedState

PRUNE_AGAIN_MAX = 100
"""The number of members that are pruned again in one round. Others follow after later push/pulls."""

PRUNE_AGAIN_DELAY_S = 2.0
"""A prune is repeated after a random delay of one to two times this value.

If the member is in fact alive, the delay gives it time to join. The delay is random so that, if several nodes noticed
the same member, one of them goes first.
"""


class MissedPrunes(Component):
    """Compares the lists of peers with the members that this node has pruned."""

    def __init__(self, shared: SharedState, roster: Roster) -> None:
        super().__init__(shared)
        self._roster = roster
        self._missed: dict[str, int] = {}  # The names to prune again, with the Lamport time of the last prune.

    def on_peer_list(self, status_ltimes: Mapping[str, int], left: Collection[str], now: float) -> None:
        """Schedule another prune for each pruned member that a peer still lists, unless the peer saw it join later.

        The arguments come from the peer's push/pull: the status times of its members, and the names of those that left.
        """
        for name, pruned in self._roster.pruned.items():
            if len(self._missed) >= PRUNE_AGAIN_MAX:
                break
            if name in status_ltimes and (name in left or status_ltimes[name] <= pruned.ltime):
                self._missed[name] = pruned.ltime
        if self._missed and not self._timers.is_set(self._prune_again):
            self._timers.set(now + PRUNE_AGAIN_DELAY_S * (1 + self._rng.random()), self._prune_again)

    def _prune_again(self, now: float, out: list[Effect]) -> None:
        """Broadcast the missed prunes again, unless the member has joined or another node has pruned it again."""
        missed = self._missed
        self._missed = {}
        for name, ltime in missed.items():
            pruned = self._roster.pruned.get(name)
            if pruned is not None and pruned.ltime == ltime:
                out.append(Notice(INFO, f"a node that was cut off still listed a pruned member, pruning again {name=}"))
                self._roster.broadcast_leave_intent(name, now, out, prune=True)
