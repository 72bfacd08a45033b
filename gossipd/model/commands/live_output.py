"""The format in which a client asks for the output of a command that is still running.

The request has the form of a reference to a blob (core/serf/blobs/references.py), so it is fetched in the same way and
within the same limits. In place of the hash, it has a marker, the ID of the run and an offset in the output. The reply
is a piece: its own offset, followed by the data.

With another marker, it asks for the end of a job's output. It then has the digest of the job's name as the ID, and the
order of the run's start as the offset.
"""

from __future__ import annotations

from struct import Struct
from typing import NamedTuple

CANNOT_FOLLOW = "it runs an earlier gossipd, or its handler has no signers"
"""The error for a member that does not offer the output of running commands. Clients stop asking such a member.

They compare the whole text, so it must not change. It is not displayed.
"""

JOB_OUTPUT_BYTES_MAX = 128 << 10  # This much is kept of the end of a job's output.

_MARKER = b"running command\0"
_JOB_MARKER = b"output of a job\0"
_REFERENCE = Struct("!I16s8sQ")
_OFFSET_BYTES = 8


class PieceRequest(NamedTuple):
    """Asks for at most `size` bytes of a run's output, from `offset` on."""

    run_id: str
    offset: int
    size: int
    is_job: bool = False

    def encode(self) -> bytes:
        marker = _JOB_MARKER if self.is_job else _MARKER
        return _REFERENCE.pack(self.size, marker, bytes.fromhex(self.run_id), self.offset)


class Piece(NamedTuple):
    """A part of an output. It begins later than requested if the member has dropped what precedes it."""

    offset: int
    data: bytes

    def encode(self) -> bytes:
        return self.offset.to_bytes(_OFFSET_BYTES, "big") + self.data


def decode_piece_request(reference: bytes) -> PieceRequest | None:
    """Return what a reference asks for, or None if it is not for a piece."""
    if len(reference) != _REFERENCE.size:
        return None
    size, marker, run_id, offset = _REFERENCE.unpack(reference)
    return PieceRequest(run_id.hex(), offset, size, marker == _JOB_MARKER) if marker in (_MARKER, _JOB_MARKER) else None


def decode_piece(reply: bytes) -> Piece:
    return Piece(int.from_bytes(reply[:_OFFSET_BYTES], "big"), reply[_OFFSET_BYTES:])
