"""Broadcasts this node's queries, and collects their acks and responses."""

from __future__ import annotations

import math
from collections.abc import Callable
from dataclasses import dataclass, field
from random import Random

from gossipd.core.commands import QueryAnswer, QueryOutcome, StartQuery
from gossipd.core.effects import Effect, PartialResult, Reply
from gossipd.core.serf.config import SerfConfig
from gossipd.core.serf.lamport import LamportClock
from gossipd.core.serf.local_node import LocalNode
from gossipd.core.serf.messages import ACK_FLAG, QueryMessage, QueryResponse, encode_query
from gossipd.core.serf.queries.filters import Filters, encode_filters
from gossipd.core.serf.queries.responder import INTERNAL_PREFIX, PING, TIMEOUT_MAX_S, Responder
from gossipd.core.serf.queues import Queues
from gossipd.core.serf.roster import ALIVE, LEAVING, Roster
from gossipd.core.serf.tags import decode_tags
from gossipd.core.serf.timers import SubjectTimer, Timer, Timers
from gossipd.core.swim.memberlist import Memberlist
from gossipd.core.swim.table import Member
from gossipd.errors import CommandError

QUERIES_SINCE = 4
"""The first Serf protocol version that can send queries."""

SOURCES_MIN = 64
"""A query accepts responses from twice as many names as there are members, and at least from this many."""

REPORT_TIMEOUT_S = 16.0
"""How long a query waits for the next report that a member's scripts still run. Three reports are missing by then."""

OVERTIME_POLL_S = 1.0
"""The interval between checks of a query that is past its deadline and waits for running scripts."""

WORK_MAX = 100_000
"""The regular expression steps for applying a query's filters to all members. They take about 25 ms."""

OnResponse = Callable[[QueryAnswer, float, list[Effect]], None]
"""Called with (answer, now, out) for each ack, response and script report."""

OnEnd = Callable[[QueryOutcome, float, list[Effect]], None]
"""Called once with (outcome, now, out) when a query has ended."""


@dataclass(slots=True)
class RunningQuery:
    """A query of this node that is collecting responses. Dictionaries with None values are ordered sets of names."""

    id: int
    request: StartQuery
    recipients: list[str] | None  # The members that pass the filters. None if they are not needed or not known.
    awaited: dict[str, None]  # The recipients that may still respond.
    sources_max: int  # The limit for each collection below, because the names in responses can be forged.
    on_response: OnResponse
    on_end: OnEnd
    deadline: float  # Running scripts extend the query beyond it, unless the request has its own timeout.
    acked: dict[str, None] = field(default_factory=dict)
    responded: dict[str, None] = field(default_factory=dict)
    sent_result: dict[str, None] = field(default_factory=dict)  # The nodes that reported how their scripts ended.
    scripts_running: dict[str, float] = field(default_factory=dict)  # When each node last reported running scripts.

    def outcome(self) -> QueryOutcome:
        """Return which nodes acknowledged, which responded, and which recipients did neither and sent no result."""
        heard_from = self.acked | self.responded | self.sent_result
        silent = None if self.recipients is None else [name for name in self.recipients if name not in heard_from]
        return QueryOutcome(list(self.acked), list(self.responded), silent)

    def is_finished(self, now: float) -> bool:
        """Return True if no recipient is awaited, or if the deadline has passed and no running script extends it."""
        if self.recipients is not None and not self.awaited:
            return True
        if now < self.deadline:
            return False
        if self.request.timeout_s > 0:
            return True
        return all(now - reported_at > REPORT_TIMEOUT_S for reported_at in self.scripts_running.values())


