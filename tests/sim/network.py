"""The simulated network: loss, delay and corruption of packets, the duration of streams, and partitions."""

from __future__ import annotations

import math
from dataclasses import dataclass
from random import Random

SEGMENT_BYTES = 1460
FIRST_WINDOW_BYTES = 10 * SEGMENT_BYTES
SYN_RETRY_S = 1.0  # Linux's delay before it first retransmits a SYN. The delay doubles each time.
DATA_RETRY_S = 0.2  # Linux's minimum retransmission timeout, which also doubles.
BYTES_PER_S = 125e6
FLIPPED_BITS_MAX = 8


@dataclass(slots=True)
class Quality:
    """The quality of the network. Probabilities apply to each packet. One-way delays are uniform between the bounds."""

    delay_min_s: float = 0.0002
    delay_max_s: float = 0.0010
    loss: float = 0.0
    duplicate: float = 0.0
    reorder: float = 0.0  # The probability of an extra delay of up to `reorder_s`, so that later packets overtake.
    reorder_s: float = 0.05
    corrupt: float = 0.0  # The probability that a packet has bits flipped, is truncated, or is extended.


@dataclass(slots=True)
class LinkFault:
    """A fault of the traffic in one direction, from the host `source` to the host `target`. "" stands for any host."""

    source: str = ""
    target: str = ""
    loss: float = 0.0  # This affects only packets. The value 1 blocks UDP.
    delay_s: float = 0.0
    packet_bytes_max: float = math.inf
    blocks_connections: bool = False  # Connections in the opposite direction still work.

    def affects(self, source: str, target: str) -> bool:
        return self.source in ("", source) and self.target in ("", target)


class Network:
    """Decides at random what happens to each packet and stream. Partitions and firewalls refer to hosts by name."""

    def __init__(self, quality: Quality, rng: Random) -> None:
        self.quality = quality
        self._rng = rng
        self._groups: dict[str, int] = {}
        self._cut_links: set[tuple[str, str]] = set()
        self._rejects: set[tuple[str, str]] = set()
        self._udp_rejected: set[str] = set()
        self._link_faults: list[LinkFault] = []
        self.restricted = False  # True if there is any partition, cut or firewall. Every packet checks this.

    # Reachability

    def split(self, groups: list[list[str]]) -> None:
        """Block all traffic between hosts of different groups. The hosts that are not listed form one more group."""
        self._groups = {name: number for number, group in enumerate(groups, 1) for name in group}
        self._update_restricted()

    def heal(self) -> None:
        """Remove all partitions, cuts and firewalls."""
        self._groups = {}
        self._cut_links.clear()
        self._rejects.clear()
        self._udp_rejected.clear()
        self._link_faults.clear()
        self._update_restricted()

    def cut(self, source: str, target: str) -> None:
        """Drop all traffic from `source` to `target`. The opposite direction is not affected."""
        self._cut_links.add((source, target))
        self._update_restricted()

    def reject(self, source: str, target: str) -> None:
        """Add a firewall that refuses packets and connections from `source` to `target`. Replies on streams pass."""
        self._rejects.add((source, target))
        self._update_restricted()

    def reject_udp(self, target: str) -> None:
        """Add a firewall that refuses all packets to `target`, but lets connections pass."""
        self._udp_rejected.add(target)
        self._update_restricted()

    def impair(self, *faults: LinkFault) -> None:
        """Add faults of single links."""
        self._link_faults += faults
        self._update_restricted()

    def _faults(self, source: str, target: str) -> list[LinkFault]:
        return [fault for fault in self._link_faults if fault.affects(source, target)]

    def drops(self, source: str, target: str, data: bytes) -> bool:
        """Return True if a link fault drops this packet."""
        faults = self._faults(source, target)
        return any(len(data) > fault.packet_bytes_max or self._rng.random() < fault.loss for fault in faults)

    def blocks_connection(self, source: str, target: str) -> bool:
        return any(fault.blocks_connections for fault in self._faults(source, target))

    def extra_delay_s(self, source: str, target: str) -> float:
        """Return the delay that link faults add in one direction."""
        return sum(fault.delay_s for fault in self._faults(source, target))

    def separated(self, first: str, second: str) -> bool:
        """Return True if a partition separates the two hosts."""
        return self._groups.get(first, 0) != self._groups.get(second, 0)

    def is_cut(self, source: str, target: str) -> bool:
        return (source, target) in self._cut_links or self.separated(source, target)

    def is_rejected(self, source: str, target: str) -> bool:
        return (source, target) in self._rejects

    def is_packet_rejected(self, source: str, target: str) -> bool:
        return target in self._udp_rejected or self.is_rejected(source, target)

    def _update_restricted(self) -> None:
        self.restricted = any((self._groups, self._cut_links, self._rejects, self._udp_rejected, self._link_faults))

    # Delay, loss and corruption

    def delay_s(self) -> float:
        """Draw a one-way delay."""
        quality = self.quality
        return quality.delay_min_s + (quality.delay_max_s - quality.delay_min_s) * self._rng.random()

    def copies(self, data: bytes) -> list[tuple[float, bytes]]:
        """Return (delay in seconds, bytes) for each copy of a packet that arrives. The list is empty if it is lost."""
        quality = self.quality
        rng = self._rng
        arrivals: list[tuple[float, bytes]] = []
        if not (quality.loss and rng.random() < quality.loss):
            arrivals.append(self._arrival(data))
            if quality.duplicate and rng.random() < quality.duplicate:
                arrivals.append(self._arrival(data))
        return arrivals

    def _arrival(self, data: bytes) -> tuple[float, bytes]:
        """Draw the delay of one copy of a packet, and possibly corrupt it."""
        quality = self.quality
        rng = self._rng
        delay = self.delay_s()
        if quality.reorder and rng.random() < quality.reorder:
            delay += quality.reorder_s * rng.random()
        if quality.corrupt and rng.random() < quality.corrupt:
            data = self._corrupted(data)
        return delay, data

    def _corrupted(self, data: bytes) -> bytes:
        """Return `data` truncated, extended with random bytes, or with some bits flipped."""
        rng = self._rng
        kind = rng.random()
        if kind < 0.2:
            return data[: rng.randrange(len(data) + 1)]
        if kind < 0.3:
            return data + rng.randbytes(rng.randrange(1, 40))
        damaged = bytearray(data)
        for _ in range(rng.randrange(1, FLIPPED_BITS_MAX + 1)):
            damaged[rng.randrange(len(damaged))] ^= 1 << rng.randrange(8)
        return bytes(damaged)

    def connect_s(self) -> float:
        """Draw the duration of a TCP handshake, which is the same for a refused connection."""
        return self._retries_s(SYN_RETRY_S, 2) + 2 * self.delay_s()

    def transfer_s(self, size: int) -> float:
        """Draw the time to send `size` bytes on an open connection, including slow start and retransmissions."""
        round_trips = math.log2(1 + size / FIRST_WINDOW_BYTES)
        rounds = 1 + int(round_trips)
        return self.delay_s() * (1 + 2 * int(round_trips)) + size / BYTES_PER_S + self._retries_s(DATA_RETRY_S, rounds)

    def _retries_s(self, first_s: float, packets: int) -> float:
        """Draw the time lost to retransmitting `packets` consecutive packets, with a backoff that starts at
        `first_s`.
        """
        if not self.quality.loss:
            return 0.0
        waited = 0.0
        for _ in range(packets):
            wait = first_s
            while self._rng.random() < self.quality.loss and waited < 60.0:
                waited += wait
                wait *= 2
        return waited
