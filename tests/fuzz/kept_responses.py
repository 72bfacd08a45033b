"""Fuzzes the API's kept responses: none may outlive a change, or reach a client with other rights.

Each byte of an input is a step: a change of the cluster or of the token, or a request on one of two open connections.
The response must equal the one that the same client gets on a new connection, where nothing kept is used. The
connections are socket pairs, which deliver at once and therefore work in virtual time.
"""

from __future__ import annotations

import math
import re
import socket
from contextlib import AsyncExitStack
from random import Random
from unittest.mock import patch

import trio

from gossipd.daemon.api.hash_readers import HashReaders
from tests.support.virtual import in_virtual_time
from tests.unit.daemon.api.fakes import DOWN, WEB, blob_of, request, running, web

STEPS = 32
HASH = "$apr1$salt$c2VjcmV0"
PLAIN, SECRET = blob_of("a=b"), blob_of(f"traefik.http.middlewares.m.basicauth.users=ann:{HASH}")
TARGETS = WEB, f"{WEB}?passing", f"{WEB}?index=1", "catalog/services", "agent/members", "status/leader"
HEADERS = "Host: localhost", "Host: localhost\r\nX-Consul-Token: a", "Host: example.com\r\nX-Consul-Token: a"
REQUESTS = [request(target, headers) for target in TARGETS for headers in HEADERS]
TRUSTED, UNTRUSTED = "trusted", "untrusted"  # Only the first of these users may read password hashes.

CHANGES = (
    lambda api: api.add(web(1)),
    lambda api: api.add(web(1, DOWN)),
    lambda api: api.add(web(1, blob=PLAIN)),
    lambda api: api.add(web(1, blob=SECRET)),
    lambda api: api.add(web(2)),
    lambda api: api.add(web(2, status="failed")),
    lambda api: api.access.change("", api.access.permissions),
    lambda api: api.access.change("a", api.access.permissions),
    lambda api: api.access.change("b", api.access.permissions),
    lambda api: setattr(api, "not_ready", "" if api.not_ready else "half are back"),
)
CHANGE, PAUSE, SELECT, ASK = 0, 1, 2, 3  # A byte modulo 8 is the kind of its step, and all from ASK on are requests.


class PairListener:
    """A listener whose connections are socket pairs, each of which belongs to a user."""

    address = "127.0.0.1", 8500

    def __init__(self, streams):
        self._streams = streams
        self._queue, self._pending = trio.open_memory_channel(math.inf)
        self._users = {}

    async def connect(self, user):
        ours, theirs = (trio.SocketStream(trio.socket.from_stdlib_socket(end)) for end in socket.socketpair())
        self._users[theirs] = user
        self._queue.send_nowait(theirs)
        return await self._streams.enter_async_context(ours)

    async def accept(self):
        return await self._pending.receive(), ("127.0.0.1", 1)

    async def denied_user(self, stream):
        return "" if self._users[stream] == TRUSTED else f"user {UNTRUSTED}"


async def exchange(stream, data):
    """Send a request, and return the bytes of its response."""
    await stream.send_all(data)
    response = b""
    while True:
        more = await stream.receive_some()
        assert more, "the connection was closed"
        response += more
        head, _, body = response.partition(b"\r\n\r\n")
        if body and len(body) == int(re.search(rb"Content-Length: (\d+)", head)[1]):
            return response


class KeptResponses:
    """Runs a new API for each input."""

    def __init__(self, rng: Random) -> None:
        self._rng = rng

    def draw(self) -> bytes:
        return self._rng.randbytes(STEPS)

    def feed(self, data: bytes) -> None:
        in_virtual_time(self._run)(data)

    async def _run(self, steps):
        async with AsyncExitStack() as stack:
            listener = PairListener(stack)
            stack.enter_context(patch.object(HashReaders, "denied_user", listener.denied_user))
            first = web(1, blob=SECRET if steps[0] % 4 == 0 else b"")
            async with running(first, served=[PLAIN, SECRET], listener=listener) as api:
                await self._take_steps(api, listener, steps)

    async def _take_steps(self, api, listener, steps):
        connections = {}
        data = REQUESTS[steps[-1] % len(REQUESTS)]
        for value, kind in (divmod(step, 8) for step in steps):
            if kind == CHANGE:
                CHANGES[value % len(CHANGES)](api)
            elif kind == PAUSE:
                await trio.sleep(0.02 * value)
            elif kind == SELECT:
                data = REQUESTS[value % len(REQUESTS)]
            else:
                user = TRUSTED if value % 2 else UNTRUSTED
                stream = connections.pop(user, None) or await listener.connect(user)
                response = await exchange(stream, data)
                assert response == await exchange(await listener.connect(user), data)
                has_token = api.access.token == "a" and b"Token: a" in data
                assert HASH.encode() not in response or user == TRUSTED or has_token
                if b"Connection: close" not in response:
                    connections[user] = stream
