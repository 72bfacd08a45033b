"""Broadcasts this node's verdicts (table.py). Every push/pull has all of them, which repairs losses.

They travel in Serf's ping query, under the extra key "Log", as the entries of shared_log.py do. Members run their
checks at the same moment, so a common fault would fill the queue that users' queries need too. The senders therefore
spread out, and all of them together keep to one rate.
"""

from __future__ import annotations

from math import inf

from gossipd.core.effects import Effect
from gossipd.core.serf.shared import Component, SharedState
from gossipd.core.serf.shared_log import SharedLog
from gossipd.core.timers import TokenBucket
from gossipd.core.verdicts.table import KEPT_S, VerdictTable

KIND = "verdicts"
MESSAGE_BYTES_MAX = 600  # Further rows are added to a broadcast only up to this size, so that it fits a query.
MESSAGES_PER_S = 2.0
MESSAGES_AT_ONCE = 100
SPREAD_PER_MEMBER_S = 0.05
SPREAD_MAX_S = 20.0
PAUSE_S = 5.0  # A check that flaps causes no more broadcasts than one in this time.
REPEAT_S = KEPT_S / 4  # Push/pulls alone would not do where most members are Serf's agents.


class VerdictGossip(Component):
    def __init__(self, shared: SharedState, table: VerdictTable, shared_log: SharedLog) -> None:
        super().__init__(shared)
        self._verdicts = table
        self._shared_log = shared_log
        self._rate = TokenBucket(MESSAGES_PER_S, MESSAGES_AT_ONCE)
        self._sent_at = -inf
        table.listeners.append(self._schedule)
        shared_log.receivers[KIND] = self._receive

    def _receive(self, rows: bytes, now: float) -> None:
        self._rate.take(now)
        self._verdicts.merge_rows(rows.split(b"\n"), now)

    def _schedule(self, now: float) -> None:
        if self._verdicts.unsent and not self._timers.is_set(self._send):
            spread_s = min(SPREAD_PER_MEMBER_S * self._memberlist.up_count(), SPREAD_MAX_S)
            self._timers.set(max(now, self._sent_at + PAUSE_S) + self._rng.uniform(0, spread_s), self._send)
        if self._verdicts:
            self._timers.set_if_idle(now + REPEAT_S, self._repeat)

    def _repeat(self, now: float, out: list[Effect]) -> None:
        self._verdicts.expire(now)
        self._verdicts.unsent |= dict.fromkeys(one.id for one in self._verdicts.own_failures())
        self._schedule(now)

    def _send(self, now: float, out: list[Effect]) -> None:
        self._sent_at = now
        while self._verdicts.unsent and self._rate.take(now):
            if rows := self._take_rows(now):
                self._shared_log.send(KIND, b"\n".join(rows), now, out)
        self._schedule(now)

    def _take_rows(self, now: float) -> list[bytes]:
        rows: list[bytes] = []
        for id in [*self._verdicts.unsent]:
            if verdict := self._verdicts.get(self._local_name, id):
                row = self._verdicts.row(verdict, now)
                if rows and sum(map(len, [*rows, row])) > MESSAGE_BYTES_MAX:
                    break
                rows.append(row)
            del self._verdicts.unsent[id]
        return rows
