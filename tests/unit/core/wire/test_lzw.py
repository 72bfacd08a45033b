"""LZW: what is compressed expands again, piece by piece, never to more than the limit."""

from __future__ import annotations

import random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gossipd.core.wire.lzw import Decompressor, compress, decompress
from gossipd.core.wire.reasons import BAD_LZW, TOO_LARGE
from gossipd.errors import WireError

repetitive = st.builds(lambda unit, count: unit * count, st.binary(min_size=1, max_size=30), st.integers(1, 400))


def pieces(data: bytes, codes: int, limit: int = 1 << 20) -> list[bytes]:
    decompressor = Decompressor(data, limit)
    out = []
    while not decompressor.done:
        before = len(decompressor.plain)
        decompressor.step(codes)
        out.append(bytes(decompressor.plain[before:]))
    return out


@given(st.binary(min_size=1, max_size=600) | repetitive, st.integers(1, 50))
def test_it_expands_the_same_in_steps_of_any_size(plain, codes):
    assert b"".join(pieces(compress(plain), codes)) == plain


@pytest.mark.parametrize("size", [3835, 3836, 3837, 3838, 3839, 3840, 3841, 20000])
def test_it_survives_the_clears_of_a_full_table(size):
    plain = random.Random(7).randbytes(size)
    assert decompress(compress(plain), size) == plain


@given(st.binary(min_size=1, max_size=300), st.integers(0, 299))
def test_more_than_the_limit_is_refused(plain, limit):
    if limit >= len(plain):
        return
    with pytest.raises(WireError) as caught:
        decompress(compress(plain), limit)
    assert caught.value.reason == TOO_LARGE


@given(st.binary(min_size=1, max_size=300) | repetitive, st.data())
def test_a_stream_cut_short_is_refused(plain, data):
    stream = compress(plain)
    with pytest.raises(WireError) as caught:
        decompress(stream[: data.draw(st.integers(0, len(stream) - 2))], 1 << 20)
    assert caught.value.reason == BAD_LZW


@given(st.lists(st.integers(0, 511), max_size=250))
def test_any_codes_expand_or_are_refused(codes):
    bits = sum(code << 9 * place for place, code in enumerate(codes))
    stream = bits.to_bytes(len(codes) * 9 // 8 + 1, "little")
    try:
        assert decompress(stream, 100_000)
    except WireError as error:
        assert error.reason in (BAD_LZW, TOO_LARGE)


def test_one_step_of_a_bomb_is_bounded_in_bytes():
    assert max(map(len, pieces(compress(bytes(1_000_000)), 100_000, limit=1_000_000))) < 300_000


@pytest.mark.parametrize("codes", [254, 255, 256, 767, 1791, 3837, 3838, 3839])
def test_the_data_may_end_where_the_codes_grow_wider_or_the_table_is_full(codes):
    # No pair of bytes occurs twice, so each byte takes one code.
    plain = bytes(index * step % 256 for step in range(1, 32, 2) for index in range(256))[:codes]
    assert decompress(compress(plain), codes) == plain


def stream_of(*codes: int) -> bytes:
    """Return these codes with 9 bits each."""
    return sum(code << 9 * place for place, code in enumerate(codes)).to_bytes((9 * len(codes) + 7) // 8, "little")


def test_a_clear_code_discards_the_table():
    assert decompress(stream_of(256, 97, 98, 256, 99, 100, 258, 257), 100) == b"abcdcd"
    with pytest.raises(WireError, match=BAD_LZW):
        decompress(stream_of(256, 97, 98, 256, 258, 257), 100)


def test_a_full_table_keeps_its_last_entry_if_the_encoder_does_not_clear_it():
    literals = bytes(number % 251 for number in range(4000))
    bits = size = 0
    for count, code in enumerate([*literals, 4095, 257]):
        bits |= code << size
        size += min(12, (257 + count).bit_length())
    assert decompress(bits.to_bytes(size // 8 + 1, "little"), 5000) == literals + literals[3837:3839]
