"""The protocol between the daemon and the handler service.

Each connection carries one request and at most one reply. A message is a MessagePack map, preceded by its length as a
four-byte big-endian integer. During an upgrade the two programs have different versions, so the format must not change.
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
from gossipd.daemon.handlers.environment import REASON_VARIABLE, RPC_VARIABLE
from gossipd.daemon.handlers.process import ProcessResult
from gossipd.daemon.handlers.user import HandlerError
from gossipd.errors import WireError
from gossipd.text import to_text

REQUEST_BYTES_MAX = 16 << 20  # A join of 65,000 members with 100 bytes of tags each takes 10 MB.
REPLY_BYTES_MAX = 64 << 10  # This is ample for the 8 KiB of output that are kept.
ERROR_CHARACTERS_MAX = REPLY_BYTES_MAX // 8  # An error of this length fits into a reply, whatever its characters.
VARIABLES_MAX = 1024  # Most variables are tags, and all tags of a node fit into 512 bytes.
_LENGTH_BYTES = 4


# The kinds of requests.
RUN = "run"  # Run a script. If the request has a query's token, keep the result until it is REPORTED.
TOKENS = "tokens"  # List the tokens of the kept results. A new daemon asks for those that previous ones left.
RESULT = "result"  # Wait for the result of the query with this token.
REPORTED = "reported"  # Drop the result with this token, because the query's sender has it. There is no reply.
ACCEPT = "accept"  # Record the configured handlers, because the daemon has accepted its settings files.


class ServiceStopped(HandlerError):
    """An ordinary stop of the handler service killed a script, or came before the script could start."""

    def __init__(self) -> None:
        super().__init__("gossipd-handlers.service was stopped before the script finished")


@dataclass(frozen=True, slots=True)
class Request:
    """A request to the service. A `RUN` request names a configured handler by its script and user."""

    script: str = ""
    user: str = ""
    variables: Mapping[bytes, bytes] = field(default_factory=dict)
    stdin: bytes = b""
    token: bytes = b""
    kind: str = RUN

    @property
    def event(self) -> EventFilter:
        """The kind and name of the event, taken from the variables, in the form that filters match."""
        kind, user_event_name, query_name = (
            to_text(self.variables.get(name, b"")) for name in (b"SERF_EVENT", b"SERF_USER_EVENT", b"SERF_QUERY_NAME")
        )
        return kind, user_event_name or query_name

    @property
    def members(self) -> list[str] | None:
        """The member names for `RunOrder.enqueue`: None for a query, and empty for user and `members` events."""
        kind, _ = self.event
        if kind == QUERY:
            return None
        if kind in (USER, MEMBERS):
            return []
        return [to_text(line.partition(b"\t")[0]) for line in self.stdin.splitlines()]

    def encode(self) -> bytes:
        """Return the request with its length prefix. Raises HandlerError if it is too large."""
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
            raise HandlerError(f"the event is larger than {REQUEST_BYTES_MAX >> 20} MiB")
        return _framed(body)


def decode_request(body: bytes) -> Request:
    """Decode a request, and drop all variables that a daemon may not set. Raises HandlerError if it is malformed."""
    try:
        fields = unpack_map(body, items_max=2 * VARIABLES_MAX)
        variables = {
            key: value
            for key, value in take_map(fields, b"Variables").items()
            if isinstance(key, bytes)
            and isinstance(value, bytes)
            and (key.startswith(b"SERF_") or key in (REASON_VARIABLE, RPC_VARIABLE))
        }
        return Request(
            script=take_str(fields, b"Run"),
            user=take_str(fields, b"User"),
            variables=variables,
            stdin=take_bytes(fields, b"Input"),
            token=take_bytes(fields, b"Token"),
            kind=take_str(fields, b"Kind") or RUN,
        )
    except WireError as error:
        raise HandlerError(f"malformed request: {error}") from None


def encode_tokens(tokens: Iterable[bytes]) -> bytes:
    """Return a reply that lists query tokens, with its length prefix."""
    return _framed(pack({"Tokens": [*tokens]}))


def decode_tokens(body: bytes) -> list[bytes]:
    """Return the query tokens in a reply. Raises HandlerError if it is malformed."""
    try:
        return [token for token in take_list(unpack_map(body), b"Tokens") if isinstance(token, bytes)]
    except WireError as error:
        raise HandlerError(f"malformed list of queries from gossipd-handlers.service: {error}") from None


def encode_reply(result: ProcessResult | HandlerError) -> bytes:
    """Return a reply with a script's result or with an error, including the length prefix."""
    if isinstance(result, HandlerError):
        # An older daemon ignores "Stopped", and logs the error like any other.
        stopped = {"Stopped": True} if isinstance(result, ServiceStopped) else {}
        return _framed(pack({"Error": str(result)[:ERROR_CHARACTERS_MAX], **stopped}))
    return _framed(
        pack(
            {
                "Status": max(result.status, 0),
                "Signal": max(-result.status, 0),
                "Output": result.output,
                "Duration": result.duration_s,
                "TimedOut": result.timed_out,
                "LeftOut": result.left_out,
            }
        )
    )


def decode_reply(body: bytes) -> ProcessResult:
    """Return the script's result in a reply.

    Raises ServiceStopped if the service was stopped first, and HandlerError for any other error or a malformed reply.
    """
    try:
        fields = unpack_map(body)
        if take_bool(fields, b"Stopped"):
            raise ServiceStopped()
        if b"Error" in fields:
            raise HandlerError(take_str(fields, b"Error"))
        return ProcessResult(
            status=take_uint(fields, b"Status") - take_uint(fields, b"Signal"),
            output=take_bytes(fields, b"Output"),
            duration_s=take_float(fields, b"Duration"),
            timed_out=take_bool(fields, b"TimedOut"),
            left_out=take_uint(fields, b"LeftOut", 64),
        )
    except WireError as error:
        raise HandlerError(f"malformed reply from gossipd-handlers.service: {error}") from None


def _framed(body: bytes) -> bytes:
    """Prefix a message with its length."""
    return len(body).to_bytes(_LENGTH_BYTES, "big") + body


async def receive_message(stream: trio.SocketStream, bytes_max: int) -> bytes:
    """Read one message and return it without its length prefix, or b"" if the connection closes before it is complete.

    Raises HandlerError if the message is longer than `bytes_max`.
    """
    length = int.from_bytes(await _receive_exactly(stream, _LENGTH_BYTES), "big")
    if length > bytes_max:
        raise HandlerError(f"a message of {length} bytes exceeds the limit of {bytes_max}")
    return await _receive_exactly(stream, length)


async def _receive_exactly(stream: trio.SocketStream, count: int) -> bytes:
    """Read exactly `count` bytes, or return b"" if the connection closes first."""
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
