"""The values of Serf's RPC protocol: checks those of requests, encodes replies.

A request is a header object, for most commands followed by a body object; nothing frames them but msgpack itself.
Text and byte strings arrive alike as bytes (old clients send either for either) and text need not be UTF-8.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any

from msgpack import Packer

from gossipd.msgpack_reader import Malformed
from gossipd.text import to_text

_COMMAND, _SEQ = rb"\xa7Command\xa7members", rb"\xa3Seq(?:([\0-\x7f])|\xcc(.)|\xcd(..)|\xce(.{4}))"
MEMBERS_REQUEST = re.compile(rb"\x82(?:%b%b|%b%b)" % (_COMMAND, _SEQ, _SEQ, _COMMAND), re.S)
"""`members`, with its fields in either order. The one group that matches has the bytes of its number."""


# --- values: nil and a missing field give the zero value; each function raises Malformed for other types -------------


def text(value: object) -> str:
    """Any bytes; those that are no UTF-8 survive as surrogates."""
    if isinstance(value, bytes):
        return to_text(value)
    if value is None:
        return ""
    raise Malformed("expected text")


def payload(value: object) -> bytes | None:
    """str, bin, or an array of numbers 0-255. Nil stays None: no payload is not an empty one."""
    if value is None or isinstance(value, bytes):
        return value
    with suppress(TypeError, ValueError):
        if isinstance(value, list):
            return bytes(value)
    raise Malformed("expected bytes")


def _integer(value: object, lowest: int, highest: int) -> int:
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
    if value is None or value is False or value is True or (type(value) is int and value in (0, 1)):
        return bool(value)
    raise Malformed("expected a boolean")


def texts(value: object) -> list[str]:
    """An array; a map becomes key, value, key, value (Serf's decoder does that, and serfio's DeleteTags is a map)."""
    if value is None:
        return []
    if isinstance(value, dict):
        return [text(part) for item in value.items() for part in item]
    if isinstance(value, list):
        return [text(part) for part in value]
    raise Malformed("expected a list of text")


def text_map(value: object) -> dict[str, str]:
    if value is None:
        return {}
    if isinstance(value, dict):
        return {text(key): text(part) for key, part in value.items()}
    raise Malformed("expected a map of text")


# --- structs ---------------------------------------------------------------------------------------------------------

Schema = tuple[tuple[bytes, Callable[[object], Any]], ...]
"""A body's fields in Serf's declared order, which is what a body sent as an array goes by."""


def fields(value: object, schema: Schema) -> list[Any]:
    """The values of a body in the schema's order. Unknown fields are skipped. Raises Malformed."""
    if isinstance(value, dict):
        for key in value:
            if not isinstance(key, bytes):
                raise Malformed("expected text as the key of a field")
        return [take(value.get(name)) for name, take in schema]
    given = [] if value is None else value
    if not isinstance(given, list):
        raise Malformed("expected a map or an array")
    return [take(given[i] if i < len(given) else None) for i, (_, take) in enumerate(schema)]


def header_fields(value: object, command: str, seq: int) -> tuple[str, int]:
    """Command and Seq of a request header. A field that is missing keeps the value of the last header."""
    if isinstance(value, dict):
        if b"Command" in value:
            command = text(value[b"Command"])
        if b"Seq" in value:
            seq = uint64(value[b"Seq"])
        for key in value:
            if not isinstance(key, bytes):
                raise Malformed("expected text as the key of a field")
        return command, seq
    if isinstance(value, list):
        return text(value[0]) if value else command, uint64(value[1]) if len(value) > 1 else seq
    if value is None:
        return "", 0
    raise Malformed("expected a map or an array")


# --- output ----------------------------------------------------------------------------------------------------------

_PACKER = Packer(use_bin_type=True, unicode_errors="surrogateescape")
_NO_ERROR = b"\x82\xa5Error\xa0\xa3Seq"


def encode(value: object) -> bytes:
    """The bytes Serf sends for `value`: text as str, bytes as bin, keys in the order given."""
    packed: bytes = _PACKER.pack(value)
    return packed


def response(seq: int, error: str = "", body: bytes = b"") -> bytes:
    """Header and encoded body, to be written at once."""
    if error:
        return encode({"Error": error, "Seq": seq}) + body
    return _NO_ERROR + (bytes((seq,)) if seq < 128 else encode(seq)) + body
