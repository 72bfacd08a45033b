"""Reports the members that failed or left while this node was down.

No other node announces these departures again, and this node's handlers would otherwise go on treating them as members.
"""

from __future__ import annotations

from gossipd.core.effects import Effect
from gossipd.core.events import MEMBER_FAILED, MEMBER_JOIN
from gossipd.core.serf.members.departures import UNREPORTED, Departure, Stage
from gossipd.core.serf.members.roster import Roster
from gossipd.core.serf.timers import Timer, Timers
from gossipd.core.swim.memberlist import Memberlist
from gossipd.core.swim.table import LEFT, Member

SETTLE_S = 10.0
"""The wait between the first contact and the report. It covers the second push/pull, at most 5 s after a join."""

ALONE_MAX_S = 60.0
"""The wait before the report if no other member is found. The network may come up later than this node."""

POLL_INTERVAL_S = 1.0
"""The interval at which this node looks whether it has made its first contact."""


class MissedDepartures:
    """Adds the members in the snapshot to the roster as departed if they do not reappear.

    Such a member is listed as left if a peer says that it left, and as failed otherwise.
    """

    def __init__(self, memberlist: Memberlist, roster: Roster, timers: Timers) -> None:
        self._memberlist = memberlist
        self._roster = roster
        self._timers = timers
        self._started_at = 0.0

    def start(self, now: float) -> None:
        """Start to wait for the first contact, if any member of the snapshot may have to be reported."""
        self._started_at = now
        if self._unreported():
            self._timers.set(Timer.MISSED_DEPARTURES_POLL, now + POLL_INTERVAL_S)

    def poll(self, now: float, out: list[Effect]) -> None:
        """Schedule the report once another member is alive, or make it now if this node has been alone for too long."""
        if self._roster.anyone_else_alive():
            self._timers.set(Timer.MISSED_DEPARTURES_REPORT, now + SETTLE_S)
        elif now < self._started_at + ALONE_MAX_S:
            self._timers.set(Timer.MISSED_DEPARTURES_POLL, now + POLL_INTERVAL_S)
        else:
            self.report(now, out)

    def report(self, now: float, out: list[Effect]) -> None:
        """Add each member of the snapshot that has not been found to the roster, as failed or left.

        Members that had only stopped for a while are skipped, as they are expected back.
        """
        if self._roster.leaving:
            return
        for entry in self._unreported():
            member = entry.to_member(now)
            if self._is_renamed(entry):
                member.state = LEFT
            last_event = MEMBER_JOIN if entry.stage is Stage.WAS_ALIVE else MEMBER_FAILED
            self._roster.add_departed(member, last_event, now, out)

    def awaited(self) -> list[Member]:
        """Return records for the members that were alive when this node stopped, and whose fate is not known yet."""
        entries = self._roster.departures.at(Stage.WAS_ALIVE).values()
        return [entry.to_member(entry.since) for entry in entries if not self._is_renamed(entry)]

    def _unreported(self) -> list[Departure]:
        return [entry for entry in self._roster.departures if entry.stage in UNREPORTED]

    def _is_renamed(self, entry: Departure) -> bool:
        """Return True if a member with another name is up at this member's address."""
        return self._memberlist.members.is_up_at(entry.address)
