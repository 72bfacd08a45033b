"""Fetches the page's data on behalf of all tabs, so that the load on the daemon does not depend on their number.

The daemon's state is never cached. A request joins the fetch that is under way, or else starts the next one, which may
have to wait for its turn. Tabs that were served together poll together from then on.

The daemon and the journal are each read in a thread, at most one at a time, so neither can hold up a reply by hanging.
"""

from __future__ import annotations

import gzip
from collections.abc import Callable, Sequence
from concurrent.futures import Future, wait
from functools import partial
from threading import Lock, Thread
from time import monotonic, sleep
from typing import NamedTuple, TypeVar

from gossipd.client.blocking import ClientError
from gossipd.ctl.cli.arguments import Arguments
from gossipd.ctl.commands.web.cluster import Cluster
from gossipd.ctl.commands.web.data import Json, page_data
from gossipd.ctl.commands.web.history import History
from gossipd.ctl.commands.web.sources import Change, Reading, read_changes, read_daemon
from gossipd.ctl.text.output import encode_json

FETCH_INTERVAL_S = 1.0  # the shortest time between the starts of two fetches
FETCH_WAIT_S = 3.0  # how long a request waits for a fetch that has started
JOURNAL_WAIT_S = 0.5  # how long a fetch waits for the journal, before it uses the events that were read last
JOURNAL_INTERVAL_S = 60.0  # how often the journal is read while the cluster does not change
JOURNAL_LAG_S = 5.0  # the journal is read again this long after a change, because its entries may arrive late
GZIP_LEVEL = 6  # higher levels take several times as long, and save almost nothing

T = TypeVar("T")


class Fetched(NamedTuple):
    """The result of one fetch: the page's data, the same as JSON, and that JSON compressed."""

    data: Json
    json: bytes
    gzipped_json: bytes


def compress(body: bytes) -> bytes:
    """Return `body` in the content encoding gzip."""
    return gzip.compress(body, GZIP_LEVEL)


class Feed:
    """The source of the page's data. Any thread may use it. Each fetch continues the `history`."""

    def __init__(self, arguments: Arguments, history: History) -> None:
        self._arguments = arguments
        self._history = history
        self._journal = JournalCache(arguments, history.changes)
        self._lock = Lock()
        self._fetch: Future[Fetched] | None = None
        self._starts_at = monotonic() - FETCH_INTERVAL_S

    def next_fetch(self) -> Future[Fetched]:
        """Return a fetch that had not finished when this method was called."""
        with self._lock:
            if self._fetch is None or self._fetch.done():
                self._starts_at = max(monotonic(), self._starts_at + FETCH_INTERVAL_S)
                self._fetch = _in_thread(self._run_fetch)
            return self._fetch

    def current(self) -> Fetched:
        """Return the current data. Raises ClientError if the daemon cannot be reached, or takes too long."""
        fetch = self.next_fetch()
        if not wait([fetch], self._delay_s() + FETCH_WAIT_S).done:
            raise ClientError(f"gossipd has not responded for {monotonic() - self._starts_at:.0f} s")
        return fetch.result()

    def _delay_s(self) -> float:
        """Return the time until the latest fetch may start."""
        return max(self._starts_at - monotonic(), 0.0)

    def _run_fetch(self) -> Fetched:
        sleep(self._delay_s())
        reading = read_daemon(self._arguments)
        cluster = Cluster(reading, self._history.cluster)
        self._history = History(cluster, self._journal.changes(reading), self._history)
        data = page_data(self._history, self._arguments.text("since"))
        body = encode_json(data, for_terminal=False).encode()
        return Fetched(data, body, compress(body))


class JournalCache:
    """The journal's events. Reading them costs more than the rest of a fetch, so it is done only when necessary."""

    def __init__(self, arguments: Arguments, changes: Sequence[Change]) -> None:
        self._arguments = arguments
        self._changes = changes
        self._read: Future[list[Change]] | None = None
        self._next_read_at = 0.0
        self._state: object = None

    def changes(self, reading: Reading) -> Sequence[Change]:
        """Return the events, and read them again if the members or the troubles have changed, or it is time."""
        state = (
            [(one.cause, one.subjects, one.state, one.members) for one in reading.health.troubles],
            [silence.id for silence in reading.health.silences],
            [(one.name, one.shown_status, one.incarnation) for one in reading.members],
        )
        if self._read is None and (state != self._state or monotonic() >= self._next_read_at):
            self._next_read_at = monotonic() + (JOURNAL_INTERVAL_S if state == self._state else JOURNAL_LAG_S)
            self._state = state
            self._read = _in_thread(partial(read_changes, self._arguments, silent=True))
            wait([self._read], JOURNAL_WAIT_S)
        if self._read is not None and self._read.done():
            finished = self._read
            self._read = None
            self._changes = finished.result()
        return self._changes


def _in_thread(function: Callable[[], T]) -> Future[T]:
    """Start `function` in a thread that, unlike those of an executor, does not delay the exit of the process."""
    future: Future[T] = Future()

    def run() -> None:
        try:
            future.set_result(function())
        except Exception as error:
            future.set_exception(error)

    Thread(target=run, daemon=True).start()
    return future
