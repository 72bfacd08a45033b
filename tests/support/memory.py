"""An in-memory network that connects engines within one process, for tests in virtual time."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field
from errno import ECONNREFUSED

import trio
import trio.testing

from gossipd.core.addresses import Address

BATCH_MAX = 64  # The number of packets that one `drain` delivers, as for a real port.


@dataclass
class MemoryNetwork:
    """The ports of all hosts, by address.

    If `refuses` is True, packets and connections to an address without a port are refused. Otherwise they get no reply.
    """

    ports: dict[Address, MemoryPort] = field(default_factory=dict)
    refuses: bool = True
    groups: dict[str, int] = field(default_factory=dict)
    """The partition of each host, 0 if it is not listed. Between partitions, packets are lost and connections hang."""

    def port(self, address: Address) -> MemoryPort:
        """Create and return the port at `address`."""
        self.ports[address] = MemoryPort(self, address)
        return self.ports[address]

    def crash(self, address: Address) -> None:
        """Remove the port at `address`, as if its process had died."""
        del self.ports[address]

    def reaches(self, source: Address, target: Address) -> bool:
        """Return True if the two hosts are in the same partition."""
        return self.groups.get(source[0], 0) == self.groups.get(target[0], 0)

    async def connect(self, to: Address, source: Address | None = None) -> trio.abc.Stream:
        """Open a stream to the port at `to`. Partitions apply only if `source` is given."""
        await trio.lowlevel.checkpoint()
        if source is not None and not self.reaches(source, to):
            await trio.sleep_forever()
        port = self.ports.get(to)
        if port is None:
            if self.refuses:
                raise ConnectionRefusedError(ECONNREFUSED, "Connection refused")
            await trio.sleep_forever()
        assert port is not None
        ours, theirs = trio.testing.memory_stream_pair()
        port.dialled.append(theirs)
        port.stream_bell.set()
        return ours


class MemoryPort:
    """One host's stand-in for both the UDP port and the TCP listener. `sent` records the packets that it has sent."""

    def __init__(self, network: MemoryNetwork, address: Address) -> None:
        self.address = address
        self.counters: dict[str, int] = {}
        self.sent: list[tuple[bytes, Address]] = []
        self.waiting: deque[tuple[bytes, Address]] = deque()
        self.refused: list[Address] = []
        self.send_error = ""  # If this is set, every send fails with it.
        self.dialled: deque[trio.abc.Stream] = deque()
        self.packet_bell = trio.Event()
        self.stream_bell = trio.Event()
        self._network = network

    @property
    def has_errors(self) -> bool:
        return bool(self.refused)

    async def wait(self) -> None:
        """Wait until a packet or a refusal is pending."""
        while not (self.waiting or self.refused):
            self.packet_bell = trio.Event()
            await self.packet_bell.wait()
        await trio.lowlevel.checkpoint()

    def last_age_s(self) -> float:
        return 0.0

    def drain(self, receive: Callable[[bytes, Address], None], should_pause: Callable[[], bool] | None = None) -> int:
        """Pass up to BATCH_MAX pending packets to `receive`, and return their number."""
        for count in range(BATCH_MAX):
            if not self.waiting:
                return count
            receive(*self.waiting.popleft())
            if should_pause and should_pause():
                return count + 1
        return BATCH_MAX

    def refusals(self) -> list[Address]:
        """Return and clear the addresses that have refused packets."""
        refused, self.refused = self.refused, []
        return refused

    def send(self, data: bytes, to: Address) -> str:
        """Deliver a packet immediately. Return `send_error`, which is "" unless a test has set it."""
        if self.send_error:
            return self.send_error
        self.sent.append((data, to))
        if not self._network.reaches(self.address, to):
            return ""
        target = self._network.ports.get(to)
        if target is not None:
            target.waiting.append((data, self.address))
            target.packet_bell.set()
        elif self._network.refuses:
            self.refused.append(to)
            self.packet_bell.set()
        return ""

    async def accept(self) -> tuple[trio.abc.Stream, Address]:
        """Wait for an incoming stream, and return it with a fixed peer address."""
        while not self.dialled:
            self.stream_bell = trio.Event()
            await self.stream_bell.wait()
        return self.dialled.popleft(), ("127.0.0.1", 40000)
