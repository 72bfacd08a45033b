"""Decoding base64 keys, and the errors for invalid ones."""

from __future__ import annotations

from base64 import b64encode
from contextlib import nullcontext

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gossipd.daemon.rpc.codec import decode_key, validate_key_size
from gossipd.errors import CommandError


@given(st.binary(max_size=80))
def test_every_key_comes_back(key):
    assert decode_key(b64encode(key).decode()) == key


@pytest.mark.parametrize(
    ("text", "at"),
    [
        ("not_base64!", 3),  # as recorded from Serf
        ("x", 0),
        ("AAA", 0),
        ("AAAAx", 4),
        ("AAAAxyz", 4),
        ("=", 0),
        ("A===", 1),
        ("AA=A", 2),
        ("AAAA AAAA", 4),
        ("AA-_", 2),
        ("a0+/!", 4),
        ("AA\r\nA!", 5),
        ("\udcff", 0),
        ("é", 0),
    ],
)
def test_invalid_base64_is_rejected_with_its_offset(text, at):
    with pytest.raises(CommandError, match=rf"^illegal base64 data at input byte {at}$"):
        decode_key(text)


@pytest.mark.parametrize("text", ["YWJj\n", "\r\nYW\nJj", "YW\nI=\n", "YQ=\n=", "YQ\n=\r=\n", "\n"])
def test_line_breaks_are_skipped(text):
    assert b64encode(decode_key(text)).decode() == text.replace("\n", "").replace("\r", "")


@pytest.mark.parametrize(("size", "good"), [(16, True), (24, True), (32, True), (0, False), (15, False), (33, False)])
def test_a_key_has_one_of_three_sizes(size, good):
    with nullcontext() if good else pytest.raises(CommandError, match="^key size must be 16, 24 or 32 bytes$") as error:
        validate_key_size(bytes(size))
    assert good or error.value.detail == f"{size} bytes"
