"""Network coordinates, from which the round trip between any two nodes can be estimated.

Vivaldi (Dabek et al. 2004) with heights, adjustment terms and gravity, operation by operation as Serf computes it: sums
run from left to right, as the built-in `sum` rounds differently from Python 3.12 on.
"""

from __future__ import annotations

import math
from dataclasses import dataclass
from random import Random

from gossipd.core.wire.codec import pack, take_float, take_list, unpack_map
from gossipd.core.wire.reasons import BAD_FIELD, BAD_TYPE
from gossipd.errors import WireError

DIMENSIONS = 8
ERROR_MAX = 1.5
CE = CC = 0.25
WINDOW = 20  # adjustment samples
HEIGHT_MIN = 1e-5  # seconds
LATENCIES = 3  # round trips of each node, for the median
GRAVITY_RHO = 150.0
ZERO = 1e-6
RTT_NS_MAX = 10_000_000_000
DISTANCE_NS_MAX = (1 << 63) - 1

PEER_SECONDS_MAX = 100.0  # larger components are refused
PEER_ERROR_MAX = 10.0
_VERSION = b"\x01"
_NUMBERS = frozenset((float, int))

Vec = tuple[float, ...]
"""Eight of them."""


@dataclass(slots=True)
class Coordinate:
    """Lengths are seconds; `error` has no unit. Never changed once created."""

    vec: Vec = (0.0,) * DIMENSIONS
    error: float = ERROR_MAX
    adjustment: float = 0.0
    height: float = HEIGHT_MIN

    def is_finite(self) -> bool:
        return all(map(math.isfinite, (*self.vec, self.error, self.adjustment, self.height)))


ORIGIN = Coordinate()


def distance_ns(a: Coordinate, b: Coordinate) -> int:
    """The estimated round trip in whole nanoseconds, rounded down; DISTANCE_NS_MAX if it is not finite."""
    raw = _raw_distance(a, b)
    adjusted = raw + a.adjustment + b.adjustment
    ns = (adjusted if adjusted > 0.0 else raw) * 1e9
    return int(ns) if ns < DISTANCE_NS_MAX else DISTANCE_NS_MAX


def encode_coordinate(c: Coordinate) -> bytes:
    """The payload of an ack."""
    return _VERSION + pack({"Adjustment": c.adjustment, "Error": c.error, "Height": c.height, "Vec": c.vec})


def decode_coordinate(payload: bytes) -> Coordinate:
    """The coordinate of a peer. Raises WireError, also for an absurd one."""
    if not payload.startswith(_VERSION):
        raise WireError(BAD_TYPE, f"coordinate version {payload[:1].hex()}")
    fields = unpack_map(payload[1:])
    vec = take_list(fields, b"Vec")
    if len(vec) != DIMENSIONS or not _NUMBERS.issuperset(map(type, vec)):
        raise WireError(BAD_FIELD, "coordinate dimensions")
    peer = Coordinate(
        tuple(map(float, vec)),  # type: ignore[arg-type]
        take_float(fields, b"Error"),
        take_float(fields, b"Adjustment"),
        take_float(fields, b"Height"),
    )
    if not believable(peer):
        raise WireError(BAD_FIELD, "absurd coordinate")
    return peer


def believable(peer: Coordinate) -> bool:
    """Finite values can still be so large that they would spoil all coordinates of the cluster."""
    low, high = -PEER_SECONDS_MAX, PEER_SECONDS_MAX
    return (
        len(peer.vec) == DIMENSIONS
        and peer.is_finite()
        and low <= min(peer.vec)
        and max(peer.vec) <= high
        and low <= peer.adjustment <= high
        and 0.0 <= peer.height <= high
        and 0.0 <= peer.error <= PEER_ERROR_MAX
    )


