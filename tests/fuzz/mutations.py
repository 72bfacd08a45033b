"""Derives new inputs from known ones by changing bytes, changing MessagePack values, and splicing inputs together."""

from __future__ import annotations

import re
from dataclasses import dataclass
from functools import cache
from random import Random
from typing import Any

import msgpack

from tests.support.paths import ROOT

VECTORS = ROOT / "tests/vectors"
SEED_BYTES_MAX = 10_000
INPUT_BYTES_MAX = 70_000  # This is slightly more than a UDP packet can hold.
DEPTH_MAX = 6
POOL_MAX = 4000  # The limit on seeds in a pool.

INTS = (
    0,
    1,
    2,
    127,
    128,
    255,
    256,
    (1 << 16) - 1,
    1 << 16,
    (1 << 31) - 1,
    1 << 31,
    (1 << 32) - 3,
    (1 << 32) - 2,
    (1 << 32) - 1,
    1 << 32,
    1 << 33,
    1 << 62,
    (1 << 63) - 1,
    1 << 63,
    (1 << 64) - 1,
    -1,
    -(1 << 31),
    -(1 << 63),
)
TEXTS = (
    b"",
    b"t",
    b"x",
    b"n1",
    b"\n",
    b"\0",
    b"\xff\xfe",
    b"_serf_ping",
    b"_serf_conflict",
    b"_serf_list-keys",
    b"_serf_install-key",
    b"a" * 300,
    b"a" * 600,
    "é".encode(),
    b"$(id)",
    b"10.0.0.1",
)
OTHERS: tuple[Any, ...] = (None, True, False, [], {}, 1.5, float("nan"), float("inf"), bytes((10, 0, 0, 1)), bytes(16))
SPECIAL_BYTES = bytes.fromhex("00017f8090a0c0c1c4c7cacfd3d9dadcdddeff")  # Most of these are MessagePack type bytes.

_packer = msgpack.Packer(use_bin_type=False)


def pack(value: Any) -> bytes:
    packed: bytes = _packer.pack(value)
    return packed


@dataclass(frozen=True, slots=True)
class Seed:
    """A known input. If it has a MessagePack map or array after at most two type bytes, `tree` is the decoded value.

    `start` and `end` are the offsets of that value in `data`.
    """

    data: bytes
    tree: Any = None
    start: int = 0
    end: int = 0


def seed_of(data: bytes) -> Seed:
    """Return the seed for `data`, with its MessagePack value decoded if it has one."""
    for start in (0, 1, 2):
        tree, end = _unpacked(data[start:])
        if isinstance(tree, dict | list) and tree:
            return Seed(data, tree, start, start + end)
    return Seed(data)


def _unpacked(data: bytes) -> tuple[Any, int]:
    """Decode the MessagePack value at the start of `data`. Return it with its length, or (None, 0) if it is invalid.

    The value is validated with `skip` first, because some versions of msgpack leak memory when decoding fails partway.
    """
    unpacker = msgpack.Unpacker(raw=True, strict_map_key=False, max_buffer_size=len(data) + 1)
    unpacker.feed(data)
    try:
        unpacker.skip()
    except (ValueError, msgpack.UnpackException):
        return None, 0
    end = unpacker.tell()
    try:
        return msgpack.unpackb(data[:end], raw=True, strict_map_key=False), end
    except (ValueError, TypeError):  # A key is a list, or an extension type is unknown.
        return None, 0


@cache
def vectors(*patterns: str) -> tuple[Seed, ...]:
    """Return a seed for each hexadecimal string in the files below tests/vectors that match these glob patterns."""
    found: dict[bytes, None] = {}
    for pattern in patterns:
        for path in sorted(VECTORS.glob(pattern)):
            for digits in re.findall(r'"((?:[0-9a-f]{2}){2,})"', path.read_text()):
                if len(digits) <= 2 * SEED_BYTES_MAX:
                    found[bytes.fromhex(digits)] = None
    return tuple(map(seed_of, found))


