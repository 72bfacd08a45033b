"""What gossipd and the service that runs its handlers send each other: one request and one reply on each connection.

Both are a MessagePack map behind its length in four bytes.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field

import trio

from gossipd.core.event_filters import QUERY, USER, EventFilter
from gossipd.core.events import MEMBERS
from gossipd.core.wire.codec import (
    pack,
    take_bool,
    take_bytes,
    take_float,
    take_list,
    take_map,
    take_str,
    take_uint,
    unpack_map,
)
from gossipd.daemon.handlers.environment import REASON, RPC
from gossipd.daemon.handlers.process import ProcessResult
from gossipd.daemon.handlers.user import HandlerError
from gossipd.errors import WireError
from gossipd.text import to_text

REQUEST_BYTES_MAX = 16 << 20  # a join of 65,000 members with 100 bytes of tags each has 10 MB
REPLY_BYTES_MAX = 64 << 10
VARIABLES_MAX = 1024  # a node's tags fit into 512 bytes
_LENGTH_BYTES = 4


RUN, TOKENS, RESULT, REPORTED, ACCEPT = "run", "tokens", "result", "reported", "accept"
"""Kinds of requests. The result of a `RUN` with the `token` of a query is kept until it is `REPORTED` to the sender of
that query. A new daemon asks for the `TOKENS` that former ones have left, and for each `RESULT`. It sends
`ACCEPT` whenever it has accepted its settings files."""


@dataclass(frozen=True, slots=True)
class Request:
    """Run the handler that has this script and this user in the configuration, or another `kind`."""

    script: str = ""
    user: str = ""
    variables: Mapping[bytes, bytes] = field(default_factory=dict)
    stdin: bytes = b""
    token: bytes = b""
    kind: str = RUN

    @property
    def event(self) -> EventFilter:
        """Kind and name, as filters compare them."""
        kind, user, query = (
            to_text(self.variables.get(name, b"")) for name in (b"SERF_EVENT", b"SERF_USER_EVENT", b"SERF_QUERY_NAME")
        )
        return kind, user or query

    @property
    def members(self) -> list[str] | None:
        """Names in an event about single members; None for a query."""
        kind, _ = self.event
        lines = self.stdin.splitlines() if kind not in (USER, MEMBERS) else []
        return None if kind == QUERY else [to_text(line.partition(b"\t")[0]) for line in lines]

    def encode(self) -> bytes:
        """Raises HandlerError if it is too large."""
        body = pack(
            {
                "Run": self.script,
                "User": self.user,
                "Variables": self.variables,
                "Input": self.stdin,
                "Token": self.token,
                "Kind": self.kind,
            }
        )
        if len(body) > REQUEST_BYTES_MAX:
            raise HandlerError(f"the event has more than {REQUEST_BYTES_MAX >> 20} MiB")
        return _framed(body)


def decode_request(body: bytes) -> Request:
    """Raises HandlerError."""
    try:
        fields = unpack_map(body, items_max=2 * VARIABLES_MAX)
        variables = {
            key: value
            for key, value in take_map(fields, b"Variables").items()
            if isinstance(key, bytes)
            and isinstance(value, bytes)
            and (key.startswith(b"SERF_") or key in (REASON, RPC))
        }
        return Request(
            take_str(fields, b"Run"),
            take_str(fields, b"User"),
            variables,
            take_bytes(fields, b"Input"),
            take_bytes(fields, b"Token"),
            take_str(fields, b"Kind") or RUN,
        )
    except WireError as error:
        raise HandlerError(f"not a request: {error}") from None


def encode_tokens(tokens: Iterable[bytes]) -> bytes:
    return _framed(pack({"Tokens": [*tokens]}))


def decode_tokens(body: bytes) -> list[bytes]:
    """Raises HandlerError."""
    try:
        return [token for token in take_list(unpack_map(body), b"Tokens") if isinstance(token, bytes)]
    except WireError as error:
        raise HandlerError(f"no tokens: {error}") from None


def encode_reply(outcome: ProcessResult | HandlerError) -> bytes:
    if isinstance(outcome, HandlerError):
        return _framed(pack({"Error": str(outcome)[: REPLY_BYTES_MAX // 8]}))
    return _framed(
        pack(
            {
                "Status": max(outcome.status, 0),
                "Signal": max(-outcome.status, 0),
                "Output": outcome.output,
                "Duration": outcome.duration_s,
                "TimedOut": outcome.timed_out,
                "LeftOut": outcome.left_out,
            }
        )
    )


def decode_reply(body: bytes) -> ProcessResult:
    """Raises HandlerError, also with the reason why the service did not run the script."""
    try:
        fields = unpack_map(body)
        if b"Error" in fields:
            raise HandlerError(take_str(fields, b"Error"))
        return ProcessResult(
            take_uint(fields, b"Status") - take_uint(fields, b"Signal"),
            take_bytes(fields, b"Output"),
            take_float(fields, b"Duration"),
            take_bool(fields, b"TimedOut"),
            take_uint(fields, b"LeftOut", 64),
        )
    except WireError as error:
        raise HandlerError(f"not a reply: {error}") from None


def _framed(body: bytes) -> bytes:
    return len(body).to_bytes(_LENGTH_BYTES, "big") + body


async def receive(stream: trio.SocketStream, bytes_max: int) -> bytes:
    """The next map, or b"" if the connection is closed before its end. Raises HandlerError if it is too large."""
    length = int.from_bytes(await _exactly(stream, _LENGTH_BYTES), "big")
    if length > bytes_max:
        raise HandlerError(f"{length} bytes are announced, and {bytes_max} allowed")
    return await _exactly(stream, length)


async def _exactly(stream: trio.SocketStream, count: int) -> bytes:
    data = bytearray()
    while len(data) < count:
        try:
            part = await stream.receive_some(min(count - len(data), 1 << 16))
        except trio.BrokenResourceError:
            part = b""
        if not part:
            return b""
        data += part
    return bytes(data)
