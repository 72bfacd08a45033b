"""Fuzzes the daemon's tasks for handlers and RPC clients in virtual time, with extreme timeouts and sizes.

Each input is the random seed for one short run of a daemon. It determines the handlers, the messages from peers and
from a client, and how the scripts end.
"""

from __future__ import annotations

import os
import socket
from contextlib import suppress
from random import Random

import trio
import trio.testing

from gossipd.config.handlers import Handler
from gossipd.core.event_filters import parse_filters
from gossipd.core.events import MEMBERS
from gossipd.core.serf.messages import QueryMessage, UserEventMessage, encode_query, encode_user_event
from gossipd.core.wire.messages import USER
from gossipd.daemon.handlers.alerts.alerter import AlertSources
from gossipd.daemon.handlers.dispatch.dispatcher import Dispatcher, run_handlers
from gossipd.daemon.handlers.launch.local_launcher import LocalLauncher
from gossipd.daemon.handlers.launch.process import OUTPUT_BYTES_MAX, ProcessResult
from gossipd.daemon.handlers.launch.user import HandlerError
from gossipd.daemon.rpc.listeners import RpcListener
from gossipd.daemon.rpc.server import run_rpc
from gossipd.daemon.rpc_permissions import Permissions
from tests.fuzz.daemon import HANDSHAKE, PEERS, STARTED_S, Daemon, request
from tests.support.fakenode import saved
from tests.support.subsystems import FakeReadiness

STEPS = 6
TIMEOUTS_NS = (0, 1, 1000, 100_000, 10**9, 3600 * 10**9, 2**63 - 1, -1, -(2**63))
SIZES = (0, 1, 400, 900, 1024, 1025, OUTPUT_BYTES_MAX)
DURATIONS_S = (0.0, 1e-9, 0.001, 0.4, 2.0, 1e9)
PAUSES_S = (0.0, 0.0, 1e-6, 0.3, 1.5)
BUSY_S = (0.0, 0.001, 0.001, 2.0)  # The delays between an input and the start of its tasks.
NAMES = ("load", "load", "other", "", "\0", "_serf_ping", "n" * 300)
FILTERS = (*map(parse_filters, ("*", "query", "query:load", "user", "member-update")), ((MEMBERS, ""),))
PEER = bytes((10, 0, 0, 9))


class FakeLauncher(LocalLauncher):
    """A launcher that starts no process, and gives each script a random duration, exit status and output size."""

    def __init__(self, rng: Random) -> None:
        self._rng = rng

    async def start(self, handler, variables, stdin, token=b"", claim=None):
        rng = self._rng
        if rng.random() < 0.1:
            raise HandlerError("no memory")

        async def finish(timeout_s, slow):
            duration_s = rng.choice(DURATIONS_S)
            await trio.sleep(min(duration_s, timeout_s))
            return ProcessResult(
                rng.choice((0, 0, 0, 1, 255, -9)),
                b"x" * rng.choice(SIZES),
                min(duration_s, timeout_s),
                duration_s > timeout_s,
            )

        return finish


class DaemonRuns:
    """The fuzz target whose inputs are seeds, each for one `DaemonRun`."""

    def __init__(self, rng: Random) -> None:
        self._rng = rng

    def draw(self) -> bytes:
        return self._rng.randbytes(8)

    def feed(self, data: bytes) -> None:
        trio.run(
            DaemonRun(Random(data)).run,
            clock=trio.testing.MockClock(autojump_threshold=0),
            strict_exception_groups=True,
        )


class DaemonRun:
    """One short run of a daemon with handlers and an RPC client, driven by `rng`."""

    def __init__(self, rng: Random) -> None:
        self._rng = rng
        self._daemon = Daemon(b"")

    async def run(self) -> None:
        """Start the daemon's tasks, apply STEPS random inputs, shut down, and raise any exception that was logged."""
        await trio.sleep(STARTED_S)
        daemon = self._daemon
        engine = daemon.engine
        engine.clock = trio.current_time
        engine.node.set_responder_check(engine.may_respond)
        with socket.socket(socket.AF_UNIX) as listening, socket.socket(socket.AF_UNIX) as client:
            listening.bind("")  # The kernel chooses an abstract name.
            listener = RpcListener(listening, "", Permissions(os.getuid()))
            client.connect(listening.getsockname())
            client.setblocking(False)
            async with trio.open_nursery() as nursery:
                nursery.start_soon(engine.run_timers, engine.node.serf)
                dispatcher = await nursery.start(
                    run_handlers,
                    engine,
                    FakeLauncher(self._rng),
                    FakeReadiness(),
                    saved,
                    AlertSources(list, ""),
                )
                dispatcher.start(self._handlers())
                rpc = await nursery.start(run_rpc, daemon.backend(), [listener], daemon.ring)
                client.send(HANDSHAKE)
                for number in range(1, STEPS + 1):
                    self._step(number, dispatcher, client)
                    trio.lowlevel.current_clock().jump(self._rng.choice(BUSY_S))
                    await trio.sleep(self._rng.choice(PAUSES_S))
                await dispatcher.close()
                client.close()
                await rpc.close()
                nursery.cancel_scope.cancel()
        daemon.check()

    def _handlers(self) -> list[Handler]:
        """Draw a random set of handlers."""
        rng = self._rng
        return [
            Handler(rng.choice(FILTERS), rng.choice("abc"), rng.choice((0.001, 1.0, 1e6)), queue=rng.choice(("", "q")))
            for _ in range(rng.choice((1, 2, 2, 4)))
        ]

    def _step(self, number: int, dispatcher: Dispatcher, client: socket.socket) -> None:
        """Apply one random input: a peer's query or event, a client's request, or a new set of handlers."""
        rng = self._rng
        engine = self._daemon.engine
        name = rng.choice(NAMES)
        payload = b"p" * rng.choice(SIZES)
        timeout_ns = rng.choice(TIMEOUTS_NS)
        match rng.randrange(5):
            case 0 | 1:
                query = QueryMessage(
                    10 * number,
                    number,
                    PEER,
                    7946,
                    "n1",
                    name,
                    payload,
                    timeout_ns,
                    None,
                    rng.randrange(4),
                    rng.choice((0, 255)),
                    rng.random() < 0.5,
                )
                engine.receive(bytes([USER]) + encode_query(query), PEERS[0])
            case 2:
                event = UserEventMessage(number, name, payload, rng.random() < 0.5)
                engine.receive(bytes([USER]) + encode_user_event(event), PEERS[0])
            case 3:
                command = rng.choice(("query", "query", "query", "event", "tags", "stream", "respond"))
                body = {
                    "Name": name,
                    "Payload": payload,
                    "Timeout": timeout_ns,
                    "RequestAck": rng.random() < 0.5,
                    "Results": rng.random() < 0.5,
                    "Tags": {name: "v"},
                    "Type": "*",
                    "Query": number,
                }
                with suppress(OSError):  # The daemon has closed the connection, or is not reading.
                    client.send(request(command, number, body))
            case 4:
                dispatcher.replace(self._handlers())
