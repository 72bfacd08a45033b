"""Finds the *aliases* of known nodes: the addresses that they send from, where those differ from the advertised ones.

A machine may have several networks, a floating address, temporary IPv6 addresses or NAT. Its word about that proves
nothing, so this node pings the advertised address. Only the node there learns the ping's random sequence number, and
the source of the ack is therefore one of its addresses.
"""

from __future__ import annotations

from collections.abc import Callable, Set
from functools import partial

from gossipd.core.addresses import Address
from gossipd.core.effects import Effect
from gossipd.core.node import Node
from gossipd.core.swim.pings import PingResult, SinglePing

ALIASES_MAX = 4  # The most recent aliases of each host are kept.
PINGED_MAX = 32  # This many addresses are pinged at once, and the others wait.
PINGS = 3  # Each address gets up to this many pings, a probe timeout apart.


class Aliases:
    """The aliases by advertised host. Set `sender` to the source host of each packet before the node handles it."""

    def __init__(self, node: Node, on_found: Callable[[], None]) -> None:
        self.sender = ""
        self._node = node
        self._on_found = on_found
        self._by_host: dict[str, list[str]] = {}  # The most recent alias comes first.
        self._waiting: dict[Address, None] = {}  # This is an ordered set.
        self._pinged: set[Address] = set()

    def keep_only(self, hosts: Set[str]) -> list[str]:
        """Return the aliases of these hosts, and forget all others."""
        self._by_host = {host: aliases for host, aliases in self._by_host.items() if host in hosts}
        return [alias for aliases in self._by_host.values() for alias in aliases]

    def find(self, address: Address, now: float, out: list[Effect]) -> None:
        """Ping the node at `address` for its alias, unless that is in progress."""
        if address not in self._pinged:
            self._waiting[address] = None
            self._ping_waiting(now, out)

    def _ping_waiting(self, now: float, out: list[Effect]) -> None:
        timeout_s = self._node.config.swim.probe_timeout_s
        while self._waiting and len(self._pinged) < PINGED_MAX:
            address = next(iter(self._waiting))
            del self._waiting[address]
            self._pinged.add(address)
            ping = SinglePing("", address, timeout_s, partial(self._on_result, address), attempts=PINGS)
            self._node.prober.pings.send(ping, now, out)

    def _on_result(self, address: Address, result: PingResult, now: float, out: list[Effect]) -> None:
        self._pinged.remove(address)
        host = address[0]
        if result is PingResult.ACKED and self.sender != host:
            earlier = [alias for alias in self._by_host.get(host, ()) if alias != self.sender]
            self._by_host[host] = [self.sender, *earlier][:ALIASES_MAX]
            self._on_found()
        self._ping_waiting(now, out)
