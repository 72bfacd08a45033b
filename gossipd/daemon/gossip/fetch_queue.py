"""Lets the members that fetch a blob from this node wait for their turn.

A thousand members may fetch the body of one query. Their streams would exceed the limits in admission.py, which closes
the slowest streams. A stream therefore leaves those limits once its request has been read, and waits here, where it
takes nothing but a file descriptor. Its reply is built only when its turn has come.

As in admission.py, one host gets at most half of the turns and of the places, so that it cannot lock the others out.
"""

from __future__ import annotations

from collections import Counter
from contextlib import suppress

import trio

from gossipd.core.addresses import Address
from gossipd.core.wire.messages import Message
from gossipd.daemon.engine import Engine

SERVED_MAX = 16  # So many replies, of up to 1 MiB each, are written at once.
WAITING_MAX = 2048  # So many further streams may wait. Any more are closed.


class FetchQueue:
    """Answers requests for blobs in the order of their arrival."""

    def __init__(self, engine: Engine) -> None:
        self._engine = engine
        self._turns = trio.Semaphore(SERVED_MAX)
        self._streams: Counter[str] = Counter()  # This counts the streams of each host that wait or are served.
        self._turns_of_host: dict[str, trio.Semaphore] = {}

    async def answer(self, request: Message, stream: trio.abc.SendStream, source: Address) -> None:
        """Wait for a turn, and then write the reply within `swim.tcp_timeout`."""
        host = source[0]
        places = SERVED_MAX + WAITING_MAX
        if self._streams.total() >= places or self._streams[host] >= places // 2:
            self._engine.reject("too many streams", source)
            return
        self._streams[host] += 1
        try:
            async with self._turns_of_host.setdefault(host, trio.Semaphore(SERVED_MAX // 2)), self._turns:
                await self._write_reply(request, stream, source)
        finally:
            self._streams[host] -= 1
            if not self._streams[host]:
                del self._streams[host], self._turns_of_host[host]

    async def _write_reply(self, request: Message, stream: trio.abc.SendStream, source: Address) -> None:
        engine = self._engine
        with trio.move_on_after(engine.node.config.swim.tcp_timeout_s) as scope, suppress(trio.BrokenResourceError):
            await stream.send_all(engine.receive_stream(request, source))
        if scope.cancelled_caught:
            engine.reject("stream too slow", source)
