"""A whole daemon in one process, without sockets and tasks: node, engine, log, an RPC client, what handlers get."""

from __future__ import annotations

import logging
from contextlib import suppress
from dataclasses import replace
from random import Random
from types import SimpleNamespace
from typing import Any

from gossipd.client.msgpack import pack
from gossipd.core.addresses import Address
from gossipd.core.commands import Join
from gossipd.core.effects import OpenExchange
from gossipd.core.events import Event
from gossipd.core.failures import ExchangeFailure
from gossipd.core.node import Node, NodeConfig
from gossipd.core.serf.config import SerfConfig
from gossipd.core.serf.snapshot import RestoredState
from gossipd.core.swim.config import SwimConfig
from gossipd.core.wire.messages import Message
from gossipd.daemon.engine import Done, Engine
from gossipd.daemon.handlers.environment import standard_input, variables
from gossipd.daemon.lifecycle import Lifecycle
from gossipd.daemon.log.member_events import log_member_event
from gossipd.daemon.log.output import LogRing
from gossipd.daemon.rpc.backend import Backend
from gossipd.daemon.rpc.session import Session
from gossipd.errors import CommandError
from tests.support.memory import MemoryNetwork
from tests.support.subsystems import a_backend

NAME = "t"
OWN: Address = ("10.0.0.1", 7946)
PEERS: tuple[Address, ...] = (("10.0.0.9", 7946), ("10.0.0.2", 7946), OWN)
STARTED_S = 10.0
STEPS_S = (0.0, 0.001, 0.01, 0.2, 3.0)
EXCHANGES_MAX = 50
FAILURES = ("timeout", "refused", "closed", "connect: no route")


class Defects(logging.Handler):
    """Exceptions that the daemon has survived and logged. They are findings like those that escape."""

    def __init__(self) -> None:
        super().__init__()
        self.found: list[BaseException] = []

    def emit(self, record: logging.LogRecord) -> None:
        if record.exc_info and record.exc_info[1]:
            self.found.append(record.exc_info[1])


def request(command: str, seq: int, body: Any = None) -> bytes:
    return pack({"Command": command, "Seq": seq}) + (b"" if body is None else pack(body))


HANDSHAKE = request("handshake", 0, {"Version": 1, "View": "gossipd"})


class Daemon:
    """Every exception that an input causes leaves `check`, if it does not escape at once."""

    def __init__(self, key: bytes) -> None:
        self.now = STARTED_S
        self.defects = Defects()
        logger = logging.getLogger("gossipd")
        self.ring = LogRing(logger, logging.INFO)
        logger.handlers[:] = [self.ring, self.defects]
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
        return replace(a_backend(self.engine), joiner=SimpleNamespace(join=self._join))

    def session(self, auth_key: str = "") -> Session:
        return Session(
            self.backend(),
            "fuzz",
            auth_key=auth_key,
            log=self.ring,
            notice=lambda level, text: logging.getLogger("gossipd.rpc").log(level, "%s", text),
        )

    def _dial(self, exchange: OpenExchange) -> bool:
        self._open.append(exchange)
        return len(self._open) < EXCHANGES_MAX

    def _join(self, addresses: list[str], replay: bool, done: Done, own_client: bool) -> None:
        self.engine.submit(Join([PEERS[0]], replay), done)

    @staticmethod
    def _handle(event: Event) -> None:
        """What a handler script is given."""
        variables(event, NAME, {"role": "x", "a b": "\n"})
        standard_input(event)

    def step(self, fate: int) -> None:
        """Time passes, more or less of it, and exchanges fail."""
        self.now += STEPS_S[fate % len(STEPS_S)]
        for machine in (self.node.prober, self.node.gossiper, self.node.serf):
            if machine.next_deadline() <= self.now:
                self.engine.resume(machine.advance)
        while self._open:
            self.engine.exchange_done(self._open.pop().id, None, ExchangeFailure.parse(FAILURES[fate % len(FAILURES)]))
        while self.client.take_output():
            pass

    def answer(self, message: Message) -> None:
        """It dialled a peer to join, and this came back."""
        with suppress(CommandError):
            self.engine.submit(Join([PEERS[0]]), lambda result, error: None)
        if self._open:
            self.engine.exchange_done(self._open.pop().id, message, None)

    def check(self) -> None:
        """Raises what was caught and logged."""
        for data, (host, port) in self.port.sent:
            assert type(data) is bytes and type(host) is str and 0 <= port <= 65535
        self.port.sent.clear()
        if self.defects.found:
            raise self.defects.found[0]
        assert not self.engine.counters.get("internal error"), "an internal error without a traceback"

    @property
    def over(self) -> bool:
        """It has left, or lost its name: no input does anything any more."""
        return self.engine.life.end_requested.is_set()