class Coordinates:
    """The coordinate of this node, moved by every measured round trip, and those of the nodes that it has probed. There
    are none unless they are `enabled`."""

    def __init__(self, local_name: str, rng: Random, enabled: bool = True) -> None:
        self._local_name, self._rng, self.enabled = local_name, rng, enabled
        self.coordinate = ORIGIN
        self.ack_payload = encode_coordinate(ORIGIN) if enabled else b""
        self.resets = 0
        self._peers: dict[str, bytes] = {}  # as received: a quarter of the decoded size
        self._latencies: dict[str, tuple[float, ...]] = {}
        self._window = [0.0] * WINDOW
        self._window_at = 0

    def measured(self, name: str, payload: bytes, rtt_s: float) -> None:
        """A ping was acked with this payload, which is empty if the peer has no coordinates. Raises WireError."""
        if self.enabled and payload and self.update(name, decode_coordinate(payload), int(rtt_s * 1e9)):
            self._peers[name] = payload
            self.ack_payload = encode_coordinate(self.coordinate)

    def get(self, name: str) -> Coordinate | None:
        if name == self._local_name and self.enabled:
            return self.coordinate
        payload = self._peers.get(name)
        return None if payload is None else decode_coordinate(payload)

    def update(self, name: str, peer: Coordinate, rtt_ns: int) -> bool:
        """False, and nothing changed, for an impossible round trip. The peer must be `believable`."""
        if not 0 <= rtt_ns <= RTT_NS_MAX:
            return False
        rtt_s = self._filter(name, _seconds(rtt_ns))
        self.coordinate = self._attract(peer, rtt_s)
        self._adjust(peer, rtt_s)
        self.coordinate = self._gravity()
        if not self.coordinate.is_finite():
            self._reset()
        return True

    def rtt_s(self, name: str) -> float | None:
        """The median of the last round trips to this node, as measured."""
        latencies = self._latencies.get(name)
        return None if latencies is None else sorted(latencies)[len(latencies) // 2]

    def forget(self, name: str) -> None:
        self._peers.pop(name, None)
        self._latencies.pop(name, None)

    def _reset(self) -> None:
        self.resets += 1
        self.coordinate = ORIGIN
        self._window = [0.0] * WINDOW  # Serf keeps it, and so resets again at each of the next 19 updates

    def _filter(self, name: str, rtt_s: float) -> float:
        latencies = (*self._latencies.get(name, ()), rtt_s)[-LATENCIES:]
        self._latencies[name] = latencies
        return sorted(latencies)[len(latencies) // 2]  # the larger of two

    def _attract(self, peer: Coordinate, rtt_s: float) -> Coordinate:
        c = self.coordinate
        dist = _seconds(distance_ns(c, peer))
        rtt_s = max(rtt_s, ZERO)
        wrongness = abs(dist - rtt_s) / rtt_s
        total = max(c.error + peer.error, ZERO)
        weight = c.error / total
        error = min(CE * weight * wrongness + c.error * (1.0 - CE * weight), ERROR_MAX)
        return self._push(Coordinate(c.vec, error, c.adjustment, c.height), peer, CC * weight * (rtt_s - dist))

    def _adjust(self, peer: Coordinate, rtt_s: float) -> None:
        c = self.coordinate
        self._window[self._window_at] = rtt_s - _raw_distance(c, peer)
        self._window_at = (self._window_at + 1) % WINDOW
        total = 0.0
        for sample in self._window:
            total += sample
        self.coordinate = Coordinate(c.vec, c.error, total / (2.0 * WINDOW), c.height)

    def _gravity(self) -> Coordinate:
        """A weak pull that keeps all coordinates together around the origin."""
        pull = _seconds(distance_ns(ORIGIN, self.coordinate)) / GRAVITY_RHO
        return self._push(self.coordinate, ORIGIN, -1.0 * (pull * pull))

    def _push(self, c: Coordinate, other: Coordinate, force: float) -> Coordinate:
        """Move `c` away from `other`, or toward it for a negative force."""
        away = _minus(c.vec, other.vec)
        length = _length(away)
        if length > ZERO:
            height, unit = max((c.height + other.height) * force / length + c.height, HEIGHT_MIN), _scaled(away, length)
        else:
            height, unit = c.height, self._random_direction()
        moved = tuple([v + u * force for v, u in zip(c.vec, unit, strict=True)])
        return Coordinate(moved, c.error, c.adjustment, height)

    def _random_direction(self) -> Vec:
        draws = tuple([self._rng.random() - 0.5 for _ in range(DIMENSIONS)])
        length = _length(draws)
        return _scaled(draws, length) if length > ZERO else (1.0,) + (0.0,) * (DIMENSIONS - 1)


def _seconds(ns: int) -> float:
    """As Go's Duration.Seconds rounds."""
    return ns // 1_000_000_000 + (ns % 1_000_000_000) / 1e9


def _raw_distance(a: Coordinate, b: Coordinate) -> float:
    return _length(_minus(a.vec, b.vec)) + a.height + b.height


def _minus(v: Vec, w: Vec) -> Vec:
    return tuple([a - b for a, b in zip(v, w, strict=True)])


def _scaled(v: Vec, length: float) -> Vec:
    scale = 1.0 / length
    return tuple([a * scale for a in v])


def _length(v: Vec) -> float:
    total = 0.0
    for a in v:
        total += a * a
    return math.sqrt(total)
