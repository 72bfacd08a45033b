"""The trace of a run: a hash of everything that happened and, optionally, a line of text for each entry."""

from __future__ import annotations

from hashlib import blake2b
from struct import Struct
from typing import TextIO

# The header of an entry: time, kind, length and host. Its size is fixed, so that different traces differ in bytes.
_HEAD = Struct("<dcIH")


class Trace:
    """Accumulates a run's entries. The same seed gives the same hash on any machine, Python and msgpack."""

    def __init__(self, lines_to: TextIO | None = None) -> None:
        self._hash = blake2b(digest_size=16)
        self._lines_to = lines_to
        self.entries = 0

    def sent(self, now: float, host: int, data: bytes) -> None:
        """Add an entry for a packet that the host with the index `host` has sent."""
        self.note(now, "datagram", host, data)

    def note(self, now: float, kind: str, host: int, data: bytes) -> None:
        """Add an entry. Only the first letter of `kind` is hashed, so kinds should differ in that letter."""
        self.entries += 1
        self._hash.update(_HEAD.pack(now, kind[0].encode(), len(data), host))
        self._hash.update(data)
        if self._lines_to is not None:
            self._lines_to.write(f"{now:.6f} {host} {kind} {data.hex() if kind in BINARY else data.decode()}\n")

    def hexdigest(self) -> str:
        return self._hash.hexdigest()


BINARY = frozenset({"datagram", "open", "served", "record"})  # The kinds whose data is written in hexadecimal.
