"""Reads an encryption key from the command line or standard input, and converts it from and to base64."""

from __future__ import annotations

from binascii import b2a_base64

from gossipd.ctl.cli.arguments import Arguments, UsageError
from gossipd.ctl.cli.payload import read_payload
from gossipd.errors import ConfigError

KEY_BYTES = 32  # the default length of a new key, which selects AES-256


def read_key(arguments: Arguments) -> str:
    """Return the key or fingerprint from the KEY argument or standard input. Raises UsageError.

    Text that contains whitespace is validated here, because it could be several keys instead of one wrapped key.
    """
    from gossipd.config.source import decode_text

    try:
        text = decode_text(read_payload(arguments) or b"", "standard input").strip()
    except ConfigError as error:
        raise UsageError(str(error)) from None
    return encode_key(decode_key(text)) if len(text.split()) > 1 else text


def decode_key(text: str) -> bytes:
    """Return the key that `text` has in base64, ignoring whitespace. Raises UsageError if it is invalid."""
    from gossipd.config.value_types import Key

    try:
        key = Key().read("".join(text.split()))
    except ValueError:
        key = b""
    if not key:
        parts = f", not {len(text.split())} parts" if len(text.split()) > 1 else ""
        raise UsageError(f"expected a key of 16, 24 or 32 bytes in base64{parts}")
    return key


def encode_key(key: bytes) -> str:
    return b2a_base64(key, newline=False).decode()
