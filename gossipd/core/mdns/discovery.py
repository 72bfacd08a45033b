"""Discovery of cluster members on the local network (RFC 6762): announce this node, send queries and responses.

Unlike Serf's agent, it announces this node, withdraws the announcement at the end, accepts responses at any time, and
sends queries less and less often. Queries are sent from a port of their own: responses to port 5353 could go to another
program that shares it. Serf sends such "legacy" queries, too.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, replace
from ipaddress import ip_address
from math import inf
from random import Random

from gossipd.core.addresses import Address
from gossipd.core.mdns.links import MDNS_PORT, Link
from gossipd.core.mdns.messages import PTR, Packet, Question, Record, decode, encode
from gossipd.core.mdns.peers import Peers
from gossipd.core.mdns.service import TTL_S, ServiceRecords, folded
from gossipd.core.timers import TimerQueue, TokenBucket
from gossipd.errors import WireError

ANNOUNCEMENTS = 3  # after 0, 1 and 3 s (RFC 6762 §8.3)
FIRST_QUERY_S = (0.02, 0.12)  # random, so that machines that start together spread theirs (RFC 6762 §5.2)
QUERY_PAUSE_S = 1.0  # doubles up to one of these:
QUERY_PAUSE_ALONE_S = 60.0  # there are no other members, or some failed: Serf's pause
QUERY_PAUSE_COMPLETE_S = 300.0  # all members are alive
RESPONSE_DELAY_S = (0.02, 0.12)  # before responses to the group (RFC 6762 §6)
RESPONSE_PAUSE_S = 1.0  # between responses to the group
PACKETS_PER_S, PACKETS_BURST = 100.0, 300.0  # that are decoded
PACKET_BYTES = 256  # a large packet counts as several of this size
RESPONSES_PER_S, RESPONSES_BURST = 20.0, 100.0  # to single nodes


@dataclass(slots=True)
class SendQuery:
    """Send a query to the group on `link`, from the private port."""

    link: Link
    data: bytes


@dataclass(slots=True)
class SendResponse:
    """Send records to the group on `link`, or to one node, from port 5353."""

    link: Link
    data: bytes
    to: Address | None = None


@dataclass(slots=True)
class Found:
    """All members that announce themselves now."""

    addresses: list[Address]


Action = SendQuery | SendResponse | Found


class Discovery:
    """`members` counts the other members, those that are alive and those that failed.

    `families`: whether the gossip sockets use IPv4 (False), IPv6 (True) or both; other addresses are ignored.

    `count` gets the reason for each packet and address that is ignored.
    """

    def __init__(
        self,
        service: ServiceRecords,
        members: Callable[[], tuple[int, int]],
        families: Iterable[bool],
        rng: Random,
        count: Callable[[str], None],
    ) -> None:
        self.service = service
        self.peers = Peers()
        self.links: dict[Link, None] = {}
        self._members, self._rng, self._count = members, rng, count
        self._families = tuple(families)
        self._timers: TimerQueue[str] = TimerQueue()
        self._announcement = service.announcement()
        self._pending: dict[Record, None] = {}  # for the next response to the group
        self._announcements = self._queries = 0  # since the links last changed
        self._last_query_at = self._responded = -inf
        self._last_query = b""
        self._packets = TokenBucket(PACKETS_PER_S, PACKETS_BURST)
        self._responses = TokenBucket(RESPONSES_PER_S, RESPONSES_BURST)

    # --- what the shell calls ----------------------------------------------------------------------------------------

    def next_deadline(self) -> float:
        return self._timers.next_deadline()

    def set_links(self, links: Iterable[Link], now: float) -> None:
        """The current links. A new one restarts announcements and queries."""
        before, self.links = self.links, dict.fromkeys(links)
        if self.links.keys() - before.keys():
            start = max(now, self._responded + RESPONSE_PAUSE_S)
            self._announcements = self._queries = 0
            self._timers.set("announce", start)
            self._timers.set("query", start + self._rng.uniform(*FIRST_QUERY_S))

    def advance(self, now: float, out: list[Action]) -> None:
        while (key := self._timers.pop_due(now)) is not None:
            match key:
                case "announce":
                    self._announce(now, out)
                case "query":
                    self._query(now, out)
                case _:
                    records, self._pending = [*self._pending], {}  # first: should this raise, others are answered
                    self._tell_group(encode(Packet(response=True, records=records)), now, out)

    def receive(self, data: bytes, source: Address, link: Link, to_group: bool, now: float, out: list[Action]) -> None:
        """A packet arrived; `to_group` if it was sent to the multicast group. Never raises."""
        if link not in self.links or not self.service.may_concern(data):
            return
        if data in (self._announcement, self._last_query):
            return  # our own: the group includes the sender
        if not self._packets.take(now, 1 + len(data) // PACKET_BYTES):
            self._count("mdns packet dropped")
            return
        try:
            packet = decode(data)
        except WireError as error:
            self._count(error.reason)
            return
        if not packet.response:
            self._receive_query(packet, source, link, now, out)
        elif source[1] == MDNS_PORT and (to_group or link.has(source[0])):  # RFC 6762 §6, §11
            self._receive_response(packet, source[0], link, now, out)
        else:
            self._count("mdns response not from this link")

    def query_now(self, now: float, out: list[Action]) -> None:
        """A user wants a current list: send a query, but at most one a second."""
        if now >= self._last_query_at + QUERY_PAUSE_S:
            self._send_query(now, out)

    def move(self, address: Address, now: float, out: list[Action]) -> None:
        """This node has another address: withdraw its records, and announce the new ones."""
        self.goodbye(now, out)
        self.service = ServiceRecords(self.service.cluster, self.service.node, address)
        self._announcement, self._announcements = self.service.announcement(), 0
        self._timers.set("announce", now)

    def goodbye(self, now: float, out: list[Action]) -> None:
        """Withdraw this node's records (RFC 6762 §10.1)."""
        self._tell_group(self.service.goodbye(), now, out)

    # --- announcements and queries -----------------------------------------------------------------------------------

    def _links_to_announce_on(self) -> Iterator[Link]:
        """A loopback address is announced on loopback interfaces only."""
        loopback = ip_address(self.service.address[0]).is_loopback
        return (link for link in self.links if link.loopback or not loopback)

    def _tell_group(self, data: bytes, now: float, out: list[Action]) -> None:
        out.extend(SendResponse(link, data) for link in self._links_to_announce_on())
        self._responded = now

    def _announce(self, now: float, out: list[Action]) -> None:
        self._tell_group(self._announcement, now, out)
        self._announcements += 1
        if self._announcements < ANNOUNCEMENTS:
            self._timers.set("announce", now + 2 ** (self._announcements - 1))

    def _query(self, now: float, out: list[Action]) -> None:
        self._timers.set("query", now + QUERY_PAUSE_ALONE_S)  # should this raise
        self._send_query(now, out)
        out.append(Found(self.peers.addresses(now)))  # some may have expired
        others, failed = self._members()
        longest = (
            max(QUERY_PAUSE_COMPLETE_S, 2.0 * others)
            if others and not failed
            else max(QUERY_PAUSE_ALONE_S, 1.0 * others)
        )
        pause = min(longest, QUERY_PAUSE_S * 2 ** min(self._queries, 20))
        self._queries += 1
        self._timers.set("query", now + pause * self._rng.uniform(0.9, 1.1))

    def _send_query(self, now: float, out: list[Action]) -> None:
        self._last_query = encode(Packet(id=self._rng.getrandbits(16), questions=[Question(self.service.name, PTR)]))
        self._last_query_at = now
        out.extend(SendQuery(link, self._last_query) for link in self.links)

    # --- received queries --------------------------------------------------------------------------------------------

    def _receive_query(self, packet: Packet, source: Address, link: Link, now: float, out: list[Action]) -> None:
        records = dict.fromkeys(record for question in packet.questions for record in self.service.answer(question))
        if not records or link not in self._links_to_announce_on() or self._is_known(packet, records):
            return
        if source[1] == MDNS_PORT:
            if not self._pending:  # one response for all queries that arrive meanwhile
                soonest = now + self._rng.uniform(*RESPONSE_DELAY_S)
                self._timers.set("respond", max(soonest, self._responded + RESPONSE_PAUSE_S))
            self._pending |= records
        elif link.has(source[0]) and self._responses.take(now):  # a legacy query (RFC 6762 §6.7)
            plain = [replace(record, flush=False) for record in records]
            out.append(SendResponse(link, encode(Packet(packet.id, True, packet.questions[:1], plain)), source))

    def _is_known(self, packet: Packet, records: dict[Record, None]) -> bool:
        """The query lists our record among the known answers, with enough time to live (RFC 6762 §7.1)."""
        known = [
            folded(record.target, self.service.name)
            for record in packet.records
            if record.type == PTR and 2 * record.ttl >= TTL_S
        ]
        return self.service.pointer in records and folded(self.service.instance, self.service.name) in known

    # --- received responses ------------------------------------------------------------------------------------------

    def _receive_response(self, packet: Packet, source: str, link: Link, now: float, out: list[Action]) -> None:
        for name in self.service.withdrawn(packet):
            self.peers.forget(name)
        for name, host, server in self.service.announced(packet):
            if not server.port or (":" in host) not in self._families or not link.may_have(host):
                self._count("mdns address of no use")
            elif (host, server.port) != self.service.address:
                self.peers.found(name, (host, server.port), server.ttl, source, link.interface, now)
        out.append(Found(self.peers.addresses(now)))
