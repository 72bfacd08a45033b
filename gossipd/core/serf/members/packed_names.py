"""Encodes sorted member names compactly, for the requests of forget.py.

Each name is the lengths of what it shares with the start and with the end of the previous name, in one byte each, and
then what lies between, after a length of two bytes. The names of a fleet thus take about six bytes each.
"""

from __future__ import annotations

from collections.abc import Iterable
from struct import Struct

from gossipd.base.text import to_bytes, to_text
from gossipd.core.wire.codec import NAME_MAX
from gossipd.core.wire.reasons import BAD_FIELD
from gossipd.errors import WireError

BLOCK_NAMES_MAX = 256
"""The names in one block. A response identifies each of them by one byte."""

UNPACKED_BYTES_MAX = 16384
"""The size of all names in one block. Without this limit, a kilobyte could take milliseconds to decode."""

_LENGTHS = Struct("!BBH")
_SHARED_BYTES_MAX = 255


def pack_names(names: Iterable[str], bytes_max: int) -> list[bytes]:
    """Encode the names in as few blocks as their order allows. Only a block with one name may exceed `bytes_max`."""
    blocks: list[bytes] = []
    previous = b""
    count = 0
    unpacked_bytes = 0
    for name in map(to_bytes, names):
        packed = _pack_name(name, previous)
        unpacked_bytes += len(name)
        is_within_limits = count < BLOCK_NAMES_MAX and unpacked_bytes <= UNPACKED_BYTES_MAX
        if blocks and is_within_limits and len(blocks[-1]) + len(packed) <= bytes_max:
            blocks[-1] += packed
            count += 1
        else:
            blocks.append(_pack_name(name, b""))
            count = 1
            unpacked_bytes = len(name)
        previous = name
    return blocks


def _pack_name(name: bytes, previous: bytes) -> bytes:
    start = _shared_length(name, previous)
    end = _shared_length(name[start:][::-1], previous[start:][::-1])
    middle = name[start : len(name) - end]
    return _LENGTHS.pack(start, end, len(middle)) + middle


def _shared_length(first: bytes, second: bytes) -> int:
    limit = min(len(first), len(second), _SHARED_BYTES_MAX)
    return next((position for position in range(limit) if first[position] != second[position]), limit)


def unpack_names(block: bytes) -> list[str]:
    """Decode one block of `pack_names`. Raise WireError if it is invalid."""
    names: list[str] = []
    name = b""
    position = 0
    unpacked_bytes = 0
    while position < len(block):
        if len(names) == BLOCK_NAMES_MAX or position + _LENGTHS.size > len(block):
            raise WireError(BAD_FIELD, "Forget")
        start, end, length = _LENGTHS.unpack_from(block, position)
        position += _LENGTHS.size + length
        if position > len(block) or start + end > len(name) or start + length + end > NAME_MAX:
            raise WireError(BAD_FIELD, "Forget")
        name = name[:start] + block[position - length : position] + name[len(name) - end :]
        unpacked_bytes += len(name)
        if unpacked_bytes > UNPACKED_BYTES_MAX:
            raise WireError(BAD_FIELD, "Forget")
        names.append(to_text(name))
    return names
