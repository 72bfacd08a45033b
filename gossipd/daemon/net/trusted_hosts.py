"""Decides whose packets and connections a node accepts while it does not require encryption.

Such a node would otherwise let any host that can route to it join, read its members and run its handlers. It trusts:

* the private networks, and those in `network.trusted`
* its members, also departed ones and those of the snapshot
* the addresses of its seeds, and those that mDNS has found
* the other addresses that all those nodes send from (aliases.py)
* for a while, a host that it expects: one that a client has joined, an invitee, or a neighbour that has used mDNS

Every other host is a *stranger*. Its input never reaches the core, so it causes no trouble either. The exceptions are
input that proves itself: an encrypted message, an invitation, and the ack of a ping, whose sequence number is secret.
The last one lets a node admit a new member that it has learned of from another member.
"""

from __future__ import annotations

import os
import socket
import time
from collections.abc import Callable, Iterable
from functools import partial
from ipaddress import ip_network
from math import inf

from gossipd.core.addresses import Address, unpack_ip
from gossipd.core.events import MEMBER_JOIN, Event, MemberEvent
from gossipd.core.node import Node
from gossipd.core.swim.pings import Step
from gossipd.core.timers import TokenBucket
from gossipd.core.wire.codec import decode, encode
from gossipd.core.wire.messages import ACK, PING, Ack, Err, Ping
from gossipd.core.wire.packet import Envelope
from gossipd.core.wire.reasons import UNTRUSTED
from gossipd.core.wire.stream import seal_stream
from gossipd.daemon.net.aliases import Aliases
from gossipd.daemon.net.interfaces import PRIVATE_NETWORKS
from gossipd.errors import WireError

EXPECTED_S = 60.0  # An expected host is trusted for this long.
EXPECTED_MAX = 4096  # One more expected host displaces the oldest.
CACHED_MAX = 8192  # This many hosts are remembered as being in the trusted networks.
REVIEW_S = 1.0  # The host of a forgotten member remains trusted for at most this long.
# The token bucket for opening the packets of strangers. A packet costs one token, and one more for each millisecond.
OPENED_PER_S = 50.0
OPENED_BURST = 500.0

_ALWAYS_TRUSTED = (*map(str, PRIVATE_NETWORKS), "127.0.0.0/8", "::1/128", "169.254.0.0/16", "fe80::/10")
_SUBNET_BYTES = 8  # An IPv6 host chooses the rest of its addresses itself.


