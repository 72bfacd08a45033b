"""Received queries: drop duplicates, ack, emit them to users, send and relay responses."""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable, Hashable
from dataclasses import dataclass, replace
from random import Random

from gossipd.core.addresses import Address
from gossipd.core.effects import DEBUG, WARNING, Effect, Emit, Notice
from gossipd.core.events import QueryEvent
from gossipd.core.serf.config import SerfConfig
from gossipd.core.serf.lamport import DedupBuffer, LamportClock
from gossipd.core.serf.local_node import LocalNode
from gossipd.core.serf.messages import (
    ACK_FLAG,
    NO_BROADCAST_FLAG,
    QUERY_RESPONSE,
    QueryMessage,
    QueryResponse,
    Relay,
    encode_query,
    encode_relay,
    encode_response,
)
from gossipd.core.serf.queries.filters import Filters
from gossipd.core.serf.roster import ALIVE, Roster
from gossipd.core.serf.snapshot import Snapshot
from gossipd.core.swim.config import SwimConfig
from gossipd.core.swim.memberlist import Memberlist
from gossipd.core.swim.table import Member, address_of
from gossipd.core.timers import TimerQueue, TokenBucket
from gossipd.core.wire.reasons import BAD_TYPE
from gossipd.errors import CommandError, WireError

INTERNAL = "_serf_"  # prefix of the library's own queries, which users never see
PING = "_serf_ping"  # its ack is the response
PENDING_MAX = 4096  # received queries kept; beyond, those with a response are dropped first
TIMEOUT_MAX_S = 3600.0  # upper limit of a query's own timeout
RELAY_PROTOCOL = 5  # lowest memberlist ProtocolMax of members that relay
STRANGERS_PER_S, STRANGERS_MOST = 10.0, 50.0
"""Acks and responses to addresses that belong to no known member: a few are normal right after a join."""
RELAYS_PER_S, RELAYS_MOST = 500.0, 2000.0
FILTER_STEPS_PER_S, FILTER_STEPS_MOST = 25_000.0, 125_000.0
"""Steps (see re2/machine.py) for the expressions in all queries: about 20 ms a second, and 100 ms at once."""
REFUSED = "relay refused"


def token_of(query: QueryMessage) -> bytes:
    """What this node needs to report how scripts are doing, also after a restart (scriptreports.py)."""
    return encode_query(replace(query, payload=None, filters=None)) if query.results else b""


@dataclass(slots=True)
class ReceivedQuery:
    """A query to this node, until its deadline."""

    id: int  # local, for `Respond`
    query: QueryMessage
    to: Address | None  # of the node that sent the query; None if its address is unusable
    deadline: float  # seconds, monotonic
    responded: bool = False  # by a user


