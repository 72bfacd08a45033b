"""Finds cluster members on the local network by multicast DNS (RFC 6762). Like the rest of the core, it does no I/O.

When a link appears, the node announces its records three times, and starts to query for the other members. The pause
between queries doubles up to a limit, which is longer while all members are alive. Responses and announcements fill a
cache of peers, whose addresses go to the daemon to be joined.

Unlike Serf's agent, gossipd announces itself, withdraws the announcement when it stops, accepts responses at any time,
and backs off its queries.

Each query is sent from two ports. The one from port 5353 (RFC 6762 §5.2) gets responses that pass a firewall which
admits that port. The one from a private port, a "legacy" query, is for Serf's agents. They always respond by unicast,
and at port 5353 that response may be delivered to another program.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, replace
from ipaddress import ip_address
from math import inf
from random import Random

from gossipd.core.addresses import Address
from gossipd.core.dns.codec import PTR, Question
from gossipd.core.mdns.links import MDNS_PORT, Link
from gossipd.core.mdns.messages import Packet, Record, decode, encode
from gossipd.core.mdns.peers import Peers
from gossipd.core.mdns.service import TTL_S, ServiceRecords, fold_case
from gossipd.core.timers import Timers, TokenBucket
from gossipd.errors import WireError

ANNOUNCEMENTS = 3
"""How many times the records are announced: after 0, 1 and 3 s (RFC 6762 §8.3)."""
FIRST_QUERY_S = (0.02, 0.12)
"""The range of the random delay before the first query, for machines that start together (RFC 6762 §5.2)."""
QUERY_PAUSE_S = 1.0
"""The pause after the first query. It doubles after each query, up to one of the next two limits."""
QUERY_PAUSE_ALONE_S = 60.0
"""The longest pause while there are no other members, or some have failed. This is Serf's interval."""
QUERY_PAUSE_COMPLETE_S = 300.0
"""The longest pause while all members are alive."""
MEMBER_PAUSE_ALONE_S = 1.0
MEMBER_PAUSE_COMPLETE_S = 2.0
"""The two limits are at least this long for each live member, because every member responds to every query."""
DOUBLINGS_MAX = 20  # By then the pause exceeds every limit. Without a bound, the number would overflow.
QUERY_JITTER = (0.9, 1.1)  # The range of a random factor for each pause.
SHARED_QUERY_PAUSE_S = 2.0
"""After any node's query from port 5353, periodic ones from that port pause this long for each live member. All nodes
receive the responses (RFC 6762 §7.3), so their rate would otherwise grow with the cluster."""
RESPONSE_DELAY_S = (0.02, 0.12)
"""The range of the random delay before a multicast response (RFC 6762 §6)."""
RESPONSE_PAUSE_S = 1.0
"""The shortest interval between multicast responses."""

# The token bucket for decoding packets, which bounds the CPU time that a flood can take. A packet costs one token, and
# one more for every PACKET_BYTES.
PACKETS_PER_S = 100.0
PACKETS_BURST = 300.0
PACKET_BYTES = 256

# The token bucket for unicast responses.
RESPONSES_PER_S = 20.0
RESPONSES_BURST = 100.0


@dataclass(slots=True)
class SendQuery:
    """Send a query to the multicast group on `link`, from the private port, and from port 5353 too if `shared`."""

    link: Link
    data: bytes
    shared: bool = False


@dataclass(slots=True)
class SendResponse:
    """Send a response from port 5353 on `link`: to the address `to`, or to the multicast group if that is None."""

    link: Link
    data: bytes
    to: Address | None = None


@dataclass(slots=True)
class PeersFound:
    """Reports the addresses of all peers that are currently announced. It replaces the previous report."""

    addresses: list[Address]


Action = SendQuery | SendResponse | PeersFound


