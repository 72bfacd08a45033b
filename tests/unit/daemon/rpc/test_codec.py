"""The conversion of request fields and the encoding of replies."""

from __future__ import annotations

import pytest
from hypothesis import example, given
from hypothesis import strategies as st
from msgpack import packb

from gossipd.daemon.rpc import codec
from gossipd.daemon.rpc.codec import Malformed, body_fields, encode, encode_reply, header_fields, text, uint64

SCHEMA = {b"Node": codec.text, b"Prune": codec.boolean}


def test_a_body_may_be_a_map_an_array_or_nil():
    assert body_fields({b"Node": b"a", b"Prune": True, b"Other": [1]}, SCHEMA) == ["a", True]
    assert body_fields([b"a"], SCHEMA) == ["a", False]
    assert body_fields([b"a", 1, 2], SCHEMA) == ["a", True]
    assert body_fields(None, SCHEMA) == ["", False]
    for wrong in (b"a", 5, 1.0, True, {1: b"a"}):
        with pytest.raises(Malformed):
            body_fields(wrong, SCHEMA)


def test_a_header_field_that_is_missing_keeps_its_value_and_nil_clears_it():
    assert header_fields({b"Seq": 5}, "members", 4) == ("members", 5)
    assert header_fields({b"Command": b"stats"}, "members", 4) == ("stats", 4)
    assert header_fields({b"Seq": None}, "members", 4) == ("members", 0)
    assert header_fields([b"stats"], "members", 4) == ("stats", 4)
    assert header_fields([], "members", 4) == ("members", 4)
    assert header_fields([b"stats", 5], "members", 4) == ("stats", 5)
    assert header_fields(None, "members", 4) == ("", 0)


@pytest.mark.parametrize(
    ("convert", "good", "bad"),
    [
        (codec.text, [(b"x", "x"), (None, ""), (b"\xff", "\udcff")], [1, 1.0, [b"x"], {}, True]),
        (
            codec.payload,
            [(b"\xff", b"\xff"), (None, None), (b"", b""), ([1, 255], b"\x01\xff")],
            [5, {}, [256], [b"a"]],
        ),
        (codec.uint64, [(0, 0), ((1 << 64) - 1, (1 << 64) - 1), (None, 0)], [-1, 1.0, b"7", True]),
        (codec.uint8, [(255, 255), (None, 0)], [256, -1]),
        (codec.int32, [(-(2**31), -(2**31)), (2**31 - 1, 2**31 - 1), (None, 0)], [2**31, -(2**31) - 1, 1.0, b"1"]),
        (codec.int64, [(-1 << 63, -1 << 63), (2**63 - 1, 2**63 - 1)], [1 << 63, 0.5]),
        (codec.boolean, [(True, True), (None, False), (1, True), (0, False)], [2, b"t", 1.0]),
        (
            codec.text_list,
            [([b"a", None], ["a", ""]), (None, []), ({b"k": b"j", b"b": b"a"}, ["k", "j", "b", "a"])],
            [b"a", [1], 5],
        ),
        (codec.text_map, [({b"a": b"b"}, {"a": "b"}), (None, {})], [[b"a"], {b"a": 1}, {1: b"a"}]),
    ],
)
def test_declared_types_accept_what_serf_accepts_and_refuse_the_rest(convert, good, bad):
    assert [convert(value) for value, _ in good] == [expected for _, expected in good]
    for value in bad:
        with pytest.raises(Malformed):
            convert(value)


@given(st.binary(max_size=40))
def test_text_goes_out_with_the_bytes_it_came_in_with(data):
    assert encode(text(data)) == encode(data.decode("utf-8", "surrogateescape"))
    assert encode(text(data)).endswith(data)


@given(st.integers(0, (1 << 64) - 1))
@example(127)
@example(128)
def test_a_response_header_is_a_map_with_sorted_keys(seq):
    assert encode_reply(seq) == packb({"Error": "", "Seq": seq})
    assert encode_reply(seq, "no", b"\x80") == packb({"Error": "no", "Seq": seq}) + b"\x80"
    assert uint64(seq) == seq


def test_a_header_with_a_key_that_is_not_text_is_malformed():
    with pytest.raises(Malformed):
        header_fields({b"Command": b"stats", 1: 2}, "", 0)
