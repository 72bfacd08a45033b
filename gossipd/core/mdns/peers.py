"""The cache of nodes that have announced themselves by mDNS as members of this cluster."""

from __future__ import annotations

from dataclasses import dataclass
from math import inf

from gossipd.core.addresses import Address

PEERS_MAX = 2048
"""The size of the cache. When it is full, the peer with the oldest announcement is evicted."""
TTL_MAX_S = 4500
"""The longest time to live that is honoured: the 75 minutes that RFC 6762 §10 recommends for most records."""
REORDERING_S = 1.0
"""For this long after a node's goodbye, a response from it may have been sent before the goodbye."""


@dataclass(slots=True, eq=False)
class Peer:
    """A node that was announced at one address. All times are in monotonic seconds."""

    name: str
    address: Address
    source: str  # the IP address that sent the latest response about this node
    last_seen_at: float  # when that response arrived
    expires: float
    interfaces: dict[str, float]  # when the latest response arrived on each interface


class Peers:
    """The announced nodes by address, each kept until its record expires or is withdrawn."""

    def __init__(self) -> None:
        self._peers: dict[Address, Peer] = {}  # ordered by latest announcement, oldest first
        self._withdrawn_at: dict[str, float] = {}  # the times of the last PEERS_MAX goodbyes by name, oldest first

    def add(self, name: str, address: Address, ttl: int, source: str, interface: str, now: float) -> None:
        """Add or refresh the peer at `address`, which a response from `source` has announced for `ttl` seconds."""
        previous = self._peers.pop(address, None)
        interfaces = dict(previous.interfaces) if previous else {}
        interfaces[interface] = now
        expires = now + min(ttl, TTL_MAX_S)
        self._peers[address] = Peer(name, address, source, last_seen_at=now, expires=expires, interfaces=interfaces)
        if len(self._peers) > PEERS_MAX:
            del self._peers[next(iter(self._peers))]

    def forget(self, name: str) -> None:
        """Remove all addresses of the node `name`."""
        self._peers = {address: peer for address, peer in self._peers.items() if peer.name != name}

    def withdraw(self, name: str, now: float) -> None:
        """Forget the node `name`, and record the time of its goodbye."""
        self.forget(name)
        self._withdrawn_at.pop(name, None)
        self._withdrawn_at[name] = now
        if len(self._withdrawn_at) > PEERS_MAX:
            del self._withdrawn_at[next(iter(self._withdrawn_at))]

    def has_just_withdrawn(self, name: str, now: float) -> bool:
        """Return True if the goodbye of the node `name` arrived less than REORDERING_S ago."""
        return now < self._withdrawn_at.get(name, -inf) + REORDERING_S

    def addresses(self, now: float) -> list[Address]:
        """Remove the expired peers, and return the addresses of the others."""
        self._peers = {address: peer for address, peer in self._peers.items() if peer.expires > now}
        return [*self._peers]

    def current(self, now: float) -> list[Peer]:
        """Remove the expired peers, and return the others sorted by name and address."""
        peers = [self._peers[address] for address in self.addresses(now)]
        return sorted(peers, key=lambda peer: (peer.name, peer.address))
