"""An HTTP server whose threads and memory are bounded, because every local user can connect to it.

`http.server` alone starts a thread for each connection, accepts 6 MB of headers, and lets a client send them forever.
"""

from __future__ import annotations

import socket
import sys
from contextlib import suppress
from http.server import BaseHTTPRequestHandler
from io import BytesIO
from socketserver import ThreadingTCPServer
from threading import Lock, Semaphore
from time import monotonic
from typing import Any

from gossipd.ctl.text.output import warn

CONNECTIONS_MAX = 64  # each has a thread; a browser opens at most 6
ROOM_WAIT_S = 0.2  # at that limit, how long a new connection waits for a thread before it is closed
REQUEST_BYTES_MAX = 1 << 16  # a browser also sends the cookies of all other programs on localhost
REQUEST_TIMEOUT_S = 10.0  # how long a client may take to send its whole request
REPLY_TIMEOUT_S = 60.0  # how long it may take to receive the reply


class BoundedServer(ThreadingTCPServer):
    """Serves one request per connection. At the limit, the connection that has waited longest for one is closed."""

    daemon_threads = True
    request_queue_size = CONNECTIONS_MAX

    def __init__(self, host: str, handler: type[BoundedHandler]) -> None:
        super().__init__((host, 0), handler)
        self.server_port: int = self.server_address[1]
        self._room = Semaphore(CONNECTIONS_MAX)
        self._lock = Lock()
        self._waiting: list[socket.socket] = []  # the connections without a complete request, oldest first

    def process_request(self, request: Any, client_address: Any) -> None:
        """Start a thread for a new connection, or close it if no thread becomes free."""
        if not self._room.acquire(blocking=False):
            with self._lock, suppress(OSError):
                if self._waiting:
                    self._waiting.pop(0).shutdown(socket.SHUT_RDWR)
            if not self._room.acquire(timeout=ROOM_WAIT_S):
                request.close()
                return
        with self._lock:
            self._waiting.append(request)
        super().process_request(request, client_address)

    def stop_waiting(self, connection: socket.socket) -> None:
        """Keep `connection` from being closed to make room."""
        with self._lock, suppress(ValueError):
            self._waiting.remove(connection)

    def shutdown_request(self, request: Any) -> None:
        """Close a connection, and make room for another."""
        self.stop_waiting(request)
        super().shutdown_request(request)
        self._room.release()

    def handle_error(self, request: Any, client_address: Any) -> None:
        """Report a bug in one line. A connection that breaks or times out is normal."""
        error = sys.exception()
        if not isinstance(error, OSError):
            warn(f"internal error: {type(error).__name__}: {error}")


class BoundedHandler(BaseHTTPRequestHandler):
    """Receives a request without a body, within the limits, before `http.server` parses it."""

    server: BoundedServer

    def handle(self) -> None:
        """Receive and answer the request. Raises OSError if it is not complete in time."""
        deadline = monotonic() + REQUEST_TIMEOUT_S
        head = b""
        while b"\n\r\n" not in head and b"\n\n" not in head:
            if len(head) >= REQUEST_BYTES_MAX:
                self.wfile.write(b"HTTP/1.0 431 Too Large\r\n\r\nThe request is too large. Delete this site's cookies.")
                return
            self.connection.settimeout(max(deadline - monotonic(), 0.001))
            received = self.connection.recv(REQUEST_BYTES_MAX - len(head))
            if not received or monotonic() > deadline:
                return
            head += received
        self.server.stop_waiting(self.connection)
        self.connection.settimeout(REPLY_TIMEOUT_S)
        self.rfile.close()
        self.rfile = BytesIO(head)
        self.handle_one_request()

    def log_message(self, format: str, *args: object) -> None:
        """Suppress the access log, which would fill the terminal and contain the key."""
