"""The RPC clients with which the benchmark drives and observes agents of both kinds."""

from __future__ import annotations

import select
import time
from collections import Counter
from collections.abc import Sequence
from contextlib import ExitStack
from itertools import count
from typing import Any

from tests.support.processes import WAIT_S, Agent
from tests.support.rpc import READ_BYTES, Connection, ask

LOST_AFTER_S = 2.0
"""The time without any delivery after which the missing events count as lost. A push/pull may still bring them."""


class Rpc(Connection):
    """A minimal RPC client that works with both gossipd and Serf."""

    def fileno(self) -> int:
        return self._socket.fileno()

    def call(self, command: str, body: object = None) -> None:
        """Send a request, read the header of its reply, and assert that it reports no error."""
        self.send(ask(command, body))
        error = self.read()["Error"]
        assert not error, f"{command}: {error}"

    def ask(self, command: str) -> Any:
        """Send a request without a body, and return the body of its reply."""
        self.call(command)
        return self.read()

    def read_available(self) -> list[Any]:
        """Return the objects that have arrived. The connection must be readable."""
        data = self._socket.recv(READ_BYTES)
        assert data, "the agent has closed the connection"
        self._unpacker.feed(data)
        return list(self._unpacker)


def connect(agents: Sequence[Agent], stack: ExitStack) -> list[Rpc]:
    """Return a client for each agent. `stack` closes them."""
    return [stack.enter_context(Rpc(agent)) for agent in agents]


class Events:
    """Sends user events through the first agent, and records when each has reached all agents.

    `stack` closes the connections.
    """

    def __init__(self, agents: Sequence[Agent], stack: ExitStack) -> None:
        self._streams = connect(agents, stack)
        for stream in self._streams:
            stream.call("stream", {"Type": "user"})
        time.sleep(0.1)  # Serf subscribes only after it has replied.
        self._sender = stack.enter_context(Rpc(agents[0]))
        self._underway: dict[bytes, float] = {}  # The time of sending, by payload.
        self._deliveries = Counter[bytes]()
        # The numbers differ from those of earlier measurements, whose lost events may still turn up.
        self._numbers = count(time.monotonic_ns())
        self.delays_s: list[float] = []  # For each event that has reached all agents, the time that this took.

    @property
    def missing(self) -> int:
        """The number of events that have not reached all agents."""
        return len(self._underway)

    def send(self) -> None:
        payload = b"%32d" % next(self._numbers)
        self._underway[payload] = time.perf_counter()
        self._sender.call("event", {"Name": "bench", "Payload": payload, "Coalesce": False})

    def receive(self, timeout_s: float) -> bool:
        """Record the deliveries that have arrived, and wait up to `timeout_s` for one. Return False if none came."""
        readable, _, _ = select.select(self._streams, [], [], max(0.0, timeout_s))
        for stream in readable:
            for record in stream.read_available():
                payload = record.get("Payload")  # A header has none.
                self._deliveries[payload] += 1
                if payload in self._underway and self._deliveries[payload] == len(self._streams):
                    self.delays_s.append(time.perf_counter() - self._underway.pop(payload))
        return bool(readable)

    def receive_for(self, seconds: float) -> None:
        end = time.perf_counter() + seconds
        while (left_s := end - time.perf_counter()) > 0:
            self.receive(left_s)

    def receive_more(self) -> bool:
        """Wait for further deliveries. Return False if none is missing, or if the missing ones are lost."""
        return bool(self._underway) and self.receive(LOST_AFTER_S)


def start_query(client: Rpc, name: str) -> None:
    """Send a query with acks and the default timeout to all members."""
    client.call("query", {"Name": name, "Payload": b"", "RequestAck": True, "Timeout": 0})


def complete_members(client: Rpc) -> set[str]:
    """Wait for the end of the client's query, and return the members that both acknowledged and responded."""
    senders: dict[str, set[str]] = {"ack": set(), "response": set()}
    while (kind := (record := client.read()).get("Type")) != "done":
        if kind in senders and record["From"]:  # Serf may end a query with records from no member.
            senders[kind].add(record["From"])
    return senders["ack"] & senders["response"]


def wait_for_stats(observers: Sequence[Rpc], key: str, number: int) -> None:
    """Wait until the Serf statistic `key`, such as "members" or "failed", equals `number` on every agent."""
    deadline = time.monotonic() + WAIT_S
    for observer in observers:
        while (found := int(observer.ask("stats")["serf"][key])) != number:
            assert time.monotonic() < deadline, f"after {WAIT_S:g} s, an agent has {key}={found} instead of {number}"
            time.sleep(0.005)
