"""Sends this node's answers to the queries of other nodes: acks, responses, and reports about scripts.

**Spreading.** A query reaches a thousand members within milliseconds. If all answered at once, the socket buffer at its
origin would overflow. Each member therefore estimates how many packets the origin is about to receive. If they are more
than the buffer holds, it picks a random part of the time that the origin needs to read them, and holds each of its
answers to that query for so long. The delay is the same for all these answers, so they keep their order, and scripts
that end at the same time everywhere are spread too. It shrinks as the deadline approaches.

**Repeating.** The latest answers to each query are kept, and are sent again when the origin asks (see repeats.py). They
go only to the address in the original query, without relays and at a limited rate, so a forged request cannot direct
them anywhere else.
"""

from __future__ import annotations

from collections import OrderedDict, deque
from collections.abc import Callable
from dataclasses import dataclass, field
from enum import IntEnum, auto

from gossipd.core.addresses import Address
from gossipd.core.effects import DEBUG, Effect, Notice
from gossipd.core.serf.members.roster import ALIVE
from gossipd.core.serf.messages import (
    ACK_FLAG,
    QUERY_RESPONSE,
    QueryMessage,
    QueryResponse,
    Relay,
    encode_relay,
    encode_response,
)
from gossipd.core.serf.queries.internal import is_ping, may_carry_keys, sends_plaintext
from gossipd.core.serf.shared import Component, SharedState
from gossipd.core.swim.table import Member, address_of
from gossipd.core.timers import TokenBucket
from gossipd.core.wire.reasons import BAD_TYPE
from gossipd.errors import WireError

PACKETS_AT_ONCE = 100
"""The number of answers that need no spreading. Linux's default socket buffer holds about so many of 1 kB."""

PACKET_GAP_S = 0.0001
"""The time that the origin gets for each further answer."""

SPREAD_MAX_S = 5.0
"""The longest delay of an answer."""

TIMEOUT_MAX_S = 3600.0
"""Longer timeouts of queries are shortened to this."""

KEPT_MAX = 1024
"""The number of queries whose answers are kept. The one that has had no new answer for the longest is dropped."""

KEPT_S = 60.0
"""How long answers are repeated after the query's deadline, or after the latest of them if that is later."""

# The rate limit for requests to repeat answers.
REPEATS_PER_S = 200.0
REPEATS_BURST = 200.0

# The rate limit for acks and responses to addresses that belong to no member. A few are normal right after a join.
NON_MEMBER_RESPONSES_PER_S = 10.0
NON_MEMBER_RESPONSES_BURST = 50.0

# The rate limit for responses that this node forwards for others.
RELAYS_PER_S = 500.0
RELAYS_BURST = 2000.0

RELAY_PROTOCOL = 5  # A member can relay if its highest memberlist protocol version is at least this.
RELAY_REFUSED = "relay refused"  # The reason under which rejected relay requests are counted.

QueryKey = tuple[int, int]
"""The Lamport time and the id of a query."""

OnOwnResponse = Callable[[QueryResponse, float, list[Effect]], None]
"""Receives the acks and responses to this node's own queries, which need no packet."""


def spread_s(query: QueryMessage, recipients: int) -> float:
    """Return the time over which the answers of so many recipients must be spread. It is 0 if they can come at once."""
    answers = 2 if query.flags & ACK_FLAG and not is_ping(query) else 1
    packets = recipients * answers * (1 + query.relay_factor)
    return min(max(packets - PACKETS_AT_ONCE, 0) * PACKET_GAP_S, SPREAD_MAX_S)


@dataclass(slots=True)
class ReceivedQuery:
    """A query that this node has received, with what it needs to respond."""

    id: int  # The local id, by which `Respond` and `Decline` name the query.
    query: QueryMessage
    reply_to: Address | None  # The address of the query's origin, or None if it is invalid.
    deadline: float  # In monotonic seconds.
    responded: bool = False  # True once a handler or client has responded.


class _Kind(IntEnum):
    """The kinds of answers. A later answer replaces an earlier one of its kind."""

    ACK = auto()  # This includes the reports that scripts are running.
    RESPONSE = auto()
    RESULT = auto()


