"""msgpack as the RPC server and the clients read it, and as clients write it."""

from __future__ import annotations

import sys
from contextlib import suppress
from time import process_time

import msgpack
import pytest
from hypothesis import given
from hypothesis import strategies as st

from gossipd.base.msgpack_reader import Malformed, Unpacker
from gossipd.client.msgpack import NOTHING, SHORT_BYTES_MAX, Reader, pack


def nested(inner):
    return st.lists(inner, max_size=20) | st.dictionaries(st.text(max_size=5), inner, max_size=20)


SCALARS = (
    st.none() | st.booleans() | st.integers(-1 << 63, (1 << 64) - 1) | st.text(max_size=40) | st.binary(max_size=40)
)
VALUES = st.recursive(SCALARS | st.floats(allow_nan=False), nested, max_leaves=10)


def read_all(data: bytes, step: int = 1 << 20) -> list[object]:
    reader = Reader()
    found = []
    for at in range(0, len(data), step):
        reader.feed(data[at : at + step])
        while (value := reader.next()) is not NOTHING:
            found.append(value)
    return found


@given(st.recursive(SCALARS, nested, max_leaves=10))
def test_msgpack_reads_what_it_packs(value):
    assert msgpack.unpackb(pack(value)) == value


@given(VALUES, st.integers(1, 7))
def test_it_reads_what_msgpack_packs_however_it_is_split(value, step):
    assert read_all(msgpack.packb(value, use_bin_type=True) * 2, step) == [value, value]


@pytest.mark.parametrize(
    "value",
    [
        "x" * 31,
        "x" * 32,
        "x" * 255,
        "x" * 256,
        "x" * 65536,
        b"x" * 255,
        b"x" * 256,
        b"x" * 65536,
        [0] * 15,
        [0] * 16,
        [0] * 65536,
        dict.fromkeys(range(70000), 1),
    ],
)
def test_lengths_at_the_edges_survive(value):
    data = msgpack.packb(value, use_bin_type=True)
    assert read_all(data, 1000) == read_all(pack(value)) == [value]


def test_a_long_reply_is_read_all_the_same():
    reply = {"Members": [{"Name": f"n{i}", "Addr": b"\x7f\x00\x00\x01"} for i in range(4000)]}
    data = msgpack.packb({"Seq": 1}) + msgpack.packb(reply, use_bin_type=True) + b"\x07"
    assert len(data) > 3 * SHORT_BYTES_MAX
    assert read_all(data, 10_000) == [{"Seq": 1}, reply, 7]


@pytest.mark.parametrize("package", [msgpack, None], ids=["with the package", "without"])
@pytest.mark.parametrize("step", [1, 1000])
def test_many_short_replies_are_read_whole_and_do_not_count_as_a_long_one(monkeypatch, package, step):
    monkeypatch.setitem(sys.modules, "msgpack", package)
    monkeypatch.setattr("gossipd.client.msgpack.REPLY_BYTES_MAX", 2000)
    replies = [{"Name": f"\udcff{number}", "Payload": b"\xff"} for number in range(SHORT_BYTES_MAX // 20)]
    assert read_all(b"".join(map(pack, replies)), step) == replies


def test_an_oversized_reply_raises_value_error():
    with pytest.raises(ValueError, match="too long"):
        read_all(b"\xc6" + (1 << 30).to_bytes(4, "big") + bytes(101 << 20))


def test_waiting_holds_the_bytes_after_the_last_complete_object():
    unpacker = Unpacker(bytes)
    unpacker.feed(msgpack.packb([1, "a", None]) + b"\x93\x01\x02")
    assert list(unpacker) == [[1, b"a", None]] and unpacker.waiting == b"\x93\x01\x02"


def test_small_pieces_of_a_long_object_cost_no_more_than_others():
    """Copying what waits would take 50 times as long."""
    unpacker = Unpacker(bytes)
    unpacker.feed(b"\xdb" + (1 << 20).to_bytes(4, "big") + bytes(1_000_000))
    began = process_time()
    for _ in range(20_000):
        unpacker.feed(b"x")
        assert next(unpacker, None) is None
    assert process_time() - began < 1.0


@pytest.mark.parametrize(
    "data",
    [
        b"\xc1",  # no such type
        b"\xdd\xff\xff\xff\xff",  # an array of four billion
        b"\xdf\xff\xff\xff\xff",
        b"\x91" * 5000,  # nested 5000 deep
        b"\x81\x80\x01",  # a map as the key of a map
        b"\xdd\x00\x00\x20\x01" + b"\xc0" * 9000,
    ],
)
def test_bombs_are_malformed(data):
    unpacker = Unpacker(bytes)
    unpacker.feed(data)
    with pytest.raises(Malformed):
        next(unpacker)


@given(st.binary(max_size=300))
def test_any_bytes_are_objects_or_malformed(data):
    with suppress(Malformed):
        read_all(data)


def test_the_limit_on_elements_applies_to_each_object_separately():
    unpacker = Unpacker(bytes, elements_max=3)
    unpacker.feed(pack([1, 2, 3]) * 2)
    assert list(unpacker) == [[1, 2, 3], [1, 2, 3]]
    unpacker.feed(pack([1, [2, 3]]))
    with pytest.raises(Malformed, match="too many elements"):
        next(unpacker)


def test_arrays_may_be_nested_eight_deep():
    unpacker = Unpacker(bytes)
    unpacker.feed(b"\x91" * 8 + b"\x01" + b"\x91" * 9 + b"\x01")
    assert next(unpacker) == [[[[[[[[1]]]]]]]]
    with pytest.raises(Malformed, match="nested too deeply"):
        next(unpacker)


@pytest.mark.parametrize("single_floats", [False, True])
def test_the_first_and_last_value_of_each_format_are_read(single_floats):
    edges = [sign * (1 << bits) + step for bits in (5, 7, 8, 15, 16, 31, 32) for sign in (1, -1) for step in (-1, 0)]
    values = [0, -1, *edges, -1 << 63, (1 << 64) - 1, 1.5, None, True, False, "", b"", [], {}, [0] * 15, [0] * 16]
    values += [dict.fromkeys(map(str, range(size)), 1) for size in (15, 16)]
    unpacker = Unpacker(bytes.decode)
    unpacker.feed(b"".join(msgpack.packb(value, use_single_float=single_floats) for value in values))
    assert list(map(repr, unpacker)) == list(map(repr, values))