class Networks:
    """The private networks and further ones. A look-up avoids `ipaddress`, which is too slow for a flood."""

    def __init__(self, further: tuple[str, ...]) -> None:
        self.further = further
        self._cached: set[str] = set()
        # The prefixes as integers, by the size of an address in bytes and by the number of bits after the prefix.
        self._prefixes: dict[int, dict[int, set[int]]] = {4: {}, 16: {}}
        for text in (*_ALWAYS_TRUSTED, *further):
            network = ip_network(text, strict=False)
            host_bits = network.max_prefixlen - network.prefixlen
            prefixes = self._prefixes[network.max_prefixlen // 8].setdefault(host_bits, set())
            prefixes.add(int(network.network_address) >> host_bits)

    def has(self, host: str) -> bool:
        """Return True if the numeric `host`, which may have a scope, is in one of the networks."""
        if host in self._cached:
            return True
        packed = _pack(host)
        number = int.from_bytes(packed)
        for host_bits, prefixes in self._prefixes[len(packed)].items():
            if number >> host_bits in prefixes:
                if len(self._cached) >= CACHED_MAX:
                    self._cached.clear()
                self._cached.add(host)
                return True
        return False


class TrustedHosts:
    """The hosts that a node trusts. IPv4-mapped addresses must be passed in their IPv4 form, as in any `Address`."""

    def __init__(self, node: Node, run_in_core: Callable[[Step], None]) -> None:
        self._node = node
        self._run_in_core = run_in_core
        self._networks = Networks(())
        self._aliases = Aliases(node, self._note_change)
        self._offered: dict[object, frozenset[Address]] = {}
        self._expected_until: dict[str | bytes, float] = {}  # By host or IPv6 subnet, with the earliest time first.
        self._known: set[str] = set()
        self._known_version = -1  # This is the node's `members_version` for `_known`.
        self._next_review = -inf
        self._opening_budget = TokenBucket(OPENED_PER_S, OPENED_BURST)

    # Reasons for trust

    def offer(self, source: object, addresses: Iterable[Address]) -> None:
        """Replace the addresses whose hosts are trusted because `source`, such as a seed, names them."""
        offered = frozenset(addresses)
        if offered != self._offered.pop(source, frozenset()):
            self._note_change()
        if offered:
            self._offered[source] = offered

    def expect(self, host: str, now: float, *, with_subnet: bool = False) -> None:
        """Trust `host` for EXPECTED_S, in which it can become a member. `with_subnet` applies only to IPv6."""
        key = _pack(host)[:_SUBNET_BYTES] if with_subnet and ":" in host else host
        self._expected_until.pop(key, None)
        self._expected_until[key] = now + EXPECTED_S
        if len(self._expected_until) > EXPECTED_MAX:
            del self._expected_until[next(iter(self._expected_until))]

    def on_event(self, event: Event) -> None:
        """Find out from which address a new member sends, before any of its messages is lost."""
        if isinstance(event, MemberEvent) and event.kind == MEMBER_JOIN:
            for member in event.members:
                if member.name != self._node.name and not self.needs_no_proof(member.address[0]):
                    self._run_in_core(partial(self._aliases.find, member.address))

    def _note_change(self) -> None:
        self._next_review = -inf

    # Decisions

    def includes(self, host: str, now: float) -> bool:
        """Return True unless `host` is a stranger. A node that requires encryption has no strangers."""
        return self.needs_no_proof(host) or self._is_known(host, now) or self._is_expected(host, now)

    def admits_packet(self, data: bytes, host: str, now: float) -> bool:
        """Return True if this packet from `host` may be passed to the node, which the caller must then do at once."""
        self._aliases.sender = host
        return self.includes(host, now) or (self._opening_budget.take(now) and self._examine(data))

    def refusal(self, host: str) -> bytes:
        """Return the reply to a stranger's stream."""
        text = (
            f"{UNTRUSTED}: on the node that you join, add {host} to network.trusted (-trusted for serf agent), "
            "or encrypt the cluster"
        )
        return seal_stream(self._envelope(), encode(Err(text)), dialled=False, compress=False)

    def _envelope(self) -> Envelope:
        swim = self._node.config.swim
        label = swim.label.encode()
        return Envelope(
            self._node.keyring, label, False, os.urandom, verify_incoming=False, verify_outgoing=swim.verify_outgoing
        )

    def needs_no_proof(self, host: str) -> bool:
        """Return True if the settings alone admit `host`."""
        swim = self._node.config.swim
        if swim.verify_incoming and self._node.keyring:
            return True
        if swim.trusted is not self._networks.further:
            self._networks = Networks(swim.trusted)
        return self._networks.has(host)

    def _is_known(self, host: str, now: float) -> bool:
        """Return True for the host of a member, a seed or a discovered node. No stranger can force a new list."""
        node = self._node
        if now >= self._next_review or (host not in self._known and self._known_version != node.members_version):
            self._known = {host for addresses in self._offered.values() for host, _ in addresses}
            self._known.update(node.member_hosts(), (entry.address[0] for entry in node.departures))
            self._known.update(self._aliases.keep_only(self._known))
            self._known_version = node.members_version
            self._next_review = now + REVIEW_S
        return host in self._known

    def _is_expected(self, host: str, now: float) -> bool:
        until = self._expected_until
        return now < until.get(host, now) or (":" in host and now < until.get(_pack(host)[:_SUBNET_BYTES], now))

    def _examine(self, data: bytes) -> bool:
        """Return True if a stranger's packet proves itself, and charge the time that this takes to the budget."""
        started_s = time.thread_time()
        try:
            return self._has_proof(data)
        except WireError:
            return False
        finally:
            self._opening_budget.spend(int(1000 * (time.thread_time() - started_s)))

    def _has_proof(self, data: bytes) -> bool:
        """Return True if a packet is encrypted or acknowledges a ping. Raises WireError.

        Only its first ping or ack counts, so that a packet makes a single guess.
        """
        node = self._node
        envelope = self._envelope()
        parts, _ = envelope.open(data)
        if node.keyring and not envelope.plaintext:
            return True
        match next((decode(part) for part in parts if part[0] in (PING, ACK)), None):
            case Ack(seq=seq):
                return seq in node.prober.pings
            case Ping() as ping if ping.node in ("", node.name) and (address := self._known_address(ping)):
                # The ping proves nothing, but may come from an alias. The ack goes to the known address, and lets a
                # node that is looking for this node's alias find it.
                self._run_in_core(partial(node.prober.on_ping, Ping(ping.seq, ""), address))
                self._run_in_core(partial(self._aliases.find, address))
        return False

    def _known_address(self, ping: Ping) -> Address | None:
        """Return the address of the member, seed or discovered node that a ping claims to be from, if there is one."""
        node = self._node
        if ping.source_node == node.name:
            return None
        if record := node.member(ping.source_node) or node.departures.get(ping.source_node):
            return record.address
        claimed = (unpack_ip(ping.source_addr), ping.source_port)
        return claimed if any(claimed in addresses for addresses in self._offered.values()) else None


def _pack(host: str) -> bytes:
    """Convert a numeric host to 4 or 16 bytes, as `pack_ip` does, but fast enough for a flood."""
    if ":" in host:
        return socket.inet_pton(socket.AF_INET6, host.partition("%")[0])
    return socket.inet_aton(host)
