"""Notices that this node's push/pulls keep breaking off, which the short connections of tests may not show."""

from __future__ import annotations

from collections import deque
from collections.abc import Mapping

from gossipd.core.addresses import Address
from gossipd.core.diagnosis.paths.judge import describe
from gossipd.core.diagnosis.paths.path import Path
from gossipd.core.diagnosis.rules import wording
from gossipd.core.failures import ExchangeFailure
from gossipd.core.swim.state import MemberStates
from gossipd.model.health.troubles import Trouble, TroubleCause, first_few

FAILURES_MIN = 3
FAILURES_KEPT = 8
"""So many failures in a row are a trouble, and so many are remembered."""


class FailedExchanges:
    """The push/pulls with live members that have broken off since the last one that succeeded."""

    def __init__(self, states: MemberStates, paths: Mapping[str, Path]) -> None:
        self._states = states
        self._paths = paths
        self._failures: deque[tuple[float, Address, ExchangeFailure]] = deque(maxlen=FAILURES_KEPT)

    def note(self, peer: Address, failure: ExchangeFailure | None, now: float) -> None:
        """Record the end of a push/pull that this node has started."""
        states = self._states
        if failure is None or states.probe_history.is_short_of_cpu(now):
            self._failures.clear()
        elif failure.is_cut and states.members.is_up_at(peer):
            self._failures.append((now, peer, failure))

    def troubles(self) -> list[Trouble]:
        """Return one trouble of this machine, unless a single member could be to blame. Otherwise return none."""
        # The failures with members about which a test has found out more are forgotten.
        explained = {path.address for path in self._paths.values() if path.finding}
        self._failures = deque((one for one in self._failures if one[1] not in explained), maxlen=FAILURES_KEPT)
        if len(self._failures) < FAILURES_MIN:
            return []
        members = self._states.members
        peers = {peer for _, peer, _ in self._failures}
        names = sorted(member.name for member in members.up if member.address in peers)
        if len(names) < (2 if members.up_count() > 2 else 1):
            return []
        since, _, failure = self._failures[0]
        reason = wording.EXCHANGES_FAIL.format(names=first_few(names), failure=describe(failure))
        return [Trouble(TroubleCause.TCP, (), since, reason, wording.CHECK_OWN_CONNECTIONS)]
