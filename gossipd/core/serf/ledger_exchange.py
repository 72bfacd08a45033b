"""Exchanges the ledger of a handler with another member that has the same handler.

Both directions are further keys in the `Check` of a TCP ping and its ack. Serf ignores them.
"""

from __future__ import annotations

import zlib
from collections.abc import Callable
from typing import NamedTuple

from gossipd.core.effects import Effect
from gossipd.core.failures import ExchangeFailure
from gossipd.core.swim.memberlist import Memberlist
from gossipd.core.swim.table import Member
from gossipd.core.timers import TokenBucket
from gossipd.core.wire.codec import encode, pack, take_bytes, take_flag, take_str, unpack_map
from gossipd.core.wire.messages import Ack, Message, Ping
from gossipd.core.wire.reasons import BAD_FIELD
from gossipd.errors import WireError

BYTES_MAX = 128_000
PACKED_BYTES_MAX = 60_000
"""The limits on an encoded ledger, and on a compressed one, which must fit a TCP ping."""
TIMEOUT_S = 3.0
REQUESTS_PER_S = 5.0
REQUESTS_AT_ONCE = 50
BYTES_PER_REQUEST = 16_000
"""Beyond this rate for one handler, a node only replies that it is busy. Long ledgers count as several requests."""


class SharedLedger(NamedTuple):
    """The request or the reply."""

    handler: str = ""  # It identifies the handler on all members, and is "" from a member that cannot run it.
    ledger: bytes = b"[]"
    is_busy: bool = False  # The member is running the handler, or is about to.
    row: bytes = b""  # That of a `unique` handler in the job table.


class _Budget:
    def __init__(self) -> None:
        self.requests = TokenBucket(REQUESTS_PER_S, REQUESTS_AT_ONCE)
        self.cost = 1  # That of the last request, which the next one pays.


class LedgerExchange:
    """Sends requests, and passes those of members to the function in `responders` for their handler."""

    def __init__(self, memberlist: Memberlist) -> None:
        self._memberlist = memberlist
        self._budgets: dict[str, _Budget] = {}
        self.responders: dict[str, Callable[[SharedLedger], SharedLedger]] = {}

    def start(
        self,
        member: Member,
        own: SharedLedger,
        done: Callable[[SharedLedger | None], None],
        now: float,
        out: list[Effect],
    ) -> None:
        """Send `own` to a member. `done` gets its reply, or None if there is no valid one."""

        def on_reply(message: Message | None, failure: ExchangeFailure | None, now: float, out: list[Effect]) -> None:
            try:
                reply = _decode(message.check) if isinstance(message, Ack) else None
            except WireError:
                reply = None
            done(reply)

        memberlist = self._memberlist
        ping = Ping(0, member.name, source_node=memberlist.config.name, check=_encode(own))
        request = memberlist.outbox.stream_bytes(encode(ping))
        memberlist.exchanges.open(member.address, request, now + TIMEOUT_S, "ping", on_reply, out)

    def respond(self, ping: Ping, now: float) -> bytes:
        """Return the `Check` for the ack of a TCP ping, or b"" if it is for no handler here. Raises WireError."""
        handler = take_str(unpack_map(ping.check), b"Handler")
        if handler not in self.responders:
            return b""
        if handler not in self._budgets:
            self._budgets = {key: self._budgets.get(key) or _Budget() for key in self.responders}
        budget = self._budgets[handler]
        if self._memberlist.members.get(ping.source_node) is None or not budget.requests.take(now, budget.cost):
            return _encode(SharedLedger(handler, is_busy=True))
        budget.cost = 1 + 2 * BYTES_MAX // BYTES_PER_REQUEST  # This remains if the request is invalid.
        request = _decode(ping.check)
        reply = self.responders[handler](request)
        budget.cost = 1 + (len(request.ledger) + len(reply.ledger)) // BYTES_PER_REQUEST
        return _encode(reply)


def _encode(shared: SharedLedger) -> bytes:
    fields = {b"Busy": shared.is_busy, b"Handler": shared.handler, b"Ledger": zlib.compress(shared.ledger)}
    return pack(fields | {b"Row": shared.row} if shared.row else fields)


def _decode(check: bytes) -> SharedLedger:
    """Decode a `Check`. A ledger beyond its limit is cut, and is then invalid. Raises WireError."""
    fields = unpack_map(check) if check else {}
    if b"Handler" not in fields:
        return SharedLedger()
    try:
        ledger = zlib.decompressobj().decompress(take_bytes(fields, b"Ledger"), BYTES_MAX)
    except zlib.error:
        raise WireError(BAD_FIELD, "Ledger") from None
    return SharedLedger(take_str(fields, b"Handler"), ledger, take_flag(fields, b"Busy"), take_bytes(fields, b"Row"))
