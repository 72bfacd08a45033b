"""Has handlers run by the service gossipd-handlers, outside of the daemon's sandbox."""

from __future__ import annotations

import os
from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import partial

import trio

from gossipd.config.handlers import Handler
from gossipd.core.guard import Guard
from gossipd.daemon.handlers.environment import RPC
from gossipd.daemon.handlers.local_launcher import Finish, LocalLauncher
from gossipd.daemon.handlers.process import SLOW_S, ProcessResult, not_run
from gossipd.daemon.handlers.protocol import (
    ACCEPT,
    REPLY_BYTES_MAX,
    REPORTED,
    RESULT,
    TOKENS,
    Request,
    decode_reply,
    decode_tokens,
    receive,
)
from gossipd.daemon.handlers.user import HandlerError, User
from gossipd.daemon.tasks import open_tasks

SEND_TIMEOUT_S = 30.0  # of a request; the service may have to start first
ACCEPT_TIMEOUT_S = 10.0  # a start or reload of the daemon waits this long for the service
LEFT_OVER_S = 3600.0  # for runs that a former daemon has left to the service, which come first
LOST = "gossipd-handlers.service did not start, or ended before the script did: journalctl -u gossipd-handlers"


class ServiceLauncher(LocalLauncher):
    """By the service that listens on the unix socket `path`."""

    outlives_daemon = True

    def __init__(self, path: str, rpc: str) -> None:
        """`rpc`: the daemon's address for gossipctl."""
        self._path, self._environment = path, {RPC: os.fsencode(rpc)}

    def check(self, handler: Handler) -> None:
        if handler.user:
            User(handler.user)

    async def accept_settings(self) -> None:
        with trio.move_on_after(ACCEPT_TIMEOUT_S):
            stream = await self._send(Request(kind=ACCEPT))
            with stream.socket:
                if not await receive(stream, REPLY_BYTES_MAX):
                    raise HandlerError(LOST)
            return
        raise HandlerError("gossipd-handlers.service does not respond")

    async def start(
        self, handler: Handler, variables: Mapping[bytes, bytes], stdin: bytes, token: bytes = b""
    ) -> Finish:
        """The script runs to its end whether anybody waits for the reply or not."""
        request = Request(handler.script, handler.user, {**self._environment, **variables}, stdin, token)
        return partial(_finish, await self._send(request))

    async def reported(self, token: bytes) -> None:
        with suppress(HandlerError):
            stream = await self._send(Request(token=token, kind=REPORTED))
            stream.socket.close()

    async def take_over(self, report: Callable[[bytes, ProcessResult | None], None], guard: Guard) -> None:
        async def finish(token: bytes) -> None:
            report(token, None)
            try:
                stream = await self._send(Request(token=token, kind=RESULT))
                with stream.socket:
                    report(token, await _reply(stream))
            except HandlerError as error:
                report(token, not_run(str(error)))
            await self.reported(token)

        with suppress(HandlerError):
            stream = await self._send(Request(kind=TOKENS))
            with stream.socket:
                tokens = decode_tokens(await receive(stream, REPLY_BYTES_MAX))
            async with open_tasks(guard) as tasks:
                for token in tokens:
                    tasks.start(finish, token)

    async def _send(self, request: Request) -> trio.SocketStream:
        """Raises HandlerError."""
        data = request.encode()
        try:
            stream = await trio.open_unix_socket(self._path)
        except OSError as error:
            raise HandlerError(
                f"cannot connect to {self._path}: {error.strerror}; try: systemctl start gossipd-handlers.socket"
            ) from None
        try:
            with trio.fail_after(SEND_TIMEOUT_S):
                await stream.send_all(data)
        except trio.BrokenResourceError:
            pass  # there may be a reply that says why
        except trio.TooSlowError:
            stream.socket.close()
            raise HandlerError("gossipd-handlers.service does not respond") from None
        except BaseException:
            stream.socket.close()
            raise
        return stream


async def _finish(stream: trio.SocketStream, timeout_s: float, slow: Callable[[], None]) -> ProcessResult:
    with stream.socket:
        with trio.move_on_after(SLOW_S) as patience:
            await trio.lowlevel.wait_readable(stream.socket.fileno())
        if patience.cancelled_caught and timeout_s > SLOW_S:
            slow()
        with trio.move_on_after(LEFT_OVER_S + timeout_s):
            return await _reply(stream)
        raise HandlerError("gossipd-handlers.service does not respond")


async def _reply(stream: trio.SocketStream) -> ProcessResult:
    reply = await receive(stream, REPLY_BYTES_MAX)
    if not reply:
        raise HandlerError(LOST)
    return decode_reply(reply)
