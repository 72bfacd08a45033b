"""Stand-ins on loopback for the ways to the page of `gossipctl web`: an SSH tunnel, and a link on another site."""

from __future__ import annotations

import select
import socket
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from html import escape
from socketserver import ThreadingTCPServer
from threading import Thread

from tests.support.processes import WAIT_S


@contextmanager
def listening(handle: Callable[[socket.socket], None]) -> Iterator[int]:
    """Call `handle` for each connection to a loopback port, and return that port."""

    def handler(connection: socket.socket, *_: object) -> None:
        with suppress(OSError):
            handle(connection)

    with ThreadingTCPServer(("127.0.0.1", 0), handler) as server:
        server.daemon_threads = True
        Thread(target=server.serve_forever, args=(0.05,)).start()
        try:
            yield server.server_address[1]
        finally:
            server.shutdown()


def forward(near: socket.socket, port: int) -> None:
    """Do what `ssh -L` does with a connection."""
    with socket.create_connection(("127.0.0.1", port)) as far:
        while ready := select.select([near, far], [], [], WAIT_S)[0]:
            if not (data := ready[0].recv(65536)):
                return
            (far if ready[0] is near else near).sendall(data)


def show_link(connection: socket.socket, url: str) -> None:
    connection.recv(65536)
    connection.sendall(f'HTTP/1.0 200 OK\r\nContent-Type: text/html\r\n\r\n<a href="{escape(url)}">chat</a>'.encode())