class Mutator:
    """Draws inputs from a pool of seeds, and mutates them."""

    def __init__(self, rng: Random, seeds: tuple[Seed, ...]) -> None:
        self.rng = rng
        self._seeds = list(seeds)

    def add(self, data: bytes) -> None:
        """Add a seed to the pool. If the pool is full, the seed replaces a random one."""
        if len(self._seeds) < POOL_MAX:
            self._seeds.append(seed_of(data))
        else:
            self._seeds[self.rng.randrange(POOL_MAX)] = seed_of(data)

    def known(self) -> bytes:
        """Return a random seed unchanged."""
        return self.rng.choice(self._seeds).data

    def draw(self) -> bytes:
        """Return a random seed with its bytes or its MessagePack value mutated."""
        rng = self.rng
        seed = rng.choice(self._seeds)
        if seed.tree is None or rng.random() < 0.3:
            return self.mutate_bytes(seed.data)
        rest = seed.data[seed.end :] if rng.random() < 0.8 else b""
        return (seed.data[: seed.start] + pack(self.mutate_tree(seed.tree)) + rest)[:INPUT_BYTES_MAX]

    def mutate_tree(self, value: Any, depth: int = 0) -> Any:
        """Return a copy of a decoded MessagePack value with random parts changed, replaced or dropped."""
        rng = self.rng
        if rng.random() < 0.15 or depth > DEPTH_MAX:
            return self._leaf(value)
        if isinstance(value, dict):
            return {
                key: self.mutate_tree(part, depth + 1) if rng.random() < 0.35 else part
                for key, part in value.items()
                if rng.random() > 0.02
            }
        if isinstance(value, list):
            return [self.mutate_tree(part, depth + 1) if rng.random() < 0.4 else part for part in value]
        if isinstance(value, bytes):
            return rng.choice(
                (
                    value[: rng.randrange(len(value) + 1)],
                    value + rng.choice(TEXTS),
                    rng.choice(TEXTS),
                    self.mutate_bytes(value),
                )
            )
        if type(value) is int:
            near = value + rng.choice((-1, 1, rng.randrange(1000)))
            return near if INTS[-1] <= near < 1 << 64 and rng.random() < 0.5 else rng.choice(INTS)
        return value

    def _leaf(self, value: Any) -> Any:
        """Return a replacement for `value`: a boundary value of any type, or a list that contains `value` twice."""
        kind = self.rng.randrange(4)
        if kind == 0:
            return self.rng.choice(INTS)
        if kind == 1:
            return self.rng.choice(TEXTS)
        return [value, value] if kind == 2 else self.rng.choice(OTHERS)

    def mutate_bytes(self, data: bytes) -> bytes:
        """Return `data` with one or more random changes to its bytes."""
        result = bytearray(data)
        for _ in range(self.rng.choice((1, 1, 1, 2, 4, 10))):
            self._change(result)
        return bytes(result[:INPUT_BYTES_MAX])

    def _change(self, data: bytearray) -> None:
        """Apply one random change to `data` in place."""
        rng = self.rng
        if not data:
            data += rng.randbytes(rng.randrange(1, 9))
            return
        at = rng.randrange(len(data))
        size = rng.choice((1, 2, 4, 20))
        match rng.randrange(8):
            case 0:
                data[at] ^= 1 << rng.randrange(8)
            case 1:
                data[at] = rng.choice(SPECIAL_BYTES)
            case 2:
                del data[at : at + size]
            case 3:
                data[at:at] = rng.randbytes(size)
            case 4:
                start = rng.randrange(len(data))
                data[at:at] = data[start : start + rng.choice((1, 4, 16, 64, 500))]
            case 5:
                data[at : at + 4] = (rng.choice(INTS) & 0xFFFFFFFF).to_bytes(4, "big")
            case 6:
                del data[at:]
            case _:
                other = self.known()
                data[at:] = other[rng.randrange(len(other) + 1) :]
