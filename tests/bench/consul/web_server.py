"""The service that both products check: `python web_server.py PORT...`.

It prints READY when it listens, and then the monotonic time of each request, which shows when the next check is due.
"""

from __future__ import annotations

import select
import socket
import sys
import time
from collections.abc import Iterable
from contextlib import suppress

READY = "listening"
RESPONSE = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\nConnection: close\r\n\r\nok"


def serve(ports: Iterable[int]) -> None:
    listeners = [socket.create_server(("", port), backlog=128) for port in ports]
    print(READY, flush=True)
    while True:
        for listener in select.select(listeners, [], [])[0]:
            with suppress(OSError), listener.accept()[0] as client:
                client.settimeout(1.0)
                client.recv(4096)
                client.sendall(RESPONSE)
                print(time.monotonic(), flush=True)


if __name__ == "__main__":
    serve(map(int, sys.argv[1:]))
