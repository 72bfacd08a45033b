"""Network coordinates, from which the round-trip time between any two nodes can be estimated.

The algorithm is Vivaldi (Dabek et al. 2004) with heights, adjustment terms and gravity. The code follows Serf's
operation by operation, so that it gives the same results bit for bit. For that reason sums are written as loops: the
built-in `sum` rounds differently from Python 3.12 on.
"""

from __future__ import annotations

import math
from dataclasses import dataclass
from random import Random

from gossipd.core.wire.codec import pack, take_float, take_list, unpack_map
from gossipd.core.wire.reasons import BAD_FIELD, BAD_TYPE
from gossipd.errors import WireError

# The parameters of the algorithm have Serf's values.
DIMENSIONS = 8
ERROR_MAX = 1.5  # The error estimate of a new coordinate, and its upper bound.
CE = 0.25  # Vivaldi's c_e, which limits how much one sample changes the error estimate.
CC = 0.25  # Vivaldi's c_c, which limits how far one sample moves the coordinate.
ADJUSTMENT_SAMPLES = 20  # The number of samples from which the adjustment term is computed.
HEIGHT_MIN = 1e-5  # In seconds.
LATENCY_SAMPLES = 3  # The median of this many round trips to each node is used.
GRAVITY_RHO = 150.0  # The distance from the origin, in seconds, at which gravity pulls by one second per update.
ZERO = 1e-6  # Smaller values count as zero, and are never used as divisors.
RTT_NS_MAX = 10_000_000_000  # Longer round trips are ignored.
DISTANCE_NS_MAX = (1 << 63) - 1  # The largest duration in Go.

# A peer's coordinate is rejected if one of its lengths or its error exceeds these limits.
PEER_SECONDS_MAX = 100.0
PEER_ERROR_MAX = 10.0

_VERSION = b"\x01"  # The first byte of an encoded coordinate.
_NUMBERS = frozenset((float, int))  # The types that a decoded vector may contain.

Vec = tuple[float, ...]
"""A vector with DIMENSIONS components, in seconds."""


@dataclass(slots=True)
class Coordinate:
    """A node's position in Vivaldi's space. Lengths are in seconds. An instance is never changed."""

    vec: Vec = (0.0,) * DIMENSIONS
    error: float = ERROR_MAX  # The estimated relative error of this coordinate.
    adjustment: float = 0.0  # A correction that is added to each distance.
    height: float = HEIGHT_MIN  # The latency of the node's own link, which is part of each distance.

    def is_finite(self) -> bool:
        """Return True if no value is infinite or NaN."""
        return all(map(math.isfinite, (*self.vec, self.error, self.adjustment, self.height)))


ORIGIN = Coordinate()


def distance_ns(a: Coordinate, b: Coordinate) -> int:
    """Return the estimated round-trip time in nanoseconds, rounded down, or DISTANCE_NS_MAX if it is not finite."""
    raw = _raw_distance(a, b)
    adjusted = raw + a.adjustment + b.adjustment
    ns = (adjusted if adjusted > 0.0 else raw) * 1e9
    return int(ns) if ns < DISTANCE_NS_MAX else DISTANCE_NS_MAX


def encode_coordinate(coordinate: Coordinate) -> bytes:
    """Encode a coordinate as the payload of an ack."""
    return _VERSION + pack(
        {
            "Adjustment": coordinate.adjustment,
            "Error": coordinate.error,
            "Height": coordinate.height,
            "Vec": coordinate.vec,
        }
    )


def decode_coordinate(payload: bytes) -> Coordinate:
    """Decode a peer's coordinate from the payload of an ack. Raise WireError if it is malformed or implausible."""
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
    if not is_plausible(peer):
        raise WireError(BAD_FIELD, "coordinate out of range")
    return peer


