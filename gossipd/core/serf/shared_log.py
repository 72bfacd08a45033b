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
from gossipd.core.serf.job_table import JobState, JobTable, encode_row
from gossipd.core.serf.messages import PING, QueryMessage
from gossipd.core.serf.queries.sender import Queries
from gossipd.core.timers import TokenBucket
from gossipd.errors import CommandError
from gossipd.model.health.history import ALERT, JOB

JOB_STATE = "job-state"  # This kind is a row of the job table, and no entry.
TEXT_BYTES_MAX = 600  # A longer text is cut, so that it fits a query.
ENTRIES_PER_S = 0.5
ENTRIES_AT_ONCE = 50
"""A node neither sends nor accepts entries beyond this rate. Its own log still has all of its own."""


class LogEntry(NamedTuple):
    member: str
    kind: str
    text: str  # It follows the name of the member, and has no secrets.


class SharedLog:
    """Passes the entries of all members to the `listeners`."""

    def __init__(self, local_name: str, queries: Queries, jobs: JobTable) -> None:
        self.listeners: list[Callable[[LogEntry], None]] = []
        self._local_name = local_name
        self._queries = queries
        self._jobs = jobs
        self._rows_sent = TokenBucket(ENTRIES_PER_S, ENTRIES_AT_ONCE)
        self._sent = TokenBucket(ENTRIES_PER_S, ENTRIES_AT_ONCE)
        self._received = TokenBucket(ENTRIES_PER_S, ENTRIES_AT_ONCE)

    def write_locally(self, kind: str, text: str) -> None:
        self._deliver(LogEntry(self._local_name, kind, text))

    def write(self, kind: str, text: str, now: float, out: list[Effect]) -> None:
        self.write_locally(kind, text)
        if self._sent.take(now):
            self._send(kind, to_bytes(text)[:TEXT_BYTES_MAX], now, out)

    def change_job(self, name: str, news: JobState, now: float, out: list[Effect]) -> None:
        """Merge a change into the job table, and broadcast it if it is one."""
        if self._jobs.merge(name, news, now) and self._rows_sent.take(now):
            self._send(JOB_STATE, encode_row(name, news), now, out)

    def _send(self, kind: str, text: bytes, now: float, out: list[Effect]) -> None:
        with suppress(CommandError):  # The settings may allow no query of this size.
            self._queries.send(StartQuery(PING), _ignore, _ignore, now, out, log=b"%b %b" % (kind.encode(), text))

    def receive(self, query: QueryMessage, now: float) -> None:
        kind, _, text = query.log.partition(b" ")
        entry = LogEntry(query.source_node, to_text(kind), text[:TEXT_BYTES_MAX].decode(errors="ignore"))
        if entry.kind == JOB_STATE:
            self._jobs.merge_rows([text], now)
        elif entry.member != self._local_name and entry.kind in (ALERT, JOB) and self._received.take(now):
            self._deliver(entry)

    def _deliver(self, entry: LogEntry) -> None:
        for listener in self.listeners:
            listener(entry)


def _ignore(answer: object, now: float, out: list[Effect]) -> None:
    pass