@dataclass(slots=True, eq=False)
class _Answers:
    """This node's answers to one query, and where they go. The query itself is not kept, because it may be large."""

    origin: str  # The name of the node that sent the query.
    addr: bytes  # Its IP address, as the query has it.
    to: Address
    relay_factor: int
    may_carry_keys: bool
    deadline: float
    spread_s: float
    position: float  # This node's place within the spread, from 0 to 1.
    kept_until: float
    latest: dict[_Kind, bytes] = field(default_factory=dict)
    held: deque[tuple[float, bytes]] = field(default_factory=deque)  # Each answer with the time at which it is due.

    def delay_s(self, now: float) -> float:
        """Return how long an answer is held: at most half of the time that remains, unless the deadline has passed.

        After the deadline only scripts are still reported, and the origin waits for them.
        """
        remaining_s = self.deadline - now
        return self.position * (min(self.spread_s, remaining_s / 2) if remaining_s >= 0 else self.spread_s)


class AnswerSender(Component):
    """Holds, sends, keeps and repeats this node's answers, and relays those of other nodes."""

    def __init__(self, shared: SharedState, on_own_response: OnOwnResponse) -> None:
        super().__init__(shared)
        self._on_own_response = on_own_response
        self._last_id = 0
        self._answers: OrderedDict[QueryKey, _Answers] = OrderedDict()  # The one with the oldest answer comes first.
        self._is_stopping = False
        self._repeat_limit = TokenBucket(REPEATS_PER_S, REPEATS_BURST)
        self._non_member_limit = TokenBucket(NON_MEMBER_RESPONSES_PER_S, NON_MEMBER_RESPONSES_BURST)
        self._relay_limit = TokenBucket(RELAYS_PER_S, RELAYS_BURST)

    def __contains__(self, key: QueryKey) -> bool:
        return key in self._answers

    def make_received(self, query: QueryMessage, now: float) -> ReceivedQuery:
        """Wrap a query with a new local id, the address for its responses, and a deadline that counts from `now`."""
        self._last_id += 1
        timeout_s = min(max(query.timeout_ns / 1e9, 0.0), TIMEOUT_MAX_S)
        try:
            reply_to = address_of(query.addr, query.port) if query.port else None
        except WireError:
            reply_to = None
        return ReceivedQuery(self._last_id, query, reply_to, now + timeout_s)

    def is_own(self, query: QueryMessage) -> bool:
        """Return True if this node is the origin of a query."""
        local = self._memberlist.local
        return query.source_node == local.name and query.addr == local.addr and query.port == local.port

    def fits(self, response: QueryResponse) -> bool:
        """Return True if the encoded response is within the size limit."""
        return len(encode_response(response)) <= self._config.query_response_bytes

    def open(self, query: QueryMessage, to: Address, deadline: float, spread_s: float, out: list[Effect]) -> None:
        """Prepare to answer a query at the address `to`. If too many are open, drop the one that is idle longest."""
        key = query.ltime, query.id
        if key in self._answers:
            self._release_all(self._answers.pop(key), out)
        self._answers[key] = _Answers(
            origin=query.source_node,
            addr=query.addr,
            to=to,
            relay_factor=query.relay_factor,
            may_carry_keys=may_carry_keys(query),
            deadline=deadline,
            spread_s=spread_s,
            position=self._rng.random() if spread_s else 0.0,
            kept_until=deadline + KEPT_S,
        )
        if len(self._answers) > KEPT_MAX:
            _, idlest = self._answers.popitem(last=False)
            self._release_all(idlest, out)

    def keep(self, response: QueryResponse, now: float) -> bytes:
        """Keep an answer to an open query, so that it can be repeated. Return it encoded."""
        key = response.ltime, response.id
        answers = self._answers[key]
        self._answers.move_to_end(key)
        answers.kept_until = max(answers.kept_until, now + KEPT_S)
        message = encode_response(response)
        if response.is_ack:
            answers.latest[_Kind.ACK] = message
        else:
            answers.latest.pop(_Kind.ACK, None)  # The origin takes a response or a result for an ack too.
            answers.latest[_Kind.RESPONSE if response.result is None else _Kind.RESULT] = message
        return message

    def send(self, received: ReceivedQuery, response: QueryResponse, now: float, out: list[Effect]) -> None:
        """Keep an answer, and send it to the query's origin now or after this node's delay, also through relays."""
        query = received.query
        if self.is_own(query):
            self._on_own_response(response, now, out)
            return
        if received.reply_to is None:
            out.append(Notice(DEBUG, f"not responding to an invalid address query={query.name!r}"))
            return
        key = query.ltime, query.id
        if key not in self._answers:
            # This node has restarted or received many queries since, and no longer knows the query's filters.
            self.open(query, received.reply_to, received.deadline, spread_s(query, self._memberlist.up_count()), out)
        answers = self._answers[key]
        message = self.keep(response, now)
        if not self._may_send(answers, now, out):
            return
        delay_s = 0.0 if self._is_stopping else answers.delay_s(now)
        if not delay_s and not answers.held:
            self._transmit(answers, message, out)
            return
        if not answers.held:
            self._timers.set(now + delay_s, self._release, answers)
        answers.held.append((now + delay_s, message))

    def _release(self, answers: _Answers, now: float, out: list[Effect]) -> None:
        """Send the first held answer to a query, and schedule the next one."""
        _, message = answers.held.popleft()
        if answers.held:
            due, _ = answers.held[0]
            self._timers.set(due, self._release, answers)
        self._transmit(answers, message, out)

    def stop_holding(self, out: list[Effect]) -> None:
        """Send all held answers, and all later ones at once, because this node is about to leave or to stop."""
        self._is_stopping = True
        for answers in self._answers.values():
            self._release_all(answers, out)

    def _release_all(self, answers: _Answers, out: list[Effect]) -> None:
        """Send all held answers to a query."""
        self._timers.cancel(self._release, answers)
        while answers.held:
            _, message = answers.held.popleft()
            self._transmit(answers, message, out)

    def repeat(self, key: QueryKey, now: float, out: list[Effect]) -> None:
        """Send the kept answers to a query again, if there are any. They are not held, as the origin paces requests."""
        answers = self._answers.get(key)
        if answers is None or now > answers.kept_until or not self._repeat_limit.take(now):
            return
        if answers.may_carry_keys and sends_plaintext(self._memberlist.config):
            return  # The settings may have changed since the answer was made.
        for _, message in sorted(answers.latest.items()):
            if self._may_send(answers, now, out):
                self._memberlist.send_user(answers.to, message, out)

    def _may_send(self, answers: _Answers, now: float, out: list[Effect]) -> bool:
        """Return True if the origin's address is a member's, or if the rate limit for other addresses has room."""
        if self._is_member_address(answers.origin, answers.to) or self._non_member_limit.take(now):
            return True
        details = f"of={answers.origin!r} to={answers.to}"
        out.append(Notice(DEBUG, f"not responding to an address that is not a member's {details}"))
        return False

    def _is_member_address(self, name: str, address: Address) -> bool:
        """Return True if any member has this address. The member called `name` is tried first, to avoid a search."""
        member = self._table.get(name)
        if member is not None and member.address == address:
            return True
        return any(member.address == address for member in self._table.values())

    def _transmit(self, answers: _Answers, message: bytes, out: list[Effect]) -> None:
        """Send an encoded answer to the query's origin, and also through relays if the query asks for them."""
        self._memberlist.send_user(answers.to, message, out)
        if answers.relay_factor:
            self._send_relays(answers, message, out)

    # Relays

    def _send_relays(self, answers: _Answers, message: bytes, out: list[Effect]) -> None:
        """Ask as many random members as the query's relay factor says to forward an encoded answer to its origin.

        Nothing is sent if the cluster is too small for that, or if the relay request would exceed the size limit.
        """
        count = answers.relay_factor
        table = self._table
        if len(table) < count + 1:
            return
        relay = encode_relay(Relay(answers.addr, answers.to[1], answers.origin, message))
        if len(relay) > self._config.query_response_bytes:
            out.append(Notice(DEBUG, f"response too large to be relayed: {len(relay)} bytes"))
            return
        candidates = [member for member in table.values() if self._can_relay(member)]
        for member in self._rng.sample(candidates, min(count, len(candidates))):
            self._memberlist.send_user(member.address, relay, out)

    def _can_relay(self, member: Member) -> bool:
        """Return True if a member is another node, is alive, and has a protocol version with relays."""
        return member.status is ALIVE and member.protocol_max >= RELAY_PROTOCOL and member is not self._memberlist.local

    def relay(self, relay: Relay, now: float, out: list[Effect]) -> None:
        """Forward another node's response to the member that it is addressed to.

        Raise WireError if the message is not a response, the destination is not a member, the rate limit is exceeded,
        or this node would forward it unencrypted.
        """
        if not relay.message or relay.message[0] != QUERY_RESPONSE:
            raise WireError(BAD_TYPE, "relayed message is not a query response")
        if sends_plaintext(self._memberlist.config):  # The response may contain keys.
            raise WireError(RELAY_REFUSED, "this node does not encrypt what it sends")
        to = address_of(relay.addr, relay.port)
        if not self._is_member_address(relay.node, to) or not self._relay_limit.take(now):
            raise WireError(RELAY_REFUSED, f"for {relay.node!r}")
        self._memberlist.send_user(to, relay.message, out)
