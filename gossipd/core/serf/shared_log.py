"""Tells all members what only this one has done, such as sending an alert, so that each has it in its history.

An entry travels in Serf's ping query, under the extra key "Log". Serf's agents only pass it on. A member that is down
at the time does not get it later. Changes of the job table travel in the same way.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from typing import NamedTuple

from gossipd.base.text import to_bytes, to_text
from gossipd.core.commands import StartQuery
from gossipd.core.effects import Effect
from gossipd.core.jobs.table import JobState, JobTable, encode_row
from gossipd.core.serf.messages import PING, QueryMessage
from gossipd.core.serf.queries.sender import Queries
from gossipd.core.timers import TokenBucket
from gossipd.errors import CommandError
from gossipd.model.health.history import ALERT, JOB

JOB_STATE = "job-state"  # This kind is a row of the job table, and no entry.
TEXT_BYTES_MAX = 600  # A longer text is cut, so that it fits a query.
ENTRIES_PER_S = 0.5
ENTRIES_AT_ONCE = 100
"""A node neither sends nor accepts entries of one kind beyond this rate. Its own log still has all of its own."""
ROWS_PER_S = 5.0
ROWS_AT_ONCE = 100  # Changes of the job table beyond this rate wait, and those of one job are then sent together.


class LogEntry(NamedTuple):
    member: str
    kind: str
    text: str  # It follows the name of the member, and has no secrets.


class SharedLog:
    """Passes the entries of all members to the `listeners`."""

    def __init__(self, local_name: str, queries: Queries, jobs: JobTable, has_peers: Callable[[], bool]) -> None:
        self.listeners: list[Callable[[LogEntry], None]] = []
        self.receivers: dict[str, Callable[[bytes, float], None]] = {}  # For further kinds, which are no entries.
        self._local_name = local_name
        self._queries = queries
        self._jobs = jobs
        self._has_peers = has_peers
        self.unsent_rows: dict[str, JobState] = {}
        self._rows_sent = TokenBucket(ROWS_PER_S, ROWS_AT_ONCE)
        self._sent = {kind: TokenBucket(ENTRIES_PER_S, ENTRIES_AT_ONCE) for kind in (ALERT, JOB)}
        self._received = {kind: TokenBucket(ENTRIES_PER_S, ENTRIES_AT_ONCE) for kind in (ALERT, JOB)}

    def write_locally(self, kind: str, text: str) -> None:
        self._deliver(LogEntry(self._local_name, kind, text))

    def write(self, kind: str, text: str, now: float, out: list[Effect]) -> None:
        self.write_locally(kind, text)
        if self._sent[kind].take(now):
            self.send(kind, to_bytes(text)[:TEXT_BYTES_MAX], now, out)

    def change_job(self, name: str, news: JobState, now: float, out: list[Effect]) -> None:
        """Merge a change into the job table, and broadcast it if it is one."""
        if self._jobs.merge(name, news, now):
            self.unsent_rows[name] = JobState._make(map(max, news, self.unsent_rows.get(name, news)))
            self.send_rows(now, out)

    def send_rows(self, now: float, out: list[Effect]) -> None:
        """Broadcast as many of the `unsent_rows` as the rate allows."""
        while self.unsent_rows and self._rows_sent.take(now):
            name = next(iter(self.unsent_rows))
            self.send(JOB_STATE, encode_row(name, self.unsent_rows.pop(name)), now, out)

    def send(self, kind: str, text: bytes, now: float, out: list[Effect]) -> None:
        """Broadcast one message. The caller limits the rate."""
        if not self._has_peers():  # It would stay in the queue. A member that arrives gets the rows by push/pull.
            return
        with suppress(CommandError):  # The settings may allow no query of this size.
            self._queries.send(StartQuery(PING), _ignore, _ignore, now, out, log=b"%b %b" % (kind.encode(), text))

    def receive(self, query: QueryMessage, now: float) -> None:
        kind, _, text = query.log.partition(b" ")
        entry = LogEntry(query.source_node, to_text(kind), text[:TEXT_BYTES_MAX].decode(errors="ignore"))
        if entry.kind == JOB_STATE:
            self._jobs.merge_rows([text], now)
        elif entry.member != self._local_name and entry.kind in self.receivers:
            self.receivers[entry.kind](text, now)
        elif entry.member != self._local_name and entry.kind in (ALERT, JOB) and self._received[entry.kind].take(now):
            self._deliver(entry)

    def _deliver(self, entry: LogEntry) -> None:
        for listener in self.listeners:
            listener(entry)


def _ignore(answer: object, now: float, out: list[Effect]) -> None:
    pass
