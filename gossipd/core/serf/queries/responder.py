"""Handles received queries: drops duplicates, applies filters, emits query events, and builds acks and responses."""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable
from math import inf

from gossipd.core.effects import DEBUG, INFO, Effect, Emit, Notice
from gossipd.core.events import QueryEvent
from gossipd.core.serf.blobs.blobs import Blobs
from gossipd.core.serf.blobs.bodies import BodyFetcher
from gossipd.core.serf.lamport import DedupBuffer
from gossipd.core.serf.local_node import LocalNode
from gossipd.core.serf.messages import (
    ACK_FLAG,
    NO_BROADCAST_FLAG,
    QueryMessage,
    QueryResponse,
    encode_response,
)
from gossipd.core.serf.queries.answers import AnswerSender, OnOwnResponse, ReceivedQuery, spread_s
from gossipd.core.serf.queries.filters import Filters
from gossipd.core.serf.queries.internal import INTERNAL_PREFIX, is_ping
from gossipd.core.serf.queries.repeats import COPY_MAX_S, reminded_id
from gossipd.core.serf.queries.results import ScriptReports, report_token
from gossipd.core.serf.shared import Component, SharedState
from gossipd.core.serf.tags import decode_tags
from gossipd.core.timers import TokenBucket
from gossipd.errors import CommandError

PENDING_MAX = 4096  # The number of received queries that are kept. Those with a response are dropped first.
SAMPLE_SIZE = 32  # The number of members from which a node estimates how many pass a query's tag filters.
SAMPLES_PER_S = 2.0  # The rate limit for such estimates. Beyond it, a node assumes that all members pass.
SAMPLES_BURST = 10.0
SAMPLE_WORK_MAX = 5000  # The regular expression steps for one estimate.

# The rate limit for the regular expressions of all queries, in steps (see re2/machine.py). It allows about 20 ms of
# work a second, and 100 ms at once.
FILTER_STEPS_PER_S = 25_000.0
FILTER_STEPS_BURST = 125_000.0

TRANSIT_MAX_S = 1.0  # The longest time for which a packet is assumed to travel.
USUAL_WAIT_S = 0.1  # A query may wait this long to be read even if its timeout is shorter, as on any busy node.

OnInternalQuery = Callable[[ReceivedQuery, float, list[Effect]], None]
"""Handles one of Serf's internal queries."""


def just_arrived() -> float:
    """Return 0, the waiting time of a message whose time of arrival is not known."""
    return 0.0


