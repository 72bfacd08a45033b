"""A raw RPC client for gossipd or Serf's agent. It returns the decoded MessagePack objects without interpreting
them.
"""

from __future__ import annotations

import socket
from typing import Any

from msgpack import Unpacker, packb

from tests.support.processes import Agent

READ_BYTES = 1 << 18


def ask(command: str, body: object = None, seq: int = 5) -> list[object]:
    """Return the objects of one request: the header, and `body` unless it is None."""
    header = {"Command": command, "Seq": seq}
    return [header] if body is None else [header, body]


class Connection:
    """A blocking TCP connection to `agent`. It performs the handshake unless `greet` is False."""

    timeout_s = 20.0

    def __init__(self, agent: Agent, greet: bool = True) -> None:
        host, _, port = agent.rpc.rpartition(":")
        self._socket = socket.create_connection((host, int(port)), self.timeout_s)
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._unpacker = Unpacker(raw=False, unicode_errors="surrogateescape", strict_map_key=False)
        if greet:
            self.send(ask("handshake", {"Version": 1}, 0))
            assert self.read() == {"Error": "", "Seq": 0}

    def __enter__(self) -> Connection:
        return self

    def __exit__(self, *exception: object) -> None:
        self._socket.close()

    def send(self, messages: list[object]) -> None:
        """Encode `messages` and send them in one write."""
        self._socket.sendall(
            b"".join(packb(message, use_bin_type=True, unicode_errors="surrogateescape") for message in messages)
        )

    def read(self) -> Any:
        """Return the next object, or None if the agent has closed the connection. Raises TimeoutError."""
        while True:
            for value in self._unpacker:
                return value
            try:
                data = self._socket.recv(READ_BYTES)
            except ConnectionResetError:
                data = b""
            if not data:
                return None
            self._unpacker.feed(data)
