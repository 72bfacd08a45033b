"""Lets the members that fetch a blob from this node wait for their turn.

A thousand members may fetch the body of one query. Their streams would exceed the limits in admission.py, which closes
the slowest streams. A stream therefore leaves those limits once its request has been read, and waits here, where it
takes nothing but a file descriptor. Its reply is built only when its turn has come.
"""

from __future__ import annotations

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

    async def answer(self, request: Message, stream: trio.abc.SendStream, source: Address) -> None:
        """Wait for a turn, and then write the reply within `swim.tcp_timeout`."""
        engine = self._engine
        if self._turns.statistics().tasks_waiting >= WAITING_MAX:
            engine.reject("too many streams", source)
            return
        async with self._turns:
            with trio.move_on_after(engine.node.config.swim.tcp_timeout_s) as scope, suppress(trio.BrokenResourceError):
                await stream.send_all(engine.receive_stream(request, source))
            if scope.cancelled_caught:
                engine.reject("stream too slow", source)
