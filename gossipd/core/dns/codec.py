"""Reads and writes DNS messages (RFC 1035 §4), for multicast DNS and for the name server.

This module is written by hand because dnspython does not know the cache-flush bit of mDNS, and takes many times as long
for a response. Its output also depends on its version, and importing it costs 32 to 60 ms and 1 to 3 MB.
"""

from __future__ import annotations

import struct
from dataclasses import dataclass

from gossipd.errors import WireError

# The size limits of RFC 1035 §2.3.4 and §4.2.2.
LABEL_BYTES_MAX = 63
NAME_BYTES_MAX = 255
MESSAGE_BYTES_MAX = 65535

LABELS_MAX = 4096
"""The limit on labels and pointers in all names of a message. With pointers, a small message can repeat long names."""

# Record types. IXFR, AXFR and ANY appear only in questions.
A = 1
SOA = 6
PTR = 12
TXT = 16
AAAA = 28
SRV = 33
OPT = 41
IXFR = 251
AXFR = 252
ANY = 255

IN = 1  # the Internet class

# Bits of the header's flags.
RESPONSE = 0x8000
OPCODE = 0x7800
AUTHORITATIVE = 0x0400
TRUNCATED = 0x0200
RECURSION_DESIRED = 0x0100
CHECKING_DISABLED = 0x0010
RCODE = 0x000F

# The sections of a message, in their order.
QUESTIONS, ANSWERS, AUTHORITIES, ADDITIONAL = range(4)

SRV_FIELDS = struct.Struct(">3H")
"""The priority, weight and port, which precede the target in an SRV record."""

_HEADER = struct.Struct(">6H")  # ID, flags, and the number of entries in each section
_QUESTION = struct.Struct(">2H")  # type, class
_RECORD = struct.Struct(">2HIH")  # type, class, time to live, length of the data
_TARGET_OFFSETS = {PTR: 0, SRV: SRV_FIELDS.size}  # the types whose data ends with a name, and where that name starts
_POINTER = 0xC000  # marks an offset at which the rest of a name is found, in place of a label
_POINTER_OFFSET_MAX = 0x3FFF

BAD_MESSAGE = "bad dns message"  # the reason of every WireError here

Name = tuple[bytes, ...]
"""A domain name as its labels from left to right, without the empty root label."""


@dataclass(frozen=True, slots=True)
class Question:
    """A request for the records of one name and type."""

    name: Name
    type: int
    dns_class: int = IN


@dataclass(slots=True)
class RecordBody:
    """All of a resource record but its name. The data of a PTR or SRV record is `data` followed by `target`."""

    type: int
    data: bytes
    target: Name = ()
    ttl: int = 0  # in seconds
    dns_class: int = IN


def encode_name(name: Name) -> bytes:
    """Encode a name without compression."""
    return b"".join(bytes((len(label),)) + label for label in name) + b"\0"


def name_size(name: Name) -> int:
    """Return the length of `encode_name(name)`, without encoding it."""
    return sum(map(len, name)) + len(name) + 1


def is_too_long(name: Name) -> bool:
    """Return True if the encoded name would exceed NAME_BYTES_MAX."""
    return name_size(name) > NAME_BYTES_MAX


def lowercase(name: Name) -> Name:
    """Return the form in which names are compared. Only ASCII letters have a case in DNS (RFC 4343)."""
    return tuple(map(bytes.lower, name))