class Responder:
    """Responds to queries. `may_respond`: can any handler or client here respond to this query? If not, the ack says so.
    `internal` has the handlers of the library's own queries, by name; they register there themselves."""

    def __init__(
        self,
        config: SerfConfig,
        lower: Memberlist,
        roster: Roster,
        clock: LamportClock,
        rng: Random,
        timers: TimerQueue[Hashable],
        local: LocalNode,
        snapshot: Snapshot,
    ) -> None:
        self._config, self._memberlist, self._roster = config, lower, roster
        self._rng, self._timers, self._local, self._snapshot = rng, timers, local, snapshot
        self.on_own: Callable[[QueryResponse, float, list[Effect]], None]  # responses to queries of this node
        self.internal: dict[str, Callable[[ReceivedQuery, float, list[Effect]], None]] = {}
        self.may_respond: Callable[[QueryEvent], bool] = lambda query: True
        self.scripts_run: Callable[[QueryMessage], bool] = lambda query: False  # a result will follow a response
        self.recent: DedupBuffer[int] = DedupBuffer(clock)  # ids of queries
        self._pending: OrderedDict[int, ReceivedQuery] = OrderedDict()  # users may respond; next to drop first
        self._ids = 0
        self._strangers = TokenBucket(STRANGERS_PER_S, STRANGERS_MOST)
        self._relayed = TokenBucket(RELAYS_PER_S, RELAYS_MOST)
        self._filter_steps = TokenBucket(FILTER_STEPS_PER_S, FILTER_STEPS_MOST)

    def receive(self, query: QueryMessage, now: float, out: list[Effect]) -> bool:
        """True if it must be rebroadcast, which does not depend on its filters."""
        if not self.recent.add(self._config.query_buffer, query.ltime, query.id):
            return False
        if self._passes_filters(query, now, out):
            self._snapshot.query(query.ltime)
            self._handle(query, now, out)
        return not query.flags & NO_BROADCAST_FLAG

    def _passes_filters(self, query: QueryMessage, now: float, out: list[Effect]) -> bool:
        """False also when the rate limit for expressions is exceeded."""
        filters = Filters(query.filters)
        if filters.has_expressions and not self._filter_steps.take(now):
            out.append(Notice(DEBUG, f"limit for expressions reached, query ignored name={query.name!r}"))
            return False
        matches = filters.match(self._memberlist.config.name, self._local.tags)
        self._filter_steps.spend(filters.work_done)
        return matches

    def _handle(self, query: QueryMessage, now: float, out: list[Effect]) -> None:
        received = self.received(query, now)
        if query.name.startswith(INTERNAL):
            if query.name != PING or not query.payload:  # else the response counts (forget.py)
                self._ack(received, False, now, out)
            if query.name in self.internal:
                self.internal[query.name](received, now, out)
            else:
                out.append(Notice(WARNING, f"unknown internal query name={query.name!r}"))
            return
        self._remember(received, now, out)
        event = QueryEvent(
            received.id, query.name, query.payload, query.ltime, query.source_node, received.deadline, token_of(query)
        )
        self._ack(received, bool(query.flags & ACK_FLAG) and not self.may_respond(event), now, out)
        out.append(Emit(event))

    def _ack(self, received: ReceivedQuery, no_answer: bool, now: float, out: list[Effect]) -> None:
        query = received.query
        if query.flags & ACK_FLAG:
            local = self._memberlist.config.name
            self.send(received, QueryResponse(query.ltime, query.id, local, ACK_FLAG, None, no_answer), now, out)

    def received(self, query: QueryMessage, now: float) -> ReceivedQuery:
        self._ids += 1
        timeout_s = min(max(query.timeout_ns / 1e9, 0.0), TIMEOUT_MAX_S)
        try:
            to = address_of(query.addr, query.port) if query.port else None
        except WireError:
            to = None
        return ReceivedQuery(self._ids, query, to, now + timeout_s)

    def _remember(self, received: ReceivedQuery, now: float, out: list[Effect]) -> None:
        if received.deadline <= now:
            return
        if len(self._pending) >= PENDING_MAX:
            id, _ = self._pending.popitem(last=False)
            self._timers.cancel((self._expire, id))
        self._pending[received.id] = received
        self._timers.set((self._expire, received.id), received.deadline)

    def _expire(self, id: int, now: float, out: list[Effect]) -> None:
        del self._pending[id]

    # responding

    def respond(self, id: int, payload: bytes | None, now: float, out: list[Effect]) -> None:
        """Send a user's response. Raises CommandError if it is too large, late, or not the first."""
        received = self._pending.get(id)
        if received is None:
            raise CommandError("response is past the deadline")
        self._respond(received, payload, now, out)
        received.responded = True
        self._pending.move_to_end(id, last=False)

    def respond_internal(self, received: ReceivedQuery, payload: bytes, now: float, out: list[Effect]) -> None:
        """Respond to one of the library's own queries. A response that is too large or late is only logged."""
        try:
            self._respond(received, payload, now, out)
        except CommandError as error:
            out.append(Notice(DEBUG, f"internal query without response name={received.query.name!r}: {error.full}"))

    def _respond(self, received: ReceivedQuery, payload: bytes | None, now: float, out: list[Effect]) -> None:
        query = received.query
        response = QueryResponse(query.ltime, query.id, self._memberlist.config.name, 0, payload or None)
        response.running = query.results and self.scripts_run(query)
        if not self.fits(response):
            raise CommandError(
                f"response exceeds limit of {self.response_bytes} bytes", f"{len(encode_response(response))} bytes"
            )
        if received.responded:
            raise CommandError("response already sent")
        if now > received.deadline:
            raise CommandError("response is past the deadline")
        self.send(received, response, now, out)

    def decline(self, id: int, now: float, out: list[Effect]) -> None:
        """Send a second ack that says no response will follow. Serf takes it for a duplicate."""
        received = self._pending.get(id)
        if received is not None and not received.responded and now <= received.deadline:
            self._ack(received, True, now, out)

    @property
    def response_bytes(self) -> int:
        return self._config.query_response_bytes

    def fits(self, response: QueryResponse) -> bool:
        return len(encode_response(response)) <= self.response_bytes

    def send(self, received: ReceivedQuery, response: QueryResponse, now: float, out: list[Effect]) -> None:
        """Send a response to the source of the query, and through relays if the query asks for them."""
        query, to = received.query, received.to
        local = self._memberlist.local
        if query.source_node == local.name and query.addr == local.addr and query.port == local.port:
            self.on_own(response, now, out)
            return
        if to is None or not (self._is_member(query.source_node, to) or self._strangers.take(now)):
            out.append(Notice(DEBUG, f"no response to query={query.name!r} of={query.source_node!r} to={to}"))
            return
        message = encode_response(response)
        self._memberlist.send_user(to, message, out)
        if query.relay_factor:
            self._send_relays(query, message, out)

    def _is_member(self, name: str, address: Address) -> bool:
        member = self._roster.table.get(name)
        if member is not None and member.address == address:
            return True
        return any(member.address == address for member in self._roster.table.values())

    # relays

    def _send_relays(self, query: QueryMessage, message: bytes, out: list[Effect]) -> None:
        count, table = query.relay_factor, self._roster.table
        if len(table) < count + 1:
            return
        relay = encode_relay(Relay(query.addr, query.port, query.source_node, message))
        if len(relay) > self._config.query_response_bytes:
            out.append(Notice(DEBUG, f"response too large to be relayed: {len(relay)} bytes"))
            return
        able = [member for member in table.values() if self._can_relay(member)]
        for member in self._rng.sample(able, min(count, len(able))):
            self._memberlist.send_user(member.address, relay, out)

    def _can_relay(self, member: Member) -> bool:
        return member.status is ALIVE and member.protocol_max >= RELAY_PROTOCOL and member is not self._memberlist.local

    def relay(self, relay: Relay, now: float, out: list[Effect]) -> None:
        """Forward a response to the member that it is for. Raises WireError if there is none, or it is no response."""
        if not relay.message or relay.message[0] != QUERY_RESPONSE:
            raise WireError(BAD_TYPE, "relay of a message that is no response")
        if sends_plaintext(self._memberlist.config):  # it may hold keys
            raise WireError(REFUSED, "this node does not encrypt what it sends")
        to = address_of(relay.addr, relay.port)
        if not self._is_member(relay.node, to) or not self._relayed.take(now):
            raise WireError(REFUSED, f"for {relay.node!r}")
        self._memberlist.send_user(to, relay.message, out)


def sends_plaintext(config: SwimConfig) -> bool:
    """This node has keys but does not encrypt what it sends, as while encryption is being introduced."""
    return bool(config.keys) and not config.verify_outgoing
