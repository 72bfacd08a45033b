"""Transfers data that does not fit a packet: long outputs, the bodies of large or signed queries, and labels.

A node keeps such a *blob* in memory for a while, and sends a reference to it (see references.py). Another node fetches
the blob over TCP when it is ready for it, so no node receives data that it has not asked for. The request is a user
message with the byte FETCH and the reference. The reply is a user message with the blob, or an error message. Only
nodes that have sent a reference are asked, so Serf's agents never see such a request.

The output of a running command is fetched in the same way (model/commands/live_output.py), but the daemon supplies it.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import TypeGuard

from gossipd.core.effects import Effect
from gossipd.core.failures import ExchangeFailure, FailureKind
from gossipd.core.serf.blobs.references import is_reference, reference_to, referenced_bytes
from gossipd.core.serf.shared import Component, SharedState
from gossipd.core.wire.codec import encode
from gossipd.core.wire.messages import Err, Message, User
from gossipd.core.wire.stream import encode_user
from gossipd.model.commands.live_output import CANNOT_FOLLOW, decode_piece_request

FETCH = b"\x40"
"""The type byte of a request, far from those of Serf's messages."""

KEPT_S = 600.0
KEPT_BYTES_MAX = 32 << 20
KEPT_MAX = 4096
"""A blob is kept for so long. If there are more bytes or more blobs than this, the oldest are dropped earlier."""

NOT_KEPT = "it is not kept any more"
"""The error message for an unknown reference. It is part of the protocol, because it ends the attempts to fetch."""

GONE = "that member no longer has it (its daemon has restarted, or has dropped it)"
"""What the user is told in place of NOT_KEPT."""

_TCP_FAILURES = {
    FailureKind.REFUSED: "its {port} refuses connections (a firewall, or the daemon is not running)",
    FailureKind.CONNECT_TIMEOUT: "connecting to its {port} timed out (probably a firewall)",
    FailureKind.CONNECT_ERROR: "cannot connect to its {port}: {detail}",
    FailureKind.READ_TIMEOUT: "the transfer from its {port} timed out",
}


@dataclass(frozen=True, slots=True)
class FetchFailure:
    """Why a fetch has failed. `is_final` means that another attempt would fail too."""

    reason: str
    is_final: bool = False


OnFetched = Callable[[bytes | FetchFailure, float, list[Effect]], None]
"""Called once with (the blob or the failure, now, out)."""


def is_fetch(message: Message | None) -> TypeGuard[User]:
    """Return True if a message on an incoming stream asks for a blob."""
    return isinstance(message, User) and message.payload[:1] == FETCH and is_reference(message.payload[1:])


def requested_bytes(request: User) -> int:
    """Return the size of the blob that a request asks for."""
    return referenced_bytes(request.payload[1:])


def encode_fetch_reply(blob: bytes | None) -> bytes:
    return encode(Err(NOT_KEPT)) if blob is None else encode_user(blob)


class Blobs(Component):
    """Keeps and serves this node's blobs, and fetches those of other members."""

    def __init__(self, shared: SharedState) -> None:
        super().__init__(shared)
        self._kept: dict[bytes, bytes] = {}  # By reference, oldest first.
        self._kept_bytes = 0
        self._pinned: dict[bytes, bytes] = {}

    def pin(self, blob: bytes) -> None:
        """Keep a blob until the next one is pinned, whatever the limits. With b"", none is."""
        self._pinned = {reference_to(blob): blob} if blob else {}

    def _find(self, reference: bytes) -> bytes | None:
        return self._pinned.get(reference) or self._kept.get(reference)

    def keep(self, blob: bytes, now: float) -> bytes:
        """Keep a blob of 1 to BLOB_BYTES_MAX bytes for other nodes to fetch, and return its reference."""
        reference = reference_to(blob)
        self._drop(reference)
        self._kept[reference] = blob
        self._kept_bytes += len(blob)
        self._timers.set(now + KEPT_S, self._expire, reference)
        while self._kept_bytes > KEPT_BYTES_MAX or len(self._kept) > KEPT_MAX:
            self._drop(next(iter(self._kept)))
        return reference

    def _expire(self, reference: bytes, now: float, out: list[Effect]) -> None:
        """Drop a blob that has been kept for KEPT_S."""
        self._drop(reference)

    def _drop(self, reference: bytes) -> None:
        self._kept_bytes -= len(self._kept.pop(reference, b""))
        self._timers.cancel(self._expire, reference)

    def reply_to(self, request: User) -> bytes:
        """Return the encoded reply to a request for a blob."""
        return encode_fetch_reply(self._find(request.payload.removeprefix(FETCH)))

    def fetch(
        self, name: str, reference: bytes, deadline: float, on_fetched: OnFetched, now: float, out: list[Effect]
    ) -> None:
        """Fetch a blob from the member `name` before `deadline`, unless this node keeps the same blob itself.

        The address comes from the member list and never from a message, so no message can direct the connection.
        """
        member = self._table.get(name)
        if blob := self._find(reference):
            on_fetched(blob, now, out)
        elif member is self._memberlist.local:
            on_fetched(FetchFailure(GONE, is_final=True), now, out)
        elif member is None or not member.is_up:
            on_fetched(FetchFailure("that member is not alive"), now, out)
        else:
            to = member.address

            def on_reply(reply: Message | None, failure: ExchangeFailure | None, now: float, out: list[Effect]) -> None:
                on_fetched(_verified(reference, reply, failure, f"TCP port {to[1]}"), now, out)

            request = self._memberlist.outbox.stream_bytes(encode_user(FETCH + reference))
            self._memberlist.exchanges.open(
                to, request, deadline, "fetch", on_reply, out, user_bytes=referenced_bytes(reference)
            )


def _verified(
    reference: bytes, reply: Message | None, failure: ExchangeFailure | None, port: str
) -> bytes | FetchFailure:
    """Return the blob in `reply` if it matches `reference`, and otherwise what went wrong at `port`."""
    is_piece = decode_piece_request(reference) is not None
    if isinstance(reply, User) and (is_piece or reference_to(reply.payload) == reference):
        return reply.payload
    if isinstance(reply, Err):
        if reply.error == NOT_KEPT:
            return FetchFailure(CANNOT_FOLLOW if is_piece else GONE, is_final=True)
        failure = ExchangeFailure.remote_error(reply.error)
    if failure is None:
        return FetchFailure("the data that arrived does not match its checksum")
    if failure.kind in _TCP_FAILURES:
        return FetchFailure(_TCP_FAILURES[failure.kind].format(port=port, detail=failure.detail))
    return FetchFailure(f"{port}: {failure}")