class Responder(Component):
    """Receives queries, and passes this node's acks and responses to `answers`.

    `reports` tells the senders about scripts, and `bodies` fetches the payloads that did not fit a packet.

    The attribute `may_respond` decides whether any handler or client may respond to a query. If not, the ack says so.
    If the attribute `runs_scripts` is set and returns True, the ack says that a result will follow. Otherwise a node
    that dies right after starting a script would look like one of Serf's agents, which never send results.
    `Node.set_responder_check` sets both.
    """

    def __init__(
        self,
        shared: SharedState,
        local_node: LocalNode,
        blobs: Blobs,
        on_own_response: OnOwnResponse,
        on_internal_query: OnInternalQuery,
    ) -> None:
        super().__init__(shared)
        self.answers = AnswerSender(shared, on_own_response)
        self.reports = ScriptReports(shared, self.answers, blobs)
        self.bodies = BodyFetcher(shared, self.reports, blobs, self.will_run_scripts)
        self._local_node = local_node
        self._on_internal_query = on_internal_query
        self.may_respond: Callable[[QueryEvent], bool] = lambda query: True
        self.runs_scripts: Callable[[QueryEvent], bool] | None = None
        self.recent: DedupBuffer[int] = DedupBuffer(shared.clocks.query)  # The keys are the ids that the senders chose.
        # The users' queries that have not expired, by local id. When there are too many, the first one is dropped.
        self._pending: OrderedDict[int, ReceivedQuery] = OrderedDict()
        # Until `_young_until`, a copy may belong to a query that is older than this process. The last two attributes
        # are the time of the last push/pull in that period, and the query clock after it.
        self._started_at = -inf
        self._young_until = -inf
        self._synced_at = -inf
        self._synced_ltime = 0
        self._sample_limit = TokenBucket(SAMPLES_PER_S, SAMPLES_BURST)
        self._filter_steps = TokenBucket(FILTER_STEPS_PER_S, FILTER_STEPS_BURST)

    def start(self, now: float) -> None:
        """Record the start of the process."""
        self._started_at = now
        self._young_until = now + COPY_MAX_S
        self._synced_at = now

    def receive(
        self, query: QueryMessage, now: float, out: list[Effect], waited_s: Callable[[], float] = just_arrived
    ) -> bool:
        """Handle a query if it is new and this node passes its filters. Return True if it must be rebroadcast.

        A new query is rebroadcast whatever its filters say, unless it has NO_BROADCAST_FLAG. With that flag, a query
        that this node has answered is a request to repeat the answers (see repeats.py).

        A query that has `waited_s` on this machine for longer than its timeout has ended. It only counts as seen, so
        that a duplicate which arrived later does not run either.
        """
        if query.flags & NO_BROADCAST_FLAG:
            reminded = reminded_id(query)
            key = query.ltime, query.id if reminded is None else reminded
            if reminded is not None or key in self.answers:
                self.answers.repeat(key, now, out)
                return False
            if self._may_precede_start(query, now):
                return False
        if not self.recent.add(self._config.query_buffer, query.ltime, query.id):
            return False
        if (wait_s := waited_s()) > max(query.timeout_ns / 1e9, USUAL_WAIT_S):
            out.append(
                Notice(INFO, f"query ignored: it ended before it was read name={query.name!r} waited_s={wait_s:.1f}")
            )
            return False
        if self._passes_filters(query, now, out):
            self._snapshot.record_query_time(query.ltime)
            self._deliver(query, now, out)
        return not query.flags & NO_BROADCAST_FLAG

    def on_push_pull(self, now: float) -> None:
        """Note that a push/pull has advanced the query clock, which shows a young process the earlier queries.

        The first push/pull is not enough, because the peer may have just restarted too.
        """
        if now < self._young_until:
            self._synced_at = now
            self._synced_ltime = self._clocks.query.time

    def _may_precede_start(self, query: QueryMessage, now: float) -> bool:
        """Return True if a query may be older than this process, so that the previous one may have run its scripts.

        The snapshot also prevents a second run, but a node need not have one.
        """
        if query.age_ms and query.age_ms / 1000 + TRANSIT_MAX_S < now - self._started_at:
            return False
        if query.ltime < self._synced_ltime:
            return True
        # The clock proves nothing about an origin that the last push/pull did not know.
        origin = self._table.get(query.source_node)
        return now < self._young_until and (origin is None or origin.since > self._synced_at)

    def _passes_filters(self, query: QueryMessage, now: float, out: list[Effect]) -> bool:
        """Return True if this node passes the query's filters, and False if the rate limit prevents applying them."""
        filters = Filters(query.filters)
        if filters.has_expressions and not self._filter_steps.take(now):
            out.append(Notice(DEBUG, f"query ignored: rate limit for tag filters reached name={query.name!r}"))
            return False
        matches = filters.match(self._local_name, self._local_node.published_tags)
        self._filter_steps.spend(filters.work_done)
        return matches

    def _deliver(self, query: QueryMessage, now: float, out: list[Effect]) -> None:
        """Acknowledge a query for this node, then route it if it is internal, and emit it as an event otherwise."""
        if query.body and query.name.startswith(INTERNAL_PREFIX):
            return  # No node sends such a query.
        received = self.answers.make_received(query, now)
        if received.reply_to is not None and not self.answers.is_own(query):
            self.answers.open(query, received.reply_to, received.deadline, self._spread_s(query, now), out)
        if query.name.startswith(INTERNAL_PREFIX):
            # A ping that asks for something gets a response instead (see forget.py, rolling.py and silencer.py).
            asks = query.payload or query.rolling or query.results or query.forget or query.silence
            if not (is_ping(query) and asks):
                self._ack(received, now, out, no_answer=False)
            self._on_internal_query(received, now, out)
            return
        self._add_pending(received, now)
        token = report_token(query)
        event = QueryEvent(
            received.id,
            query.name,
            query.payload,
            query.ltime,
            query.source_node,
            received.deadline,
            token,
            has_body=bool(query.body),
        )
        running = self.will_run_scripts(event)
        if query.body:
            # An ack with neither flag would mean that this node has taken the query for a ping.
            self._ack(received, now, out, no_answer=not running, running=running)
            if running:
                self.bodies.receive(query, event, now, out)
        else:
            self._ack(received, now, out, no_answer=not self.may_respond(event), running=running)
            out.append(Emit(event))

    def will_run_scripts(self, event: QueryEvent) -> bool:
        """Return True if scripts are going to run for a query, and their result is going to be reported."""
        return bool(event.token) and self.runs_scripts is not None and self.runs_scripts(event)

    def _spread_s(self, query: QueryMessage, now: float) -> float:
        """Return the time over which the recipients of a query spread their answers (see answers.py)."""
        recipients = self._memberlist.up_count()
        if query.flags & NO_BROADCAST_FLAG or not spread_s(query, recipients):
            return 0.0
        filters = Filters(query.filters, SAMPLE_WORK_MAX)
        if filters.names is not None:
            recipients = min(recipients, len(filters.names))
        elif filters.has_expressions and recipients > SAMPLE_SIZE and self._sample_limit.take(now):
            sample = self._rng.sample(self._memberlist.members.up, SAMPLE_SIZE)
            matches = sum(filters.match(member.name, decode_tags(member.meta)) for member in sample)
            if not filters.uncertain:
                recipients = recipients * (matches + 1) // (SAMPLE_SIZE + 1)  # This node is one more that matches.
        return spread_s(query, recipients)

    def _ack(
        self, received: ReceivedQuery, now: float, out: list[Effect], *, no_answer: bool, running: bool = False
    ) -> None:
        """Send an ack if the query asks for acks, and otherwise keep it in case the origin asks for this node's state.

        With `no_answer`, the ack says that no response will follow, and with `running` that scripts are starting.
        """
        query = received.query
        name = self._local_name
        ack = QueryResponse(query.ltime, query.id, name, ACK_FLAG, no_answer=no_answer, running=running)
        if query.flags & ACK_FLAG:
            self.answers.send(received, ack, now, out)
        elif (query.ltime, query.id) in self.answers:
            self.answers.keep(ack, now)

    def _add_pending(self, received: ReceivedQuery, now: float) -> None:
        """Keep a query until its deadline so that users can respond. Drop another query if there are too many."""
        if received.deadline <= now:
            return
        if len(self._pending) >= PENDING_MAX:
            dropped_id, _ = self._pending.popitem(last=False)
            self._timers.cancel(self._expire, dropped_id)
        self._pending[received.id] = received
        self._timers.set(received.deadline, self._expire, received.id)

    def _expire(self, id: int, now: float, out: list[Effect]) -> None:
        """Drop the pending query with this local id, because its deadline has come."""
        del self._pending[id]

    # Responses

    def respond(self, id: int, payload: bytes | None, now: float, out: list[Effect]) -> None:
        """Send a user's response to the query with this local id.

        Raise CommandError if the response is too large or too late, or if the query has had a response already.
        """
        received = self._pending.get(id)
        if received is None:
            raise CommandError("response is past the deadline")
        self._send_payload(received, payload, now, out)
        received.responded = True
        self._pending.move_to_end(id, last=False)

    def respond_internal(self, received: ReceivedQuery, payload: bytes, now: float, out: list[Effect]) -> None:
        """Respond to one of Serf's internal queries. If the response is too large or too late, only log that."""
        try:
            self._send_payload(received, payload, now, out)
        except CommandError as error:
            out.append(Notice(DEBUG, f"cannot respond to internal query name={received.query.name!r}: {error.full}"))

    def _send_payload(self, received: ReceivedQuery, payload: bytes | None, now: float, out: list[Effect]) -> None:
        """Build and send a response with this payload. Raise CommandError if it is too large, late or not the first."""
        query = received.query
        response = QueryResponse(query.ltime, query.id, self._local_name, payload=payload or None)
        response.running = query.results and self.reports.is_reporting(query)
        if not self.answers.fits(response):
            raise CommandError(
                f"response exceeds limit of {self._config.query_response_bytes} bytes",
                f"{len(encode_response(response))} bytes",
            )
        if received.responded:
            raise CommandError("response already sent")
        if now > received.deadline:
            raise CommandError("response is past the deadline")
        self.answers.send(received, response, now, out)

    def decline(self, id: int, now: float, out: list[Effect]) -> None:
        """Send a second ack for the query with this local id, which says that no response will follow.

        Serf ignores that ack as a duplicate. Nothing is sent if the query has expired or has had a response.
        """
        received = self._pending.get(id)
        if received is not None and not received.responded and now <= received.deadline:
            self._ack(received, now, out, no_answer=True)