class Discovery:
    """The state machine of mDNS discovery. Its methods append the actions for the daemon to `out`.

    `members` returns the number of other members that are alive, and the number that have failed. `families` contains
    False if the gossip sockets use IPv4, and True if they use IPv6. Addresses of another family are ignored. `count` is
    called with the reason whenever a packet or an address is rejected.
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
        self.links: dict[Link, None] = {}  # used as an ordered set
        self._count_members = members
        self._rng = rng
        self._count = count
        self._families = tuple(families)
        self._timers: Timers[Action] = Timers()
        self._announcement = service.announcement()
        self._pending_records: dict[Record, None] = {}  # the records for the next multicast response, as an ordered set
        # Both counts restart when a link appears.
        self._announcements_sent = 0
        self._queries_sent = 0
        self._last_query_at = -inf
        self._last_shared_query_at: dict[Link, float] = {}  # when any node last queried from port 5353
        self._last_multicast_at = -inf
        self._last_query = b""
        self._packet_budget = TokenBucket(PACKETS_PER_S, PACKETS_BURST)
        self._unicast_budget = TokenBucket(RESPONSES_PER_S, RESPONSES_BURST)

    # --- inputs from the daemon ---

    def next_deadline(self) -> float:
        """Return the time at which `advance` must be called next."""
        return self._timers.next_deadline()

    def set_links(self, links: Iterable[Link], now: float) -> None:
        """Replace the set of links. If any of them is new, restart the announcements and the queries."""
        previous = self.links
        self.links = dict.fromkeys(links)
        self._last_shared_query_at = {link: self._last_shared_query_at.get(link, -inf) for link in self.links}
        if self.links.keys() - previous.keys():
            start = max(now, self._last_multicast_at + RESPONSE_PAUSE_S)
            self._announcements_sent = self._queries_sent = 0
            self._timers.set(start, self._announce)
            self._timers.set(start + self._rng.uniform(*FIRST_QUERY_S), self._periodic_query)

    def advance(self, now: float, out: list[Action]) -> None:
        """Run the timers that are due at `now`."""
        self._timers.advance(now, out)

    def receive(self, data: bytes, source: Address, link: Link, to_group: bool, now: float, out: list[Action]) -> None:
        """Handle a packet that arrived on `link`. `to_group` is true if it was sent to the multicast group.

        Invalid packets are counted, and never raise an exception.
        """
        if link not in self.links or not self.service.may_concern(data):
            return
        if data in (self._announcement, self._last_query):
            return  # multicast delivers our own packets to us too
        if not self._packet_budget.take(now, 1 + len(data) // PACKET_BYTES):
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
            self._receive_response(packet, source[0], link, to_group, now, out)
        else:
            self._count("mdns response not from this link")

    def query_now(self, now: float, out: list[Action]) -> None:
        """Send a query for a user who wants a current list, unless one was sent within the last second."""
        if now >= self._last_query_at + QUERY_PAUSE_S:
            self._send_query(now, out, shared_pause_s=0.0)

    def move(self, address: Address, now: float, out: list[Action]) -> None:
        """Withdraw this node's records, and announce new ones for its new `address`."""
        self.goodbye(now, out)
        self.service = ServiceRecords(self.service.cluster, self.service.node, address)
        self._announcement = self.service.announcement()
        self._announcements_sent = 0
        self._timers.set(now, self._announce)

    def goodbye(self, now: float, out: list[Action]) -> None:
        """Withdraw this node's records (RFC 6762 §10.1), and drop a delayed response that would restore them."""
        self._timers.cancel(self._send_delayed_response)
        self._pending_records = {}
        self._multicast_response(self.service.goodbye(), now, out)

    # --- announcements and queries ---

    def _links_to_announce_on(self) -> Iterator[Link]:
        """Return the links on which this node's address is usable: only loopback links if it is a loopback address."""
        loopback = ip_address(self.service.address[0]).is_loopback
        return (link for link in self.links if link.loopback or not loopback)

    def _multicast_response(self, data: bytes, now: float, out: list[Action]) -> None:
        """Send the response `data` to the multicast group on every link on which this node is announced."""
        out.extend(SendResponse(link, data) for link in self._links_to_announce_on())
        self._last_multicast_at = now

    def _announce(self, now: float, out: list[Action]) -> None:
        """Announce this node's records, and schedule the next announcement unless this was the last."""
        self._multicast_response(self._announcement, now, out)
        self._announcements_sent += 1
        if self._announcements_sent < ANNOUNCEMENTS:
            self._timers.set(now + 2 ** (self._announcements_sent - 1), self._announce)

    def _periodic_query(self, now: float, out: list[Action]) -> None:
        """Send the periodic query, report the current peers, and schedule the next query."""
        self._timers.set(now + QUERY_PAUSE_ALONE_S, self._periodic_query)  # a fallback, in case the code below raises
        alive, failed = self._count_members()
        self._send_query(now, out, shared_pause_s=SHARED_QUERY_PAUSE_S * alive)
        out.append(PeersFound(self.peers.addresses(now)))  # some records may have expired
        if alive and not failed:
            longest_pause = max(QUERY_PAUSE_COMPLETE_S, MEMBER_PAUSE_COMPLETE_S * alive)
        else:
            longest_pause = max(QUERY_PAUSE_ALONE_S, MEMBER_PAUSE_ALONE_S * alive)
        pause = min(longest_pause, QUERY_PAUSE_S * 2 ** min(self._queries_sent, DOUBLINGS_MAX))
        self._queries_sent += 1
        self._timers.set(now + pause * self._rng.uniform(*QUERY_JITTER), self._periodic_query)

    def _send_query(self, now: float, out: list[Action], shared_pause_s: float) -> None:
        """Query for the cluster's service on every link, also from port 5353 if no node has for `shared_pause_s`."""
        # The ID is random instead of 0, so that this node can tell its own query from those of others.
        self._last_query = encode(Packet(id=self._rng.getrandbits(16), questions=[Question(self.service.name, PTR)]))
        self._last_query_at = now
        for link in self.links:
            shared = now >= self._last_shared_query_at[link] + shared_pause_s
            if shared:
                self._last_shared_query_at[link] = now
            out.append(SendQuery(link, self._last_query, shared))

    # --- received queries ---

    def _receive_query(self, packet: Packet, source: Address, link: Link, now: float, out: list[Action]) -> None:
        """Respond to a query about this node: by delayed multicast if it came from port 5353, else by unicast."""
        records = dict.fromkeys(record for question in packet.questions for record in self.service.answer(question))
        if not records or link not in self._links_to_announce_on() or self._is_known_answer(packet, records):
            return
        if source[1] == MDNS_PORT:
            if self.service.ptr_record in records and not packet.records:
                self._last_shared_query_at[link] = now
            if all(question.type == PTR for question in packet.questions):
                records.pop(self.service.txt_record, None)  # `service.py` explains why
            if not self._pending_records:  # one response serves all queries that arrive during the delay
                soonest = now + self._rng.uniform(*RESPONSE_DELAY_S)
                self._timers.set(max(soonest, self._last_multicast_at + RESPONSE_PAUSE_S), self._send_delayed_response)
            self._pending_records |= records
        elif link.has(source[0]) and self._unicast_budget.take(now):  # a legacy query (RFC 6762 §6.7)
            legacy_records = [replace(record, flush=False) for record in records]
            response = Packet(packet.id, response=True, questions=packet.questions[:1], records=legacy_records)
            out.append(SendResponse(link, encode(response), to=source))

    def _send_delayed_response(self, now: float, out: list[Action]) -> None:
        records = list(self._pending_records)
        # Clear the set first, so that later queries are answered even if encoding raises.
        self._pending_records = {}
        self._multicast_response(encode(Packet(response=True, records=records)), now, out)

    def _is_known_answer(self, packet: Packet, records: dict[Record, None]) -> bool:
        """Return True if the response `records` is unnecessary because the querier already knows this node.

        That is the case if the query lists this node's PTR record with at least half of its TTL left (RFC 6762 §7.1).
        """
        known = [
            fold_case(record.target, self.service.name)
            for record in packet.records
            if record.type == PTR and 2 * record.ttl >= TTL_S
        ]
        return self.service.ptr_record in records and fold_case(self.service.instance, self.service.name) in known

    # --- received responses ---

    def _receive_response(
        self, packet: Packet, source: str, link: Link, to_group: bool, now: float, out: list[Action]
    ) -> None:
        """Update the cache from the announcements and withdrawals in a response, and report the current peers."""
        for name in self.service.withdrawn(packet):
            self.peers.withdraw(name, now)
        for name, host, server in self.service.announced(packet):
            if not to_group and self.peers.has_just_withdrawn(name, now):
                continue  # unicast responses arrive on another socket, which may be read after that of the goodbye
            if not server.port or (":" in host) not in self._families or not link.may_have(host):
                self._count("mdns address of no use")
            elif (host, server.port) != self.service.address:
                self.peers.add(name, (host, server.port), server.ttl, source, link.interface, now)
            elif self._is_from_other_node(server, source, link):
                # Both machines have this address, as Vagrant's do. A join through this link makes them give it up.
                self.peers.add(name, (source, server.port), server.ttl, source, link.interface, now)
        out.append(PeersFound(self.peers.addresses(now)))

    def _is_from_other_node(self, server: Record, source: str, link: Link) -> bool:
        """Return True if an SRV record with this node's address is another node's, which can be joined at `source`."""
        service = self.service
        return (
            fold_case(server.name, service.name) != fold_case(service.instance, service.name)
            and source != service.address[0]
            and (":" in source) in self._families
            and link.has(source)
            and link.may_have(source)
        )
