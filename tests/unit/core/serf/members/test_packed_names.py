"""Tests for the compact encoding of member names."""

from __future__ import annotations

import pytest

from gossipd.core.serf.members.packed_names import BLOCK_NAMES_MAX, UNPACKED_BYTES_MAX, pack_names, unpack_names
from gossipd.core.wire.codec import NAME_MAX
from gossipd.errors import WireError


@pytest.mark.parametrize(
    "names",
    [
        [f"ip-10-0-{number // 200}-{number % 200}.eu-central-1.compute.internal" for number in range(600)],
        ["a", "aa", "aaa", "a", "aba", "é" * 127, "è" * 127, "\udcff", "x" * NAME_MAX, "x" * 511],
        ["a"] * 300,
        [f"{number:0256}" for number in range(200)],
    ],
    ids=["fleet", "overlapping", "many", "long"],
)
def test_packed_names_are_unpacked_unchanged(names: list[str]):
    blocks = pack_names(names, 1000)
    assert [name for block in blocks for name in unpack_names(block)] == names
    assert max(map(len, blocks)) <= 1000 and len(blocks) <= 5


@pytest.mark.parametrize(
    ("name", "bytes_max", "per_block"),
    [("a", 13, 3), ("a", 9999, BLOCK_NAMES_MAX), ("a" * 128, 9999, UNPACKED_BYTES_MAX // 128)],
    ids=["packed size", "number", "unpacked size"],
)
def test_each_block_is_filled_exactly_to_its_first_limit(name: str, bytes_max: int, per_block: int):
    blocks = pack_names([name] * (2 * per_block + 1), bytes_max)
    assert [len(unpack_names(block)) for block in blocks] == [per_block, per_block, 1]


INVALID_BLOCKS = {
    "header": b"\0",
    "text": b"\0\0\0\2a",
    "shared": b"\1\0\0\1a",
    "shared twice": b"\0\0\0\1a" + b"\1\1\0\0",
    "long": b"\0\0\2\1" + bytes(513),
    "long with its shared end": b"\0\0\0\1a" + b"\0\1\2\0" + bytes(512),
    "many": b"\0\0\0\1a" * (BLOCK_NAMES_MAX + 1),
    "expanding": b"\0\0\0\x80" + bytes(128) + b"\x80\0\0\0" * (UNPACKED_BYTES_MAX // 128),
}


@pytest.mark.parametrize("case", INVALID_BLOCKS)
def test_invalid_packed_names_are_rejected(case: str):
    with pytest.raises(WireError):
        unpack_names(INVALID_BLOCKS[case])