class Reader:
    """The header of a message, and a cursor over its questions and records. All methods raise WireError."""

    def __init__(self, data: bytes) -> None:
        self._data = data
        self._position = 0
        self._labels_read = 0
        self.id, self.flags, *self.counts = self._read_struct(_HEADER)  # `counts` has a number for each section

    @property
    def is_at_end(self) -> bool:
        return self._position == len(self._data)

    def question(self) -> Question:
        """Read the next question."""
        return Question(self._read_name(), *self._read_struct(_QUESTION))

    def record(self) -> tuple[Name, RecordBody]:
        """Read the next record."""
        name = self._read_name()
        kind, dns_class, ttl, length = self._read_struct(_RECORD)
        start = self._position
        end = start + length
        if end > len(self._data):
            raise WireError(BAD_MESSAGE, "truncated")
        body = RecordBody(kind, self._data[start:end], (), ttl, dns_class)
        if kind in _TARGET_OFFSETS:
            self._position += _TARGET_OFFSETS[kind]
            body.data = self._data[start : self._position]
            body.target = self._read_name()
        self._position = end
        return name, body

    def _read_struct(self, fields: struct.Struct) -> tuple[int, ...]:
        """Read the fixed-size `fields` at the cursor, and return their values."""
        start = self._position
        self._position += fields.size
        if self._position > len(self._data):
            raise WireError(BAD_MESSAGE, "truncated")
        return fields.unpack_from(self._data, start)

    def _read_name(self) -> Name:
        """Read the name at the cursor, following compression pointers. These must lead to an earlier name."""
        data = self._data
        labels = []
        start = offset = self._position
        end = 0  # the offset after the first pointer, where the cursor continues; 0 until there is one
        try:
            while length := data[offset]:
                self._labels_read += 1
                if self._labels_read > LABELS_MAX:
                    raise WireError(BAD_MESSAGE, "too many labels")
                if length <= LABEL_BYTES_MAX:
                    labels.append(data[offset + 1 : offset + 1 + length])
                    offset += 1 + length
                    continue
                end = end or offset + 2
                offset = (length << 8 | data[offset + 1]) - _POINTER  # negative for the reserved label types
                if not _HEADER.size <= offset < start:
                    raise WireError(BAD_MESSAGE, "invalid pointer")
                start = offset
        except IndexError:
            raise WireError(BAD_MESSAGE, "truncated") from None
        name = tuple(labels)
        if is_too_long(name):
            raise WireError(BAD_MESSAGE, "a name is too long")
        self._position = end or offset + 1
        return name


class Writer:
    """Builds a message of at most `bytes_max` bytes, section by section, and compresses its names.

    The caller must ensure that no label exceeds 63 bytes, and no name 255 bytes.
    """

    def __init__(self, bytes_max: int = MESSAGE_BYTES_MAX) -> None:
        self.bytes_max = bytes_max  # It may be raised, after room was kept for a last record.
        self._data = bytearray(_HEADER.size)
        self._counts = [0, 0, 0, 0]
        self._pointers: dict[Name, bytes] = {}  # for each suffix of the names in the message

    @property
    def room(self) -> int:
        """The number of bytes that may still be added."""
        return self.bytes_max - len(self._data)

    def add_question(self, question: Question) -> None:
        """Append a question, regardless of the size limit."""
        self._write_name(question.name)
        self._data += _QUESTION.pack(question.type, question.dns_class)
        self._counts[QUESTIONS] += 1

    def add_record(self, section: int, name: Name, body: RecordBody) -> bool:
        """Append a record and return True, or return False and change nothing if it does not fit."""
        data = self._data
        size_before = len(data)
        pointers_before = len(self._pointers)
        self._write_name(name)
        data += _RECORD.pack(body.type, body.dns_class, body.ttl, len(body.data))
        data += body.data
        if body.type in _TARGET_OFFSETS:
            start = len(data) - len(body.data)
            self._write_name(body.target, compress=body.type != SRV)  # RFC 2782 forbids compression in SRV records
            data[start - 2 : start] = (len(data) - start).to_bytes(2, "big")
        if len(data) > self.bytes_max:
            del data[size_before:]
            while len(self._pointers) > pointers_before:
                self._pointers.popitem()
            return False
        self._counts[section] += 1
        return True

    def finish(self, id: int, flags: int) -> bytes:
        """Fill in the header and return the message."""
        _HEADER.pack_into(self._data, 0, id, flags, *self._counts)
        return bytes(self._data)

    def _write_name(self, name: Name, compress: bool = True) -> None:
        """Append `name`. With `compress`, a suffix that is already in the message becomes a pointer."""
        data = self._data
        while name:
            pointer = self._pointers.get(name)
            if pointer and compress:
                data += pointer
                return
            if not pointer and len(data) <= _POINTER_OFFSET_MAX:
                self._pointers[name] = (_POINTER | len(data)).to_bytes(2, "big")
            data.append(len(name[0]))
            data += name[0]
            name = name[1:]
        data.append(0)
