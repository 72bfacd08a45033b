"""Fetches the bodies of received queries that are large or signed, and then passes these queries to the handlers.

The *body* of a query is its payload and its signature. Gossip carries only a reference to it. To Serf's agents, such a
query looks like a ping, which they acknowledge and forward, and which runs nothing.

**Pacing.** The sender estimates how long it needs to serve all recipients, and states that time in the query as its
*spread*. Each recipient connects after a random part of it. If the sender or its network is slower than estimated, the
sender lets the connections wait for their turn, and the recipients allow for that in their deadline.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, replace

from gossipd.base.text import to_bytes
from gossipd.core.commands import Report, ScriptResult
from gossipd.core.effects import Effect, Emit
from gossipd.core.events import NOT_RUN_STATUS, QueryEvent
from gossipd.core.serf.blobs.blobs import Blobs, FetchFailure
from gossipd.core.serf.messages import QueryMessage, decode_body
from gossipd.core.serf.queries.results import ScriptReports
from gossipd.core.serf.shared import Component, SharedState
from gossipd.errors import WireError

AWAITED_MAX = 32
"""The number of bodies that a node waits for at once. Further queries fail."""

SPREAD_MAX_S = 300.0
"""A longer spread is shortened to this."""

SLOW_SENDER_SPREADS = 8
"""A fetch may take so many spreads longer than other exchanges, which is enough for a sender with 25 Mbit/s."""

RETRY_PAUSE_S = (0.5, 2.0)
RETRIES_S = 15.0
"""A failed fetch is repeated after a pause in this range, until so much time has passed since the first attempt."""


@dataclass(slots=True)
class _Awaited:
    """A received query whose body is missing."""

    event: QueryEvent  # It has neither payload nor signature yet.
    reference: bytes
    spread_s: float
    received_at: float
    retries_until: float


class BodyFetcher(Component):
    """Completes received queries that have a body. It reports to their senders until the handlers take over."""

    def __init__(
        self, shared: SharedState, reports: ScriptReports, blobs: Blobs, will_run_scripts: Callable[[QueryEvent], bool]
    ) -> None:
        super().__init__(shared)
        self._will_run_scripts = will_run_scripts
        self._reports = reports
        self._blobs = blobs
        self._awaited: dict[int, _Awaited] = {}  # By the query's local id.

    def receive(self, query: QueryMessage, event: QueryEvent, now: float, out: list[Effect]) -> None:
        """Schedule the fetch of the body of a query for which this node has a handler."""
        if len(self._awaited) >= AWAITED_MAX:
            self._fail(event, f"this member is already fetching {AWAITED_MAX} other queries", now, out)
            return
        spread_s = min(query.body_spread_ms / 1000, SPREAD_MAX_S)
        begins_at = now + self._rng.uniform(0.0, spread_s)
        self._awaited[event.id] = _Awaited(event, query.body, spread_s, now, begins_at + RETRIES_S)
        self._reports.report(Report(event.token), now, out)
        self._timers.set(begins_at, self._fetch, event.id)

    def _fetch(self, id: int, now: float, out: list[Effect]) -> None:
        """Make one attempt to fetch the body of the query with this local id."""
        awaited = self._awaited[id]

        def on_fetched(result: bytes | FetchFailure, now: float, out: list[Effect]) -> None:
            if id not in self._awaited:
                return  # The node has stopped, and has reported that nothing runs.
            if isinstance(result, FetchFailure) and not result.is_final and now < awaited.retries_until:
                self._timers.set(now + self._rng.uniform(*RETRY_PAUSE_S), self._fetch, id)
                return
            del self._awaited[id]
            self._finish(awaited.event, result, now, out)

        deadline = now + self._memberlist.config.tcp_timeout_s + SLOW_SENDER_SPREADS * awaited.spread_s
        self._blobs.fetch(awaited.event.source, awaited.reference, deadline, on_fetched, now, out)

    def stop(self, out: list[Effect]) -> None:
        """Fail all queries whose bodies are missing. Otherwise their senders could not tell that no script has run."""
        for id, awaited in self._awaited.items():
            self._timers.cancel(self._fetch, id)
            self._fail(awaited.event, "the daemon stopped before it had fetched the query", awaited.received_at, out)
        self._awaited.clear()

    def _finish(self, event: QueryEvent, body: bytes | FetchFailure, now: float, out: list[Effect]) -> None:
        """Emit the query with its body, or report why no script runs."""
        if isinstance(body, FetchFailure):
            self._fail(event, f"cannot fetch the query from {event.source}: {body.reason}", now, out)
            return
        try:
            payload, signature = decode_body(body)
        except WireError as error:
            self._fail(event, f"the query is malformed: {error}", now, out)
            return
        if not self._will_run_scripts(event):
            self._fail(event, "the handler was removed, or the daemon is stopping", now, out)
            return
        self._reports.cancel(event.token)
        out.append(Emit(replace(event, payload=payload, signature=signature)))

    def _fail(self, event: QueryEvent, reason: str, now: float, out: list[Effect]) -> None:
        self._reports.report(Report(event.token, ScriptResult(NOT_RUN_STATUS, 0.0), to_bytes(reason)), now, out)
