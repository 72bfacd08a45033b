"""Reports the members that failed or left while this node was down.

No other node announces these departures again, and this node's handlers would otherwise go on treating them as members.
"""

from __future__ import annotations

from collections.abc import Container, Iterator

from gossipd.core.addresses import Address, pack_ip
from gossipd.core.effects import Effect
from gossipd.core.events import MEMBER_FAILED, MEMBER_JOIN
from gossipd.core.serf.members.roster import Roster
from gossipd.core.serf.snapshot import RestoredState
from gossipd.core.serf.timers import Timer, Timers
from gossipd.core.swim.causes import MISSED_DEPARTURE_REASON, Cause
from gossipd.core.swim.memberlist import Memberlist
from gossipd.core.swim.table import LEFT, Member, Status

SETTLE_S = 10.0
"""The wait between the first contact and the report. It covers the second push/pull, at most 5 s after a join."""

ALONE_MAX_S = 60.0
"""The wait before the report if no other member is found. The network may come up later than this node."""

POLL_INTERVAL_S = 1.0
"""The interval between checks for the first contact."""


class MissedDepartures:
    """Adds the members in the snapshot to the roster as departed if they do not reappear.

    Such a member is listed as left if a peer says that it left, and as failed otherwise.
    """

    def __init__(self, restored: RestoredState, memberlist: Memberlist, roster: Roster, timers: Timers) -> None:
        self._restored = restored
        self._memberlist = memberlist
        self._roster = roster
        self._timers = timers
        self._started_at = 0.0
        self._may_await = True  # This is False once all members have reappeared or have been reported.

    def start(self, now: float) -> None:
        """Start to wait for the first contact, if the snapshot has alive or failed members."""
        self._started_at = now
        if self._restored.alive or self._restored.tags:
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
        """Add each member of the snapshot that is still missing to the roster, as failed or left.

        Members that had only stopped for a while are skipped, as they are expected back. They have no entry in `tags`.
        """
        restored = self._restored
        roster = self._roster
        self._may_await = False
        if roster.leaving:
            return
        for name in self._missing_names():
            address = restored.peer_address(name)
            was_alive = name in restored.alive
            if address is None or not (was_alive or name in restored.tags):
                continue
            record = _departed_record(name, address, restored.tags.get(name, b""), now)
            if self._memberlist.members.is_up_at(address):  # The machine has another name now.
                record.state = LEFT
            roster.add_departed(record, MEMBER_JOIN if was_alive else MEMBER_FAILED, now, out)

    def unlisted(self, searched_names: Container[str]) -> Iterator[Member]:
        """Return records for the members of the snapshot that are now in `searched_names` and not in the roster.

        Each record is created only when the iteration reaches it.
        """
        names = [name for name in self._missing_names() if name in searched_names]
        return filter(None, map(self._unlisted_record, names))

    def awaited(self) -> list[Member]:
        """Return records for the members that were alive when this node stopped, and whose fate is not known yet."""
        if not self._may_await:
            return []
        records = (self._unlisted_record(name) for name in self._missing_names() if name in self._restored.alive)
        awaited = [record for record in records if record and not self._memberlist.members.is_up_at(record.address)]
        self._may_await = bool(awaited)
        return awaited

    def _missing_names(self) -> list[str]:
        """Return the names of the members of the snapshot that are neither in the roster nor pruned."""
        roster = self._roster
        names = self._restored.alive | self._restored.failed
        return [name for name in names if name not in roster.table and name not in roster.pruned]

    def _unlisted_record(self, name: str) -> Member | None:
        """Return a record for a member of the snapshot, or None if the snapshot knows too little about it.

        The record has the status left if the member had stopped for a while, and failed otherwise. In both cases the
        status dates from this node's start.
        """
        restored = self._restored
        address = restored.peer_address(name)
        if address is None:
            return None
        if name in restored.stopped:
            meta = restored.stopped[name]
            status = Status.LEFT
        elif name in restored.alive or name in restored.tags:
            meta = restored.tags.get(name, b"")
            status = Status.FAILED
        else:
            return None
        record = _departed_record(name, address, meta, self._started_at)
        record.set_status(status, self._started_at)
        return record


def _departed_record(name: str, address: Address, meta: bytes, now: float) -> Member:
    """Create a record for a member that is known only from the snapshot.

    Its incarnation is 0, which tells other code that the time of the departure is unknown.
    """
    record = Member(name, pack_ip(address[0]), address[1], meta, bytes(6), now)
    record.reason = MISSED_DEPARTURE_REASON
    record.cause = Cause.MISSED_DEPARTURE
    return record
