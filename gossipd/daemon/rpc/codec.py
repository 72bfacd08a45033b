"""Validates the values in RPC requests and encodes replies, following Serf's RPC protocol.

A request is a header object, which for most commands is followed by a body object. There is no framing besides
MessagePack itself. Strings and binary values both arrive as bytes, because old clients use either for both purposes.
Text need not be valid UTF-8.
"""

from __future__ import annotations

from binascii import a2b_base64
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from string import ascii_letters, digits
from typing import Any

from msgpack import Packer

from gossipd.base.msgpack_reader import Malformed
from gossipd.base.text import to_text
from gossipd.core.wire.secure import KEY_SIZES
from gossipd.errors import CommandError

# --- Field converters. As in Go, nil or a missing field gives the zero value. A wrong type raises Malformed. ---


def text(value: object) -> str:
    """Convert a field to a string. Bytes that are not valid UTF-8 are preserved as surrogates."""
    if isinstance(value, bytes):
        return to_text(value)
    if value is None:
        return ""
    raise Malformed("expected text")


def payload(value: object) -> bytes | None:
    """Convert a string, a binary value or an array of integers from 0 to 255 to bytes.

    Nil becomes None, because Serf distinguishes a missing payload from an empty one.
    """
    if value is None or isinstance(value, bytes):
        return value
    with suppress(TypeError, ValueError):
        if isinstance(value, list):
            return bytes(value)
    raise Malformed("expected bytes")


def _integer(value: object, lowest: int, highest: int) -> int:
    """Convert a field to an integer from `lowest` to `highest` inclusive. Booleans are rejected."""
    if value is None:
        return 0
    if type(value) is not int or not lowest <= value <= highest:
        raise Malformed(f"expected an integer from {lowest} to {highest}")
    return value


uint64 = partial(_integer, lowest=0, highest=(1 << 64) - 1)
uint8 = partial(_integer, lowest=0, highest=255)
int32 = partial(_integer, lowest=-1 << 31, highest=(1 << 31) - 1)
int64 = partial(_integer, lowest=-1 << 63, highest=(1 << 63) - 1)


def boolean(value: object) -> bool:
    """Convert a field to a boolean. The integers 0 and 1 are accepted too."""
    if value is None or (isinstance(value, int) and value in (0, 1)):
        return bool(value)
    raise Malformed("expected a boolean")


def text_list(value: object) -> list[str]:
    """Convert an array to a list of strings.

    A map is flattened to key, value, key, value. Serf's decoder does that, and the serfio client relies on it when it
    sends DeleteTags as a map.
    """
    if value is None:
        return []
    if isinstance(value, dict):
        return [text(item) for pair in value.items() for item in pair]
    if isinstance(value, list):
        return [text(item) for item in value]
    raise Malformed("expected a list of text")


def text_map(value: object) -> dict[str, str]:
    """Convert a map to a dictionary whose keys and values are strings."""
    if value is None:
        return {}
    if isinstance(value, dict):
        return {text(key): text(item) for key, item in value.items()}
    raise Malformed("expected a map of text")


# --- Encryption keys ---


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


# --- Headers and bodies ---

Schema = dict[bytes, Callable[[object], Any]]
"""The name and converter of each field of a body. The order is Serf's, because a body may be sent as an array."""


def body_fields(body: object, schema: Schema) -> list[Any]:
    """Return the converted fields of a request body, in the order of `schema`.

    The body may be a map, an array or nil. Unknown fields are ignored. Raises Malformed.
    """
    if isinstance(body, dict):
        _validate_keys(body)
        return [convert(body.get(name)) for name, convert in schema.items()]
    items = [] if body is None else body
    if not isinstance(items, list):
        raise Malformed("expected a map or an array")
    return [convert(items[index] if index < len(items) else None) for index, convert in enumerate(schema.values())]


def header_fields(header: object, command: str, seq: int) -> tuple[str, int]:
    """Return the Command and Seq fields of a request header. Raises Malformed.

    `command` and `seq` are the values from the previous header, which a missing field keeps. A nil header resets both.
    """
    if isinstance(header, dict):
        if b"Command" in header:
            command = text(header[b"Command"])
        if b"Seq" in header:
            seq = uint64(header[b"Seq"])
        _validate_keys(header)
        return command, seq
    if isinstance(header, list):
        if header:
            command = text(header[0])
        if len(header) > 1:
            seq = uint64(header[1])
        return command, seq
    if header is None:
        return "", 0
    raise Malformed("expected a map or an array")


def _validate_keys(fields: dict[object, object]) -> None:
    """Raise Malformed unless all keys of a header or body are strings."""
    for key in fields:
        if not isinstance(key, bytes):
            raise Malformed("expected text as the key of a field")


# --- Replies ---

_PACKER = Packer(use_bin_type=True, unicode_errors="surrogateescape")
_SUCCESS_HEADER_START = b"\x82\xa5Error\xa0\xa3Seq"  # {"Error": "", "Seq": ...}, up to the sequence number
_FIXINT_LIMIT = 128  # MessagePack encodes smaller non-negative integers as a single byte.


def encode(value: object) -> bytes:
    """Encode `value` as Serf would: strings as str, bytes as bin, and the keys of a map in their given order."""
    packed: bytes = _PACKER.pack(value)
    return packed


def encode_array_header(length: int) -> bytes:
    """Return the bytes that precede the encoded elements of an array."""
    packed: bytes = _PACKER.pack_array_header(length)
    return packed


def encode_reply(seq: int, error: str = "", body: bytes = b"") -> bytes:
    """Return the reply header for request `seq`, followed by `body`, which is already encoded."""
    if error:
        return encode({"Error": error, "Seq": seq}) + body
    encoded_seq = bytes((seq,)) if seq < _FIXINT_LIMIT else encode(seq)
    return _SUCCESS_HEADER_START + encoded_seq + body
