"""A daemon for fuzzing, without sockets or tasks: a node, its engine, the log, an RPC client and handler input."""

from __future__ import annotations

import logging
from contextlib import suppress
from dataclasses import replace
from functools import partial
from random import Random
from types import SimpleNamespace
from typing import Any

from gossipd.client.msgpack import pack
from gossipd.core.addresses import Address
from gossipd.core.commands import CheckPaths, Join
from gossipd.core.effects import OpenExchange
from gossipd.core.events import Event
from gossipd.core.failures import ExchangeFailure
from gossipd.core.node import Node, NodeConfig
from gossipd.core.serf.config import SerfConfig
from gossipd.core.serf.snapshot.restored_state import RestoredState
from gossipd.core.swim.config import SwimConfig
from gossipd.core.wire.messages import Message
from gossipd.daemon.engine import Engine
from gossipd.daemon.handlers.launch.environment import event_variables, standard_input
from gossipd.daemon.lifecycle import Lifecycle
from gossipd.daemon.log.member_events import log_member_event
from gossipd.daemon.log.output import LogRing
from gossipd.daemon.rpc.backend import Backend
from gossipd.daemon.rpc.commands import Session
from gossipd.errors import CommandError
from tests.support.commands import called_back
from tests.support.memory import MemoryNetwork
from tests.support.subsystems import a_backend, a_session

NAME = "t"
OWN: Address = ("10.0.0.1", 7946)
PEERS: tuple[Address, ...] = (("10.0.0.9", 7946), ("10.0.0.2", 7946), OWN)
STARTED_S = 10.0
STEPS_S = (0.0, 0.001, 0.01, 0.2, 3.0)
EXCHANGES_MAX = 50
FAILURES = ("timeout", "refused", "closed", "connect: no route")


class LoggedErrors(logging.Handler):
    """Collects the exceptions that the daemon caught and logged. They count as findings, like those that escape."""

    def __init__(self) -> None:
        super().__init__()
        self.errors: list[BaseException] = []

    def emit(self, record: logging.LogRecord) -> None:
        if record.exc_info and record.exc_info[1]:
            self.errors.append(record.exc_info[1])


def request(command: str, seq: int, body: Any = None) -> bytes:
    """Encode an RPC request: its header, followed by its body if it has one."""
    return pack({"Command": command, "Seq": seq}) + (b"" if body is None else pack(body))


HANDSHAKE = request("handshake", 0, {"Version": 1, "View": "gossipd"})


async def _wait_forever(*arguments: object) -> None:
    await called_back(lambda done: None)


class Daemon:
    """The daemon under test. An exception that an input causes either escapes immediately or is raised by `check`."""

    def __init__(self, key: bytes) -> None:
        self.now = STARTED_S
        self.logged_errors = LoggedErrors()
        logger = logging.getLogger("gossipd")
        self.ring = LogRing(logger, logging.INFO)
        logger.handlers[:] = [self.ring, self.logged_errors]
        logger.propagate = False
        swim = SwimConfig(NAME, bytes((10, 0, 0, 1)), OWN[1], keys=(key,) if key else ())
        self.node = Node(
            NodeConfig(swim, SerfConfig(tags={"role": "web"})), Random(1), Random(2).randbytes, restored=RestoredState()
        )
        self.port = MemoryNetwork(refuses=False).port(OWN)
        self.engine = Engine(self.node, self.port, Lifecycle(), lambda: self.now, lambda: self.now + 1e9)
        self._open: list[OpenExchange] = []
        self._lines: list[bytes] = []
        self._connect()
        self.engine.start()

    def _connect(self) -> None:
        """Attach a fake dialer, the event listeners, and an RPC client that subscribes to all events and log lines."""
        engine = self.engine
        for purpose in ("ping", "sync"):
            engine._dialers[purpose] = self._dial
        engine.add_listener(log_member_event)
        engine.add_listener(self._handle)
        self.client = self.session()
        self.client.receive(
            HANDSHAKE + request("stream", 1, {"Type": "*"}) + request("monitor", 2, {"LogLevel": "DEBUG"}), self.now
        )
        engine.add_listener(lambda event: self.client.on_event(event, self.now))

    def backend(self) -> Backend:
        """Return a backend that works without trio. Commands that need a thread or the network never finish."""
        engine = self.engine
        engine.result_of = lambda command: called_back(partial(engine.submit, command))
        engine.leave_for_good = partial(called_back, engine.leave)
        backend = a_backend(engine)
        backend.invitations.invite = backend.invitations.accept = _wait_forever
        backend.alerts._snapshot = SimpleNamespace(save_and_verify=_wait_forever)
        return replace(
            backend,
            joiner=SimpleNamespace(join=self._join),
            test_paths=lambda names: engine.result_of(CheckPaths(names)),
            read_output=_wait_forever,
            save_snapshot=_wait_forever,
        )

    def session(self, auth_key: str = "") -> Session:
        """Return a new RPC session, which requires `auth_key` unless that is ""."""
        return a_session(
            self.backend(),
            "fuzz",
            auth_key=auth_key,
            log=self.ring,
            notice=lambda level, text: logging.getLogger("gossipd.rpc").log(level, "%s", text),
        )

    def _dial(self, exchange: OpenExchange) -> bool:
        """Accept an exchange without connecting. `step` or `deliver_join_reply` finishes it later."""
        self._open.append(exchange)
        return len(self._open) < EXCHANGES_MAX

    async def _join(self, addresses: list[str], replay: bool, own_client: bool, confirm: bool) -> object:
        return await self.engine.result_of(Join([PEERS[0]], replay))

    @staticmethod
    def _handle(event: Event) -> None:
        """Build the environment and the standard input that a handler would get for `event`."""
        event_variables(event, NAME, {"role": "x", "a b": "\n"})
        standard_input(event)

    def step(self, choice: int) -> None:
        """Advance the time, run due timers and fail all open exchanges. `choice` selects the time step and the
        failure.
        """
        self.now += STEPS_S[choice % len(STEPS_S)]
        for machine in (self.node.prober, self.node.gossiper, self.node.serf):
            if machine.next_deadline() <= self.now:
                self.engine.run_in_core(machine.advance)
        while self._open:
            self.engine.exchange_done(
                self._open.pop().id, None, ExchangeFailure.parse(FAILURES[choice % len(FAILURES)])
            )
        while self.client.take_output():
            pass

    def deliver_join_reply(self, message: Message) -> None:
        """Start a join, and deliver `message` as the peer's reply."""
        with suppress(CommandError):
            self.engine.submit(Join([PEERS[0]]), lambda result, error: None)
        if self._open:
            self.engine.exchange_done(self._open.pop().id, message, None)

    def check(self) -> None:
        """Assert that the packets sent are well-typed, and raise the first exception that the daemon logged, if any."""
        for data, (host, port) in self.port.sent:
            assert type(data) is bytes and type(host) is str and 0 <= port <= 65535
        self.port.sent.clear()
        if self.logged_errors.errors:
            raise self.logged_errors.errors[0]
        assert not self.engine.counters.get("internal error"), "an internal error without a traceback"

    @property
    def finished(self) -> bool:
        """True if the node has left or lost its name, after which inputs have no effect."""
        return self.engine.life.end_requested.is_set()
