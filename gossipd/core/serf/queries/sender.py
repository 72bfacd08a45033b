"""Broadcasts this node's queries, and collects their acks and responses. repeats.py asks for those that are missing."""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Callable, Collection
from dataclasses import dataclass, field, replace
from random import Random

from gossipd.core.commands import QueryAnswer, QueryOutcome, StartQuery
from gossipd.core.effects import Effect, PartialResult, Reply
from gossipd.core.serf.blobs.blobs import Blobs
from gossipd.core.serf.blobs.packing import body_spread_ms, pack_query
from gossipd.core.serf.config import SerfConfig
from gossipd.core.serf.lamport import LamportClock
from gossipd.core.serf.local_node import LocalNode
from gossipd.core.serf.members.roster import ALIVE, LEAVING, Roster
from gossipd.core.serf.messages import ACK_FLAG, PING, QueryMessage, QueryResponse, encode_body, encode_query
from gossipd.core.serf.queries.filters import Filters, encode_filters
from gossipd.core.serf.queries.internal import INTERNAL_PREFIX
from gossipd.core.serf.queries.repeats import Repeater, addressed_to, reminder_for
from gossipd.core.serf.queries.responder import TIMEOUT_MAX_S, Responder
from gossipd.core.serf.queues import Queues
from gossipd.core.serf.tags import decode_tags
from gossipd.core.serf.timers import Timers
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
"""The interval between polls of a query that is past its deadline and waits for running scripts."""

WORK_MAX = 100_000
"""The regular expression steps for applying a query's filters to all members. They take about 25 ms."""

SLICE_MEMBERS = 256
SLICE_WORK = 20_000
"""Tag filters are applied to so many members at a time, or to fewer if they have taken so many steps."""

SLICE_PAUSE_S = 0.001
"""The pause between such slices, in which the node handles its other input."""

OnResponse = Callable[[QueryAnswer, float, list[Effect]], None]
"""Called with (answer, now, out) for each ack, response and script report."""

OnEnd = Callable[[QueryOutcome, float, list[Effect]], None]
"""Called once with (outcome, now, out) when a query has ended."""


