"""Queries that this node sends: broadcast them and collect acks and responses."""

from __future__ import annotations

import math
from collections.abc import Callable, Hashable
from dataclasses import dataclass, field
from random import Random

from gossipd.core.commands import QueryAnswer, QueryOutcome, StartQuery
from gossipd.core.effects import Effect, PartialResult, Reply
from gossipd.core.serf.config import SerfConfig
from gossipd.core.serf.lamport import LamportClock
from gossipd.core.serf.local_node import LocalNode
from gossipd.core.serf.messages import ACK_FLAG, QueryMessage, QueryResponse, encode_query
from gossipd.core.serf.queries.filters import Filters, encode_filters
from gossipd.core.serf.queries.responder import INTERNAL, PING, TIMEOUT_MAX_S, Responder
from gossipd.core.serf.queues import Queues
from gossipd.core.serf.roster import ALIVE, LEAVING, Roster
from gossipd.core.serf.tags import decode_tags
from gossipd.core.swim.memberlist import Memberlist
from gossipd.core.swim.table import Member
from gossipd.core.timers import TimerQueue
from gossipd.errors import CommandError

QUERIES_SINCE = 4  # the first protocol version that may start queries
SOURCES_MIN = 64  # responses accepted in a cluster of any size
SILENT_S = 16.0  # after three missing reports nobody knows whether a member's scripts still run
OVERTIME_PAUSE_S = 1.0  # between looks at such members
WORK_MAX = 100_000  # steps to apply the filters of a query to all members: about 25 ms

OnResponse = Callable[[QueryAnswer, float, list[Effect]], None]
OnEnd = Callable[[QueryOutcome, float, list[Effect]], None]


@dataclass(slots=True)
class RunningQuery:
    id: int
    request: StartQuery
    recipients: list[str] | None  # members that pass the filters; None: not needed, or not known
    missing: dict[str, None]  # those that have not responded yet
    sources_max: int
    on_each: OnResponse
    on_end: OnEnd
    deadline: float  # not of scripts, unless `timeout_s` was given
    acked: dict[str, None] = field(default_factory=dict)
    responded: dict[str, None] = field(default_factory=dict)
    ended: dict[str, None] = field(default_factory=dict)  # sent the result of their scripts
    at_work: dict[str, float] = field(default_factory=dict)  # when they last said that their scripts run

    def outcome(self) -> QueryOutcome:
        heard = {**self.acked, **self.responded, **self.ended}
        silent = None if self.recipients is None else [name for name in self.recipients if name not in heard]
        return QueryOutcome(list(self.acked), list(self.responded), silent)

    def is_over(self, now: float) -> bool:
        """Nobody is left to wait for."""
        if self.recipients is not None and not self.missing:
            return True
        return now >= self.deadline and (
            self.request.timeout_s > 0 or all(now - heard > SILENT_S for heard in self.at_work.values())
        )


