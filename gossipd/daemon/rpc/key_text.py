"""Decodes and checks the encryption keys in RPC requests."""

from __future__ import annotations

from binascii import a2b_base64
from string import ascii_letters, digits

from gossipd.core.wire.secure import KEY_SIZES
from gossipd.errors import CommandError


def decode_key(text: str) -> bytes:
    """Decode a key from base64, ignoring line breaks.

    Raises CommandError with Serf's text, which gives the offset of the first invalid character.
    """
    try:
        return a2b_base64(text.replace("\r", "").replace("\n", ""), strict_mode=True)
    except ValueError:
        offset = len(text) - len(text.lstrip(ascii_letters + digits + "+/\r\n"))
        if offset == len(text):
            offset -= offset % 4  # The text is truncated, so report the start of its last group.
        raise CommandError(f"illegal base64 data at input byte {offset}") from None


def validate_key_size(key: bytes) -> None:
    """Raise CommandError if `key` has a length that every node would reject."""
    if len(key) not in KEY_SIZES:
        raise CommandError("key size must be 16, 24 or 32 bytes", f"{len(key)} bytes")
