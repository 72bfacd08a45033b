"""Encryption keys as clients send them: base64, perhaps with line breaks."""

from __future__ import annotations

from binascii import a2b_base64
from string import ascii_letters, digits

from gossipd.core.wire.secure import KEY_SIZES
from gossipd.errors import CommandError


def key_bytes(text: str) -> bytes:
    """Raises CommandError in Serf's words, with the place of the first character that cannot be right."""
    try:
        return a2b_base64(text.replace("\r", "").replace("\n", ""), strict_mode=True)
    except ValueError:
        at = len(text) - len(text.lstrip(ascii_letters + digits + "+/\r\n"))
        if at == len(text):
            at -= at % 4  # cut off: where the last group begins
        raise CommandError(f"illegal base64 data at input byte {at}") from None


def check_size(key: bytes) -> None:
    """Raises CommandError for a key that every node would reject."""
    if len(key) not in KEY_SIZES:
        raise CommandError("key size must be 16, 24 or 32 bytes", f"{len(key)} bytes")