class Queries:
    """Sends queries for users and for other parts of this layer, and tracks each until it ends."""

    def __init__(
        self,
        config: SerfConfig,
        memberlist: Memberlist,
        roster: Roster,
        clock: LamportClock,
        queues: Queues,
        rng: Random,
        timers: Timers,
        local_node: LocalNode,
        responder: Responder,
    ) -> None:
        self._config = config
        self._memberlist = memberlist
        self._roster = roster
        self._clock = clock
        self._queues = queues
        self._rng = rng
        self._timers = timers
        self._local_node = local_node
        self._responder = responder
        self._running: dict[int, RunningQuery] = {}  # By Lamport time, which differs for each query of this node.

    def default_timeout_s(self) -> float:
        """Return the timeout of a query that sets none. It grows with the logarithm of the cluster's size."""
        scale = math.ceil(math.log10(self._memberlist.up_count() + 1))
        return self._memberlist.config.gossip_interval_s * self._config.query_timeout_mult * scale

    def start(self, command: StartQuery, id: int, now: float, out: list[Effect]) -> None:
        """Run a user's query, which yields a `PartialResult` for each ack and response and then the `Reply`.

        With `command.resumes`, nothing is sent: the node collects the remaining results of a query from before its
        restart. Raise CommandError if the query is invalid.
        """
        if command.name.startswith(INTERNAL_PREFIX) and (command.name != PING or command.payload):
            raise CommandError(f"Queries cannot contain the '{INTERNAL_PREFIX}' prefix")
        if not 0 <= command.relay_factor <= 255:
            raise CommandError(f"relay factor must be 0 to 255, not {command.relay_factor}")

        def on_response(answer: QueryAnswer, now: float, out: list[Effect]) -> None:
            out.append(PartialResult(id, answer))

        def on_end(outcome: QueryOutcome, now: float, out: list[Effect]) -> None:
            out.append(Reply(id, outcome))

        if command.resumes is None:
            self.send(command, on_response, on_end, now, out)
            return
        ltime, query_id = command.resumes
        if ltime in self._running or not self._clock.accepts_direct(ltime):
            raise CommandError("cannot resume the query: it is still running, or this node did not send it")
        self._clock.witness(ltime)
        self._track(ltime, query_id, command, command.nodes, on_response, on_end, REPORT_TIMEOUT_S, now)

    def send(self, request: StartQuery, on_response: OnResponse, on_end: OnEnd, now: float, out: list[Effect]) -> None:
        """Broadcast a query, which may be an internal one, and deliver it to this node too.

        Raise CommandError if the query is too large, or if this node's protocol version has no queries.
        """
        if self._config.protocol < QUERIES_SINCE:
            raise CommandError("Feature not supported", f"queries need protocol {QUERIES_SINCE}")
        timeout_s = min(request.timeout_s, TIMEOUT_MAX_S) if request.timeout_s > 0 else self.default_timeout_s()
        query = self._build_message(request, timeout_s)
        message = encode_query(query)
        limit = self._config.query_bytes
        if len(message) > limit and query.results:
            # The query may fit without gossipd's extra key.
            query.results = False
            message = encode_query(query)
        if len(message) > limit:
            raise CommandError(f"query exceeds limit of {limit} bytes", f"{len(message)} bytes")
        recipients = self._recipients(query) if request.early else None
        running = self._track(query.ltime, query.id, request, recipients, on_response, on_end, timeout_s, now)
        self._responder.receive(query, now, out)
        self._queues.send(self._clock, message, now)
        self._schedule_end_if_finished(query.ltime, running, now)

    def _track(
        self,
        ltime: int,
        id: int,
        request: StartQuery,
        recipients: list[str] | None,
        on_response: OnResponse,
        on_end: OnEnd,
        timeout_s: float,
        now: float,
    ) -> RunningQuery:
        """Start to collect the responses to the query with this Lamport time and id, and set its deadline."""
        running = self._running[ltime] = RunningQuery(
            id=id,
            request=request,
            recipients=recipients,
            awaited=dict.fromkeys(recipients or ()),
            sources_max=max(SOURCES_MIN, 2 * len(self._roster.table)),
            on_response=on_response,
            on_end=on_end,
            deadline=now + timeout_s,
        )
        self._timers.set(SubjectTimer(Timer.SENT_QUERY_END, ltime), running.deadline)
        return running

    def _build_message(self, request: StartQuery, timeout_s: float) -> QueryMessage:
        """Return the message for a query, with the current Lamport time, a random id and this node's address."""
        local = self._memberlist.local
        return QueryMessage(
            ltime=self._clock.time,
            id=self._rng.getrandbits(31),
            addr=local.addr,
            port=local.port,
            source_node=local.name,
            name=request.name,
            payload=request.payload or None,
            timeout_ns=int(timeout_s * 1e9),
            filters=encode_filters(request.nodes, request.tags),
            flags=ACK_FLAG if request.ack else 0,
            relay_factor=request.relay_factor,
            results=request.results,
        )

    def _recipients(self, query: QueryMessage) -> list[str] | None:
        """Return the names of the live members that pass the filters, or None if other nodes may decide differently."""
        filters = Filters(query.filters, WORK_MAX)
        local_name = self._memberlist.config.name
        names = []
        for name, member in self._roster.table.items():
            if _can_respond(member):
                tags = self._local_node.tags if name == local_name else decode_tags(member.meta)
                if filters.match(name, tags):
                    names.append(name)
        return None if filters.uncertain else names

    def on_response(self, response: QueryResponse, now: float, out: list[Effect]) -> None:
        """Pass an ack, response or script report to its query's callback, and end the query if it is complete.

        Late and duplicate messages are normal with relays, and are ignored. So are those for unknown queries.
        """
        running = self._running.get(response.ltime)
        if running is None or running.id != response.id:
            return
        is_script_report = response.running or response.result is not None
        if running.request.results:
            self._track_scripts(running, response, now, out)
        elif is_script_report:
            return  # The query did not ask for reports.
        source = response.source
        more_may_follow = response.is_ack or is_script_report
        # The ack of a ping is its response.
        if response.no_answer or not more_may_follow or running.request.name == PING:
            running.awaited.pop(source, None)
        if response.result is not None:
            seen = running.sent_result
        elif response.is_ack:
            seen = running.acked
        else:
            seen = running.responded
        is_wanted = running.request.ack or not response.is_ack
        if is_wanted and source not in seen and len(seen) < running.sources_max:
            seen[source] = None
            answer = QueryAnswer(
                source,
                response.payload,
                ack=response.is_ack,
                ltime=response.ltime,
                id=response.id,
                declined=response.is_ack and response.no_answer,
                result=response.result,
            )
            running.on_response(answer, now, out)
        self._schedule_end_if_finished(response.ltime, running, now)

    def _track_scripts(self, running: RunningQuery, response: QueryResponse, now: float, out: list[Effect]) -> None:
        """Record whether the responder's scripts still run, and tell the query's callback when they first do."""
        source = response.source
        scripts_running = running.scripts_running
        if response.result is not None:
            scripts_running.pop(source, None)
        elif response.running and source not in running.sent_result and len(scripts_running) < running.sources_max:
            if source not in scripts_running:
                running.on_response(QueryAnswer(source, ltime=response.ltime, id=response.id, running=True), now, out)
            scripts_running[source] = now

    def stop_waiting_for(self, name: str, now: float) -> None:
        """Make all running queries stop waiting for a member, because it has failed or left."""
        for ltime, running in self._running.items():
            if name in running.awaited:
                del running.awaited[name]
                if name in running.scripts_running:
                    running.scripts_running[name] = -math.inf
                self._schedule_end_if_finished(ltime, running, now)

    def _schedule_end_if_finished(self, ltime: int, running: RunningQuery, now: float) -> None:
        """Make a query's timer due at once if the query has nothing left to wait for."""
        if running.is_finished(now):
            self._timers.set(SubjectTimer(Timer.SENT_QUERY_END, ltime), now)

    def end_if_finished(self, ltime: int, now: float, out: list[Effect]) -> None:
        """End the query with this Lamport time and report its outcome, or check again soon if scripts still run."""
        running = self._running[ltime]
        if running.is_finished(now):
            del self._running[ltime]
            running.on_end(running.outcome(), now, out)
        else:
            self._timers.set(SubjectTimer(Timer.SENT_QUERY_END, ltime), now + OVERTIME_POLL_S)


def _can_respond(member: Member) -> bool:
    """Return True if a member is alive, or is leaving and still up. A leaving member responds until it has left."""
    return member.status is ALIVE or (member.status is LEAVING and member.is_up)
