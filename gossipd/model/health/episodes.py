"""Counts how often something has failed, and decides how long it must work before it counts as repaired.

Alerts and `gossipctl status` share this rule, so that neither takes the pause in a crash loop for its end.
"""

from __future__ import annotations

from dataclasses import dataclass
from math import inf

QUIET_S = 10.0
"""A trouble is over when it has been absent for this long."""
MEMORY_S = 420.0
"""Episodes are counted as long as they, and the pauses between them, are shorter than this."""
EPISODES_UNSTEADY = 3
QUIET_PAUSES = 1.5
"""From this episode on, a trouble must also be absent for so many times its longest pause."""
UNSTEADY_QUIET_MAX_S = 180.0
"""That time has this limit unless the trouble is recurring."""
EPISODES_LASTING = 5
"""From this episode on, a trouble counts as present during its pauses. Fewer may be deploys."""
RELAPSE_QUIET_S = 300.0
"""A reported trouble that has returned after its end must be absent for this long, unless its pauses are regular."""
REGULAR_SPREAD = 1.25
"""The pauses of a lasting trouble are regular if the longest is at most so many times the shortest."""


@dataclass(slots=True)
class Episodes:
    """The recent history of one trouble, in monotonic seconds."""

    first_began: float
    began: float  # The start of the latest episode.
    ended: float | None = None
    count: int = 1
    shortest_pause_s: float = inf
    longest_pause_s: float = 0.0
    was_reported: bool = False
    has_relapsed: bool = False

    def end(self, now: float) -> None:
        self.ended = now
        if now >= self.began + MEMORY_S:
            self.first_began = self.began
            self.count = 1
            self.shortest_pause_s = inf
            self.longest_pause_s = 0.0
            self.has_relapsed = False

    def resume(self, now: float) -> None:
        """Begin another episode, unless one is in progress."""
        if self.ended is None:
            return
        pause_s = min(now - self.ended, MEMORY_S)
        if self.was_reported and self.is_over(now):
            self.has_relapsed = True
            self.first_began = now
            self.count = min(self.count, EPISODES_UNSTEADY - 1)  # A restart after the repair is no new crash loop.
        self.count += 1
        self.shortest_pause_s = min(self.shortest_pause_s, pause_s)
        self.longest_pause_s = max(self.longest_pause_s, pause_s)
        self.began = now
        self.ended = None

    @property
    def is_lasting(self) -> bool:
        return self.count >= EPISODES_LASTING

    @property
    def is_recurring(self) -> bool:
        return self.is_lasting or self.has_relapsed

    @property
    def quiet_s(self) -> float:
        """The time for which the trouble must be absent."""
        quiet_s = max(QUIET_S, QUIET_PAUSES * self.longest_pause_s)
        if not self.is_recurring:
            return min(quiet_s, UNSTEADY_QUIET_MAX_S) if self.count >= EPISODES_UNSTEADY else QUIET_S
        is_regular = self.is_lasting and self.longest_pause_s <= REGULAR_SPREAD * self.shortest_pause_s
        return max(quiet_s, RELAPSE_QUIET_S) if self.has_relapsed and not is_regular else quiet_s

    def is_over(self, now: float) -> bool:
        return self.ended is not None and now >= self.ended + self.quiet_s

    def is_forgotten(self, now: float) -> bool:
        """Return True if a further episode would count as the first."""
        return self.ended is not None and now >= self.ended + max(MEMORY_S, QUIET_PAUSES * self.quiet_s)
