"""Nodes that announce themselves by mDNS as members of our cluster."""

from __future__ import annotations

from dataclasses import dataclass

from gossipd.core.addresses import Address

PEERS_MAX = 2048  # then those are forgotten that were found longest ago
TTL_MAX_S = 4500


@dataclass(slots=True, eq=False)
class Peer:
    name: str
    address: Address
    source: str  # host that sent the last response about it
    heard: float  # when: seconds, monotonic
    expires: float
    interfaces: dict[str, float]  # last response on each


class Peers:
    def __init__(self) -> None:
        self._peers: dict[Address, Peer] = {}  # the latest response last

    def found(self, name: str, address: Address, ttl: int, source: str, interface: str, now: float) -> None:
        """A response announces this member."""
        before = self._peers.pop(address, None)
        interfaces = {**(before.interfaces if before else {}), interface: now}
        self._peers[address] = Peer(name, address, source, now, now + min(ttl, TTL_MAX_S), interfaces)
        if len(self._peers) > PEERS_MAX:
            del self._peers[next(iter(self._peers))]

    def forget(self, name: str) -> None:
        """The node withdrew its announcement."""
        self._peers = {address: peer for address, peer in self._peers.items() if peer.name != name}

    def addresses(self, now: float) -> list[Address]:
        """Of those whose records have not expired."""
        self._peers = {address: peer for address, peer in self._peers.items() if peer.expires > now}
        return [*self._peers]

    def listed(self, now: float) -> list[Peer]:
        """The same by name."""
        return sorted(map(self._peers.__getitem__, self.addresses(now)), key=lambda peer: (peer.name, peer.address))