def is_plausible(peer: Coordinate) -> bool:
    """Return True if all values of a peer's coordinate are within limits.

    A value can be finite and still so large that it would spoil all coordinates in the cluster.
    """
    low = -PEER_SECONDS_MAX
    high = PEER_SECONDS_MAX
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
    """Updates this node's coordinate with each measured round trip, and keeps the coordinates of the probed nodes.

    If it is not `enabled`, it has no coordinates at all.
    """

    def __init__(self, local_name: str, rng: Random, enabled: bool = True) -> None:
        self._local_name = local_name
        self._rng = rng
        self.enabled = enabled
        self.coordinate = ORIGIN
        self.ack_payload = encode_coordinate(ORIGIN) if enabled else b""
        self.resets = 0  # How many times the coordinate became invalid and started again at the origin.
        self._peers: dict[str, bytes] = {}  # The coordinates stay encoded, which takes a quarter of the memory.
        self._latencies: dict[str, tuple[float, ...]] = {}  # The latest round trips to each node, in seconds.
        self._window = [0.0] * ADJUSTMENT_SAMPLES  # A ring of the differences between measured and estimated times.
        self._window_index = 0

    def on_ack(self, name: str, payload: bytes, rtt_s: float) -> None:
        """Update the coordinates from the ack of the node `name`. Raise WireError if its payload is invalid.

        The payload is empty if the peer does not compute coordinates.
        """
        if self.enabled and payload and self.update(name, decode_coordinate(payload), int(rtt_s * 1e9)):
            self._peers[name] = payload
            self.ack_payload = encode_coordinate(self.coordinate)

    def get(self, name: str) -> Coordinate | None:
        """Return the coordinate of this node or of a probed node, or None if there is none."""
        if name == self._local_name and self.enabled:
            return self.coordinate
        payload = self._peers.get(name)
        return None if payload is None else decode_coordinate(payload)

    def update(self, name: str, peer: Coordinate, rtt_ns: int) -> bool:
        """Move this node's coordinate according to a measured round trip to the node `name`, which is at `peer`.

        Return False, and change nothing, if the round-trip time is impossible. `peer` must satisfy `is_plausible`.
        """
        if not 0 <= rtt_ns <= RTT_NS_MAX:
            return False
        rtt_s = self._median_latency(name, _seconds(rtt_ns))
        self.coordinate = self._vivaldi_step(peer, rtt_s)
        self._update_adjustment(peer, rtt_s)
        self.coordinate = self._apply_gravity()
        if not self.coordinate.is_finite():
            self._reset()
        return True

    def rtt_s(self, name: str) -> float | None:
        """Return the median of the latest measured round trips to a node, in seconds, or None if there are none."""
        latencies = self._latencies.get(name)
        return None if latencies is None else sorted(latencies)[len(latencies) // 2]

    def forget(self, name: str) -> None:
        """Drop a node's coordinate and round-trip times."""
        self._peers.pop(name, None)
        self._latencies.pop(name, None)

    def _reset(self) -> None:
        """Move this node back to the origin and clear the adjustment samples, after the coordinate became invalid."""
        self.resets += 1
        self.coordinate = ORIGIN
        # Serf keeps the samples, and therefore resets again at each of the next 19 updates.
        self._window = [0.0] * ADJUSTMENT_SAMPLES

    def _median_latency(self, name: str, rtt_s: float) -> float:
        """Record a round trip to a node, and return the median of the latest ones. Of two, return the larger."""
        latencies = (*self._latencies.get(name, ()), rtt_s)[-LATENCY_SAMPLES:]
        self._latencies[name] = latencies
        return sorted(latencies)[len(latencies) // 2]

    def _vivaldi_step(self, peer: Coordinate, rtt_s: float) -> Coordinate:
        """Return this node's coordinate after one Vivaldi step, which moves its distance to `peer` toward `rtt_s`."""
        coordinate = self.coordinate
        dist = _seconds(distance_ns(coordinate, peer))
        rtt_s = max(rtt_s, ZERO)
        relative_error = abs(dist - rtt_s) / rtt_s
        total = max(coordinate.error + peer.error, ZERO)
        weight = coordinate.error / total
        error = min(CE * weight * relative_error + coordinate.error * (1.0 - CE * weight), ERROR_MAX)
        return self._apply_force(
            Coordinate(coordinate.vec, error, coordinate.adjustment, coordinate.height),
            peer,
            CC * weight * (rtt_s - dist),
        )

    def _update_adjustment(self, peer: Coordinate, rtt_s: float) -> None:
        """Recompute the adjustment term as half the mean difference between recent measured and estimated times."""
        coordinate = self.coordinate
        self._window[self._window_index] = rtt_s - _raw_distance(coordinate, peer)
        self._window_index = (self._window_index + 1) % ADJUSTMENT_SAMPLES
        total = 0.0
        for sample in self._window:
            total += sample
        self.coordinate = Coordinate(
            coordinate.vec, coordinate.error, total / (2.0 * ADJUSTMENT_SAMPLES), coordinate.height
        )

    def _apply_gravity(self) -> Coordinate:
        """Return this node's coordinate pulled slightly towards the origin, which keeps the cluster from drifting."""
        pull = _seconds(distance_ns(ORIGIN, self.coordinate)) / GRAVITY_RHO
        return self._apply_force(self.coordinate, ORIGIN, -1.0 * (pull * pull))

    def _apply_force(self, coordinate: Coordinate, other: Coordinate, force: float) -> Coordinate:
        """Return `coordinate` moved away from `other` by `force` seconds, or towards it if `force` is negative."""
        away = _subtract(coordinate.vec, other.vec)
        length = _length(away)
        if length > ZERO:
            height = max((coordinate.height + other.height) * force / length + coordinate.height, HEIGHT_MIN)
            unit = _unit_vector(away, length)
        else:
            height = coordinate.height
            unit = self._random_direction()
        moved = tuple([v + u * force for v, u in zip(coordinate.vec, unit, strict=True)])
        return Coordinate(moved, coordinate.error, coordinate.adjustment, height)

    def _random_direction(self) -> Vec:
        """Return a random unit vector, which separates two nodes at the same position."""
        draws = tuple([self._rng.random() - 0.5 for _ in range(DIMENSIONS)])
        length = _length(draws)
        if length > ZERO:
            return _unit_vector(draws, length)
        return (1.0,) + (0.0,) * (DIMENSIONS - 1)


def _seconds(ns: int) -> float:
    """Convert nanoseconds to seconds, with the same rounding as Go's Duration.Seconds."""
    return ns // 1_000_000_000 + (ns % 1_000_000_000) / 1e9


def _raw_distance(a: Coordinate, b: Coordinate) -> float:
    """Return the distance between two coordinates in seconds, with their heights and without their adjustments."""
    return _length(_subtract(a.vec, b.vec)) + a.height + b.height


def _subtract(v: Vec, w: Vec) -> Vec:
    return tuple([a - b for a, b in zip(v, w, strict=True)])


def _unit_vector(v: Vec, length: float) -> Vec:
    """Return `v` divided by its `length`."""
    scale = 1.0 / length
    return tuple([a * scale for a in v])


def _length(v: Vec) -> float:
    """Return the Euclidean length of a vector."""
    total = 0.0
    for a in v:
        total += a * a
    return math.sqrt(total)
