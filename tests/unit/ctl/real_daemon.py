"""Real daemons in a thread, with virtual time and the in-memory network. Each reply is built by the daemon's code."""

from __future__ import annotations

import select
import socket
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractAsyncContextManager, contextmanager
from pathlib import Path
from typing import Any

import trio

from gossipd.daemon.rpc.backend import Backend
from tests.support.subsystems import a_session
from tests.support.virtual import in_virtual_time
from tests.unit.daemon.rpc.fakes import NoLog, unpack

HANG_S = 60.0


@contextmanager
def real_daemons(paths: list[Path], backends: AbstractAsyncContextManager[list[Backend]]) -> Iterator[list[Any]]:
    """Serve each backend on one of the `paths`, one connection at a time. Yield a list that collects all replies.

    The thread blocks while it waits for a client, so time passes only while a request is being answered.
    """
    replies: list[Any] = []
    stopped, stop = socket.socketpair()
    listeners = [socket.create_server(str(path), family=socket.AF_UNIX) for path in paths]

    @in_virtual_time
    async def serve() -> None:
        try:
            async with backends as running:
                while (ready := select.select([stopped, *listeners], [], [])[0][0]) is not stopped:
                    with ready.accept()[0] as connection:
                        await _serve_client(connection, running[listeners.index(ready)], replies)
        finally:
            for sock in stopped, *listeners:
                sock.close()

    with ThreadPoolExecutor(1) as pool, stop:
        served = pool.submit(serve)
        try:
            yield replies
        finally:
            stop.close()
            served.result()


async def _serve_client(connection: socket.socket, backend: Backend, replies: list[Any]) -> None:
    connection.settimeout(HANG_S)
    session = a_session(backend, "test", NoLog())
    while not session.closed and (data := connection.recv(65536)):
        session.receive(data, trio.current_time())
        with trio.fail_after(HANG_S):
            while session._running or session._running_queries:
                await trio.sleep(0.05)
        output = b"".join(iter(session.take_output, b""))
        replies += unpack(output)
        connection.sendall(output)
    session.close()