@dataclass(slots=True)
class RunningQuery:
    """A query of this node that is collecting responses. Dictionaries with None values are ordered sets of names."""

    ltime: int
    id: int
    request: StartQuery
    recipients: dict[str, None] | None  # The members that pass the filters or are `unfiltered`. None if not known.
    awaited: dict[str, None]  # The recipients that may still respond.
    sources_max: int  # The limit for each collection below, because the names in responses can be forged.
    on_response: OnResponse
    on_end: OnEnd
    deadline: float  # Running scripts extend the query beyond it, unless the request has its own timeout.
    has_body: bool = False
    is_split: bool = False
    unfiltered: list[Member] = field(
        default_factory=list
    )  # The members to which the tag filters are yet to be applied.
    acked: dict[str, None] = field(default_factory=dict)
    responded: dict[str, None] = field(default_factory=dict)
    sent_result: dict[str, None] = field(default_factory=dict)  # The nodes that reported how their scripts ended.
    scripts_running: dict[str, float] = field(default_factory=dict)  # When each node last reported running scripts.
    just_started: dict[str, None] = field(default_factory=dict)  # Those of them that have sent only their first ack.

    def report_scripts(self, source: str, now: float, out: list[Effect]) -> None:
        """Tell `on_response` that the scripts of the node `source` are running."""
        self.just_started.pop(source, None)
        self.on_response(QueryAnswer(source, ltime=self.ltime, id=self.id, running=True), now, out)

    def outcome(self) -> QueryOutcome:
        """Return which nodes acknowledged, which responded, and which recipients did neither and sent no result."""
        silent = None
        if self.request.early and self.recipients is not None:
            heard_from = self.acked | self.responded | self.sent_result
            silent = [name for name in self.recipients if name not in heard_from]
        return QueryOutcome(list(self.acked), list(self.responded), silent)

    def is_finished(self, now: float) -> bool:
        """Return True if no recipient is awaited, or if the deadline has passed and no running script extends it."""
        if self.unfiltered:
            return False
        if self.request.early and self.recipients is not None and not self.awaited:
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
        repeater: Repeater,
        blobs: Blobs,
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
        self._repeater = repeater
        self._blobs = blobs
        self._running: dict[int, RunningQuery] = {}  # By Lamport time, which differs for each query of this node.
        self._selecting: deque[tuple[RunningQuery, Filters]] = deque()  # Those with unfiltered members.

    def on_peer_clock(self, time: int, now: float) -> None:
        """Advance all members' query clocks if a push/pull shows that this node would ignore a peer's next query.

        That happens after a restart, if the others have missed the latest queries, or have restarted without recording
        them. The push/pull itself advances only the clock of that peer.
        """
        minimum = self._responder.recent.minimum
        if not 0 < time < minimum or self._config.protocol < QUERIES_SINCE:
            return
        local = self._memberlist.local
        query = QueryMessage(minimum - 1, 0, local.addr, local.port, local.name, "", None, 0)
        self._broadcast(_clock_update_for(query), now)

    def default_timeout_s(self) -> float:
        """Return the timeout of a query that sets none. It grows with the logarithm of the cluster's size."""
        scale = math.ceil(math.log10(self._memberlist.up_count() + 1))
        return self._memberlist.config.gossip_interval_s * self._config.query_timeout_mult * scale

    def start(self, command: StartQuery, id: int, now: float, out: list[Effect]) -> None:
        """Run a user's query, which yields a `PartialResult` for each ack and response and then the `Reply`.

        With `command.resumes`, nothing is broadcast: the node collects the remaining results of a query from before
        its restart. Raise CommandError if the query is invalid.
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
        running = self._track(ltime, query_id, command, command.nodes, on_response, on_end, REPORT_TIMEOUT_S, now)
        local = self._memberlist.local
        self._follow_up(running, QueryMessage(ltime, query_id, local.addr, local.port, local.name, "", None, 0), now)

    def send(
        self,
        request: StartQuery,
        on_response: OnResponse,
        on_end: OnEnd,
        now: float,
        out: list[Effect],
        *,
        rolling: str = "",
        forget: bytes = b"",
        silence: bytes = b"",
    ) -> None:
        """Send a query, which may be an internal one, and deliver it to this node too.

        See rolling.py for `rolling`, members/forget.py for `forget`, and silences/silencer.py for `silence`. Raise
        CommandError if the query is too large, or if this node's protocol version has no queries.
        """
        if self._config.protocol < QUERIES_SINCE:
            raise CommandError("Feature not supported", f"queries need protocol {QUERIES_SINCE}")
        timeout_s = min(request.timeout_s, TIMEOUT_MAX_S) if request.timeout_s > 0 else self.default_timeout_s()
        message = self._build_message(request, timeout_s, rolling, forget, silence)
        packed = pack_query(message, request, self._config.query_bytes)
        query = packed.query
        filters = Filters(query.filters, WORK_MAX)
        members = self._live_members(dict.fromkeys(request.nodes) if packed.is_split else filters.names)
        if query.body:
            reference = self._blobs.keep(encode_body(request.payload, request.signature), now)
            spread_ms = body_spread_ms(request, self._estimate_recipients(query, members))
            query = replace(query, body=reference, body_spread_ms=spread_ms)
        names = [member.name for member in members]
        running = self._track(query.ltime, query.id, request, names, on_response, on_end, timeout_s, now)
        running.has_body = bool(query.body)
        running.is_split = packed.is_split
        self._follow_up(running, query, now)
        if filters.has_expressions or filters.uncertain:
            running.unfiltered = members
            self._apply_tag_filters(running, filters)
        if running.unfiltered:
            self._selecting.append((running, filters))
            self._timers.set(now + SLICE_PAUSE_S, self._select_recipients)
        if packed.is_split:
            if self._memberlist.config.name in request.nodes:
                self._responder.receive(addressed_to(query, self._memberlist.config.name, 0.0), now, out)
            query = _clock_update_for(query)
        self._responder.receive(query, now, out)
        self._broadcast(query, now)
        self._schedule_end_if_finished(query.ltime, running, now)

    def _broadcast(self, query: QueryMessage, now: float) -> None:
        encoded = encode_query(query)
        self._queues.send(self._clock, encoded, now)
        self._queues.limit_query(encoded, query.timeout_ns, now)

    def _estimate_recipients(self, query: QueryMessage, members: list[Member]) -> int:
        """Estimate from a sample how many of `members` pass a query's tag filters."""
        filters = Filters(query.filters, SLICE_WORK)
        if not filters.has_expressions:
            return len(members)
        sample = self._rng.sample(members, min(len(members), SLICE_MEMBERS))
        matches = sum(filters.match(member.name, decode_tags(member.meta)) for member in sample)
        return len(members) if filters.uncertain or not sample else len(members) * matches // len(sample)

    def _track(
        self,
        ltime: int,
        id: int,
        request: StartQuery,
        recipients: list[str],
        on_response: OnResponse,
        on_end: OnEnd,
        timeout_s: float,
        now: float,
    ) -> RunningQuery:
        """Start to collect the responses to the query with this Lamport time and id, and set its deadline."""
        running = self._running[ltime] = RunningQuery(
            ltime=ltime,
            id=id,
            request=request,
            recipients=dict.fromkeys(recipients),
            awaited=dict.fromkeys(recipients),
            sources_max=max(SOURCES_MIN, 2 * len(self._roster.table)),
            on_response=on_response,
            on_end=on_end,
            deadline=now + timeout_s,
        )
        self._timers.set(running.deadline, self._end_if_finished, ltime)
        return running

    def _follow_up(self, running: RunningQuery, query: QueryMessage, now: float) -> None:
        """Have the members whose answers are missing asked again, for as long as the query runs."""
        request = running.request
        self._repeater.start(
            query,
            running.awaited,
            running.deadline,
            now,
            waits_for_scripts=request.timeout_s <= 0,
            is_resumed=request.resumes is not None,
            is_split=running.is_split,
        )

    def _build_message(
        self, request: StartQuery, timeout_s: float, rolling: str, forget: bytes, silence: bytes
    ) -> QueryMessage:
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
            rolling=rolling,
            forget=forget,
            silence=silence,
        )

    def _live_members(self, names: Collection[str] | None) -> list[Member]:
        """Return the members that can respond and that are in `names`, unless that is None."""
        members = self._roster.table.values()
        return [member for member in members if (names is None or member.name in names) and _can_respond(member)]

    def _select_recipients(self, now: float, out: list[Effect]) -> None:
        """Apply the tag filters of the oldest query that has unfiltered members to the next slice of them."""
        self._timers.set(now + SLICE_PAUSE_S, self._select_recipients)
        running, filters = self._selecting[0]
        self._apply_tag_filters(running, filters)
        if not running.unfiltered:
            self._selecting.popleft()
            self._schedule_end_if_finished(running.ltime, running, now)
        if not self._selecting:
            self._timers.cancel(self._select_recipients)

    def _apply_tag_filters(self, running: RunningQuery, filters: Filters) -> None:
        """Filter a slice of the unfiltered members, and remove those that do not pass from the query's recipients.

        The recipients become unknown if other nodes may evaluate the filters differently.
        """
        assert running.recipients is not None
        work_limit = filters.work_done + SLICE_WORK
        for _ in range(min(SLICE_MEMBERS, len(running.unfiltered))):
            member = running.unfiltered.pop()
            is_local = member.name == self._memberlist.config.name
            tags = self._local_node.published_tags if is_local else decode_tags(member.meta)
            if not filters.match(member.name, tags) and not filters.uncertain:
                del running.recipients[member.name]
                running.awaited.pop(member.name, None)
            if filters.work_done > work_limit:
                break
        if filters.uncertain:
            running.recipients = None
            running.unfiltered.clear()
            if not running.is_split:  # Otherwise these members are yet to be sent the query.
                running.awaited.clear()

    def on_response(self, response: QueryResponse, now: float, out: list[Effect]) -> None:
        """Pass an ack, response or script report to its query's callback, and end the query if it is complete.

        Late and duplicate messages are normal with relays, and are ignored. So are those for unknown queries.
        """
        running = self._running.get(response.ltime)
        if running is None or running.id != response.id:
            return
        is_script_report = response.running or response.result is not None
        if is_script_report and not running.request.results:
            return  # The query did not ask for reports.
        source = response.source
        if not response.is_ack:
            self._infer_ack(running, source, now, out)
        if running.request.results:
            self._track_scripts(running, response, now, out)
        was_awaited = source in running.awaited
        more_may_follow = response.is_ack or is_script_report
        is_unsupported = running.has_body and response.is_ack and not (response.running or response.no_answer)
        # The ack of a ping is its response, and a member without support for bodies takes the query for a ping.
        if response.no_answer or not more_may_follow or running.request.name == PING or is_unsupported:
            running.awaited.pop(source, None)
        if was_awaited:
            scripts_run = source in running.scripts_running and source not in running.just_started
            self._repeater.on_answer(running.ltime, source, now, scripts_run=scripts_run)
        if response.result is not None:
            seen = running.sent_result
        elif response.is_ack:
            seen = running.acked
        else:
            seen = running.responded
        is_wanted = running.request.ack or not response.is_ack or is_unsupported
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
                unsupported=is_unsupported,
            )
            running.on_response(answer, now, out)
        self._schedule_end_if_finished(response.ltime, running, now)

    def _infer_ack(self, running: RunningQuery, source: str, now: float, out: list[Effect]) -> None:
        """Report the missing ack of a member whose response or result proves that it has received the query.

        The response to a ping replaces its ack, and the acks of a resumed query were reported before the restart.
        """
        request = running.request
        expects_ack = request.ack and request.name != PING and request.resumes is None
        if expects_ack and source not in running.acked and len(running.acked) < running.sources_max:
            running.acked[source] = None
            running.on_response(QueryAnswer(source, ack=True, ltime=running.ltime, id=running.id), now, out)

    def _track_scripts(self, running: RunningQuery, response: QueryResponse, now: float, out: list[Effect]) -> None:
        """Record whether the responder's scripts still run, and tell the query's callback once that they do.

        A member's first ack is not passed on as such a report, because most scripts end a moment later.
        """
        source = response.source
        scripts_running = running.scripts_running
        if response.result is not None or response.no_answer:
            scripts_running.pop(source, None)
            running.just_started.pop(source, None)
        elif response.running and source not in running.sent_result and len(scripts_running) < running.sources_max:
            is_first_ack = running.request.ack and running.request.resumes is None and source not in running.acked
            if is_first_ack and source not in scripts_running:
                running.just_started[source] = None
            elif source in running.just_started or source not in scripts_running:
                running.report_scripts(source, now, out)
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
            self._timers.set(now, self._end_if_finished, ltime)

    def _end_if_finished(self, ltime: int, now: float, out: list[Effect]) -> None:
        """End the query with this Lamport time and report its outcome, or poll again soon if scripts still run."""
        running = self._running[ltime]
        if running.is_finished(now):
            del self._running[ltime]
            self._repeater.stop(ltime)
            for source in list(running.just_started):
                running.report_scripts(source, now, out)
            running.on_end(running.outcome(), now, out)
        else:
            self._timers.set(now + OVERTIME_POLL_S, self._end_if_finished, ltime)


def _can_respond(member: Member) -> bool:
    """Return True if a member is alive, or is leaving and still up. A leaving member responds until it has left."""
    return member.status is ALIVE or (member.status is LEAVING and member.is_up)


def _clock_update_for(query: QueryMessage) -> QueryMessage:
    """Return a query that no member passes. Its broadcast advances all clocks, as that of `query` would."""
    return replace(reminder_for(query), flags=0)
