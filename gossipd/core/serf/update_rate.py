"""Measures how fast the members of the cluster change their tags, so that this node can hold back its own changes."""

from __future__ import annotations

from math import inf

UPDATES_PER_S = 20.0
"""The rate that the whole cluster should not exceed for long. Each member forwards every update about 16 times."""
UPDATES_BURST = 40
"""This many updates may come at once."""
DEBT_MAX_S = 10.0
"""The cluster counts as busy for at most this long after its last update."""


class UpdateRate:
    """A token bucket for the updates of all members. Every member sees every update, so their buckets roughly agree."""

    def __init__(self) -> None:
        self._refilled_at = -inf  # The time at which the bucket will be full again.

    def record(self, now: float) -> None:
        """Take a token for an update of any member, also if there is none left."""
        refilled_at = max(self._refilled_at, now) + 1 / UPDATES_PER_S
        self._refilled_at = min(refilled_at, now + UPDATES_BURST / UPDATES_PER_S + DEBT_MAX_S)

    def is_busy(self, now: float) -> bool:
        """Return True if the bucket is empty."""
        return self._refilled_at > now + UPDATES_BURST / UPDATES_PER_S
