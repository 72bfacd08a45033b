"""Keyring order and AES-GCM boxes."""

from __future__ import annotations

import subprocess
import sys

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gossipd.core.wire.reasons import DECRYPT_FAILED
from gossipd.core.wire.secure import Keyring
from gossipd.errors import WireError
from tests.unit.core.wire.samples import padded_box

A, B, C = b"a" * 16, b"b" * 24, b"c" * 32
NONCE = bytes(range(12))


def refused(box: bytes, aad: bytes = b"", *keys: bytes) -> None:
    with pytest.raises(WireError) as caught:
        Keyring(keys or (A,)).decrypt(box, aad)
    assert caught.value.reason == DECRYPT_FAILED


@given(st.sampled_from([A, B, C]), st.binary(min_size=1, max_size=100), st.binary(max_size=20), st.integers(0, 1))
def test_a_box_opens_with_its_key_and_nothing_else(key, plain, aad, version):
    box = padded_box(key, plain, aad, NONCE) if version == 0 else Keyring([key]).encrypt(plain, aad, NONCE)
    assert Keyring([key]).decrypt(box, aad) == plain
    refused(box, aad, b"x" * 16)
    refused(box, aad + b"?", key)
    refused(box[:-1] + bytes([box[-1] ^ 1]), aad, key)


def test_every_key_is_tried_and_the_primary_seals():
    ring = Keyring([A, B, C])
    assert ring.decrypt(Keyring([C]).encrypt(b"hello", b"", NONCE), b"") == b"hello"
    assert Keyring([A]).decrypt(ring.encrypt(b"hello", b"", NONCE), b"") == b"hello"
    ring.replace([C, A, B])
    assert Keyring([C]).decrypt(ring.encrypt(b"hello", b"", NONCE), b"") == b"hello"


def test_keys_stay_in_order_without_duplicates():
    ring = Keyring([A, B])
    ring.add(C)
    ring.add(A)
    assert ring.keys == [A, B, C] and ring.primary == A and len(ring) == 3
    ring.replace([C, B, C])
    assert ring.keys == [C, B]


def test_a_removed_key_opens_nothing_any_more():
    ring = Keyring([A, B])
    box = Keyring([B]).encrypt(b"hello", b"", NONCE)
    assert ring.decrypt(box, b"") == b"hello"
    ring.replace([A])
    with pytest.raises(WireError):
        ring.decrypt(box, b"")


def test_the_first_key_added_becomes_the_primary():
    ring = Keyring()
    assert ring.primary is None and not ring
    ring.add(B)
    assert ring.primary == B and ring


def test_an_invalid_key_is_refused_and_changes_nothing():
    ring = Keyring([A, B])
    for key in (b"short", b"x" * 33):
        with pytest.raises(ValueError):
            ring.add(key)
    assert ring.keys == [A, B]


def test_cryptography_is_imported_by_the_first_use_of_a_key_only():
    program = (
        "import sys, gossipd.core.wire.stream, gossipd.core.wire.secure as s\n"
        "ring = s.Keyring([b'a' * 16])\n"
        "assert not any(name.startswith('cryptography') for name in sys.modules), 'too early'\n"
        "ring.encrypt(b'x', b'', bytes(12))\n"
        "assert 'cryptography' in sys.modules"
    )
    subprocess.run([sys.executable, "-c", program], check=True)


def test_padding_that_is_longer_than_the_plaintext_is_refused():
    keyring = Keyring([bytes(16)])

    def box_with_padding(length):
        return b"\0" + keyring.encrypt(bytes([length]) * 16, b"", bytes(12))[1:]

    assert keyring.decrypt(box_with_padding(16), b"") == b""
    with pytest.raises(WireError, match="bad padding"):
        keyring.decrypt(box_with_padding(17), b"")


@pytest.mark.parametrize(
    ("box", "detail"),
    [
        (b"", "nothing there"),
        (b"\2" + bytes(50), "encryption version 2"),
        (b"\1", "only 1 bytes"),
        (b"\1" + bytes(27), "only 28 bytes"),
        (b"\1" + bytes(28), "no installed key fits"),
        (b"\0" + bytes(43), "only 44 bytes"),
        (b"\0" + bytes(44), "no installed key fits"),
    ],
)
def test_a_box_needs_a_known_version_and_room_for_its_nonce_tag_and_padding(box, detail):
    with pytest.raises(WireError) as caught:
        Keyring([A]).decrypt(box, b"")
    assert (caught.value.reason, caught.value.detail) == (DECRYPT_FAILED, detail)


def test_changing_the_list_of_keys_does_not_change_the_keyring():
    ring = Keyring([A])
    ring.keys.append(B)
    assert ring.keys == [A]