class Queries:
    def __init__(
        self,
        config: SerfConfig,
        lower: Memberlist,
        roster: Roster,
        clock: LamportClock,
        queues: Queues,
        rng: Random,
        timers: TimerQueue[Hashable],
        local: LocalNode,
        responder: Responder,
    ) -> None:
        self._config, self._memberlist, self._roster, self._clock = config, lower, roster, clock
        self._queues, self._rng, self._timers, self._local, self._responder = queues, rng, timers, local, responder
        self._running: dict[int, RunningQuery] = {}  # by Lamport time: each query has its own
        responder.on_own = self.on_response

    def default_timeout_s(self) -> float:
        """Grows with the cluster, as gossip takes longer."""
        scale = math.ceil(math.log10(self._memberlist.up_count() + 1))
        return self._memberlist.config.gossip_interval_s * self._config.query_timeout_mult * scale

    def start(self, command: StartQuery, id: int, now: float, out: list[Effect]) -> None:
        """A user's query: a `PartialResult` for each ack and response, then the `Reply`. Raises CommandError."""
        if command.name.startswith(INTERNAL) and (command.name != PING or command.payload):
            raise CommandError(f"Queries cannot contain the '{INTERNAL}' prefix")
        if not 0 <= command.relay_factor <= 255:
            raise CommandError(f"relay factor must be 0 to 255, not {command.relay_factor}")

        def part(answer: QueryAnswer, now: float, out: list[Effect]) -> None:
            out.append(PartialResult(id, answer))

        def over(outcome: QueryOutcome, now: float, out: list[Effect]) -> None:
            out.append(Reply(id, outcome))

        if command.resumes is None:
            self.send(command, part, over, now, out)
            return
        ltime, query = command.resumes
        if ltime in self._running or not self._clock.near(ltime):
            raise CommandError("no such query was sent here")
        self._clock.witness(ltime)
        self._wait(ltime, query, command, command.nodes, part, over, SILENT_S, now)

    def send(self, request: StartQuery, on_each: OnResponse, on_end: OnEnd, now: float, out: list[Effect]) -> None:
        """Also for the library's own queries. Raises CommandError."""
        if self._config.protocol < QUERIES_SINCE:
            raise CommandError("Feature not supported", f"queries need protocol {QUERIES_SINCE}")
        timeout_s = min(request.timeout_s, TIMEOUT_MAX_S) if request.timeout_s > 0 else self.default_timeout_s()
        query = self._message(request, timeout_s)
        message, limit = encode_query(query), self._config.query_bytes
        if len(message) > limit and query.results:  # without that key it may fit
            query.results = False
            message = encode_query(query)
        if len(message) > limit:
            raise CommandError(f"query exceeds limit of {limit} bytes", f"{len(message)} bytes")
        recipients = self._recipients(query) if request.early else None
        running = self._wait(query.ltime, query.id, request, recipients, on_each, on_end, timeout_s, now)
        self._responder.receive(query, now, out)
        self._queues.send(self._clock, message, now)
        self._stop_if_complete(query.ltime, running, now)

    def _wait(
        self,
        ltime: int,
        id: int,
        request: StartQuery,
        recipients: list[str] | None,
        on_each: OnResponse,
        on_end: OnEnd,
        timeout_s: float,
        now: float,
    ) -> RunningQuery:
        running = self._running[ltime] = RunningQuery(
            id,
            request,
            recipients,
            dict.fromkeys(recipients or ()),
            max(SOURCES_MIN, 2 * len(self._roster.table)),
            on_each,
            on_end,
            now + timeout_s,
        )
        self._timers.set((self.over, ltime), now + timeout_s)
        return running

    def _message(self, request: StartQuery, timeout_s: float) -> QueryMessage:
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
        """The members alive that pass the filters; None if other nodes may evaluate a filter differently."""
        filters, local = Filters(query.filters, WORK_MAX), self._memberlist.config.name
        names = [
            name
            for name, member in self._roster.table.items()
            if _is_up(member) and filters.match(name, self._local.tags if name == local else decode_tags(member.meta))
        ]
        return None if filters.uncertain else names

    def on_response(self, response: QueryResponse, now: float, out: list[Effect]) -> None:
        """Late, unknown and duplicate responses are ignored: relays cause them."""
        running = self._running.get(response.ltime)
        if running is None or running.id != response.id:
            return
        if running.request.results:
            self._note_work(running, response, now, out)
        elif response.running or response.result is not None:
            return  # nobody asked for it
        source, more_follows = response.source, response.is_ack or response.running or response.result is not None
        if response.no_answer or not more_follows or running.request.name == PING:  # its ack is the response
            running.missing.pop(source, None)
        seen = running.ended if response.result else running.acked if response.is_ack else running.responded
        if source not in seen and len(seen) < running.sources_max and (running.request.ack or not response.is_ack):
            seen[source] = None
            declined = response.is_ack and response.no_answer
            running.on_each(
                QueryAnswer(
                    source,
                    response.payload,
                    response.is_ack,
                    response.ltime,
                    response.id,
                    declined=declined,
                    result=response.result,
                ),
                now,
                out,
            )
        self._stop_if_complete(response.ltime, running, now)

    def _note_work(self, running: RunningQuery, response: QueryResponse, now: float, out: list[Effect]) -> None:
        source = response.source
        if response.result is not None:
            running.at_work.pop(source, None)
        elif response.running and source not in running.ended and len(running.at_work) < running.sources_max:
            if source not in running.at_work:
                running.on_each(QueryAnswer(source, ltime=response.ltime, id=response.id, running=True), now, out)
            running.at_work[source] = now

    def member_gone(self, name: str, now: float) -> None:
        """A member failed or left: its response is no longer waited for."""
        for ltime, running in self._running.items():
            if running.missing.pop(name, name) is None:
                if name in running.at_work:
                    running.at_work[name] = -math.inf
                self._stop_if_complete(ltime, running, now)

    def _stop_if_complete(self, ltime: int, running: RunningQuery, now: float) -> None:
        if running.is_over(now):
            self._timers.set((self.over, ltime), now)

    def over(self, ltime: int, now: float, out: list[Effect]) -> None:
        running = self._running[ltime]
        if running.is_over(now):
            del self._running[ltime]
            running.on_end(running.outcome(), now, out)
        else:
            self._timers.set((self.over, ltime), now + OVERTIME_PAUSE_S)


def _is_up(member: Member) -> bool:
    """A leaving member responds until it has left."""
    return member.status is ALIVE or (member.status is LEAVING and member.is_up)
