"""Members that went while this node was down. Nobody else reports them, and scripts still count them as members."""

from __future__ import annotations

from collections.abc import Container, Hashable

from gossipd.core.addresses import Address, pack_ip
from gossipd.core.effects import Effect
from gossipd.core.events import MEMBER_FAILED, MEMBER_JOIN
from gossipd.core.serf.roster import Roster
from gossipd.core.serf.snapshot import RestoredState
from gossipd.core.swim.memberlist import Memberlist
from gossipd.core.swim.table import LEFT, Member, Status
from gossipd.core.timers import TimerQueue
from gossipd.core.troubles import GONE

SETTLE_S = 10.0  # after the first contact: a second push/pull follows a join after 5 s at most
ALONE_MAX_S = 60.0  # the network may be up later than this node
LOOK_PAUSE_S = 1.0


class MissedDepartures:
    """Lists the members of the snapshot that are not found again: as left if another member says so, else as failed."""

    def __init__(
        self, restored: RestoredState, lower: Memberlist, roster: Roster, timers: TimerQueue[Hashable]
    ) -> None:
        self._restored, self._memberlist, self._roster, self._timers = restored, lower, roster, timers
        self._started = self._alone_until = 0.0

    def start(self, now: float) -> None:
        self._started, self._alone_until = now, now + ALONE_MAX_S
        if self._restored.alive or self._restored.tags:
            self._timers.set(self.look, now + LOOK_PAUSE_S)

    def look(self, now: float, out: list[Effect]) -> None:
        if self._roster.anyone_else_alive():
            self._timers.set(self.report, now + SETTLE_S)
        elif now < self._alone_until:
            self._timers.set(self.look, now + LOOK_PAUSE_S)
        else:
            self.report(now, out)

    def report(self, now: float, out: list[Effect]) -> None:
        """Those that only stopped for a while have no tags, and are expected back."""
        restored, roster = self._restored, self._roster
        if roster.leaving:
            return
        for name, address in restored.peers("").items():
            was_alive = name in restored.alive
            if name in roster.table or name in roster.pruned or not (was_alive or name in restored.tags):
                continue
            record = _record(name, address, restored.tags.get(name, b""), now)
            if self._memberlist.members.is_up_at(address):  # it has another name now
                record.state = LEFT
            roster.missing(record, MEMBER_JOIN if was_alive else MEMBER_FAILED, now, out)

    def unlisted(self, searched: Container[str]) -> list[Member]:
        """The members that are still `searched` for and not in the table: as left since the start if they stopped for a
        while, else as failed."""
        restored, found = self._restored, []
        for name, address in restored.peers("").items():
            if name not in searched or name in self._roster.table or name in self._roster.pruned:
                continue
            if name in restored.stopped:
                meta, status = restored.stopped[name], Status.LEFT
            elif name in restored.alive or name in restored.tags:
                meta, status = restored.tags.get(name, b""), Status.FAILED
            else:
                continue
            found.append(_record(name, address, meta, self._started))
            found[-1].set_status(status, self._started)
        return found


def _record(name: str, address: Address, meta: bytes, now: float) -> Member:
    """Its incarnation is 0, by which others know that the time when it went is unknown."""
    record = Member(name, pack_ip(address[0]), address[1], meta, bytes(6), now)
    record.reason = GONE
    return record
