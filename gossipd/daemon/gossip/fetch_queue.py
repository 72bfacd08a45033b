"""Lets the members that fetch a blob from this node wait for their turn.

A thousand members may fetch the body of one query. Their streams would exceed the limits in stream_admission.py, which
closes the slowest streams. A stream therefore leaves those limits once its request has been read, and waits here, where
it takes nothing but a file descriptor. Its reply is built only when its turn has come.

As in stream_admission.py, one host gets at most half of the turns and of the places, so that it cannot lock the others
out.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress

import trio

from gossipd.core.addresses import Address
from gossipd.core.serf.blobs.blobs import FETCH, requested_bytes
from gossipd.core.wire.messages import User
from gossipd.daemon.engine import Engine
from gossipd.model.commands.live_output import Piece, PieceRequest, decode_piece_request

SERVED_BYTES_MAX = 16 << 20  # The replies that are being written have this size together.
REPLY_BYTES_MIN = 64 << 10  # A shorter reply counts as this much, so at most 256 are written at once.
FETCHES_MAX = 2048  # So many streams may wait or be served. Any more are closed.

ReadOutput = Callable[[PieceRequest], Awaitable[Piece | None]]
"""`Dispatcher.read_output`."""


class _Room:
    """A number of bytes that tasks borrow in the order of their arrival."""

    def __init__(self, size: int) -> None:
        self._free = size
        self._first_in_line = trio.Lock()
        self._returned = trio.Event()

    @asynccontextmanager
    async def borrow(self, size: int) -> AsyncIterator[None]:
        """Wait until `size` bytes are free, and hold them for the duration of the block."""
        async with self._first_in_line:
            while self._free < size:
                self._returned = trio.Event()
                await self._returned.wait()
            self._free -= size
        try:
            yield
        finally:
            self._free += size
            self._returned.set()


class FetchQueue:
    """Answers requests for blobs in the order of their arrival."""

    def __init__(self, engine: Engine, read_output: ReadOutput) -> None:
        self._read_output = read_output
        self._engine = engine
        self._room = _Room(SERVED_BYTES_MAX)
        self._streams: Counter[str] = Counter()  # This counts the streams of each host that wait or are served.
        self._room_of_host: dict[str, _Room] = {}

    async def answer(self, request: User, stream: trio.abc.SendStream, source: Address) -> None:
        """Wait for a turn, and then write the reply within `swim.tcp_timeout`."""
        host = source[0]
        if self._streams.total() >= FETCHES_MAX or self._streams[host] >= FETCHES_MAX // 2:
            self._engine.reject("too many streams", source)
            return
        size = max(requested_bytes(request), REPLY_BYTES_MIN)
        room_of_host = self._room_of_host.setdefault(host, _Room(SERVED_BYTES_MAX // 2))
        self._streams[host] += 1
        try:
            async with room_of_host.borrow(size), self._room.borrow(size):
                await self._write_reply(request, stream, source)
        finally:
            self._streams[host] -= 1
            if not self._streams[host]:
                del self._streams[host], self._room_of_host[host]

    async def _write_reply(self, request: User, stream: trio.abc.SendStream, source: Address) -> None:
        engine = self._engine
        with trio.move_on_after(engine.node.config.swim.tcp_timeout_s) as scope, suppress(trio.BrokenResourceError):
            await stream.send_all(await self._reply_to(request, source))
        if scope.cancelled_caught:
            engine.reject("stream too slow", source)

    async def _reply_to(self, request: User, source: Address) -> bytes:
        if wanted := decode_piece_request(request.payload.removeprefix(FETCH)):
            piece = await self._read_output(wanted)
            return self._engine.node.fetch_reply(None if piece is None else piece.encode())
        return self._engine.receive_stream(request, source)
