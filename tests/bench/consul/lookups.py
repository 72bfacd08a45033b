"""Asks a machine's name server for a service, once or until the answer has changed."""

from __future__ import annotations

import select
import socket
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from math import inf

from gossipd.config.daemon_settings import DNS_PORT
from tests.support.name_server import parse, query
from tests.support.netns import Namespace

DOMAIN = "consul"
LOOKUP_S = 2.0
LIMIT_S = 30.0
POLL_S = 0.005
# A stalled Consul keeps a goroutine for each query, so a long wait pauses for this share of its duration.
POLL_SHARE = 0.01


def domain_name(service: str) -> str:
    return f"{service}.service.{DOMAIN}"


def addresses_of(machine: Namespace, service: str) -> set[str]:
    """Return the addresses of a service. There are none if the name server does not answer."""
    with _connect(machine) as sock, suppress(OSError):
        sock.settimeout(LOOKUP_S)
        sock.send(_query(service))
        return _addresses(sock.recv(65536))
    return set()


def time_until(machine: Namespace, service: str, wanted: set[str], action: Callable[[], object]) -> float:
    """Call `action`, and return the seconds from its start until the service has exactly the addresses `wanted`.

    The result is infinite if that takes more than LIMIT_S. The action runs in the calling thread, because an agent
    dies with the thread that has started it.
    """
    with _connect(machine) as sock, ThreadPoolExecutor(1) as pool:
        started = time.monotonic()
        seen_at = pool.submit(_poll, sock, _query(service), wanted, started)
        action()
        return seen_at.result() - started


def _poll(sock: socket.socket, request: bytes, wanted: set[str], started: float) -> float:
    """Return the time of the first answer with the addresses `wanted`. No query waits for the previous answer."""
    due = started
    while (now := time.monotonic()) < started + LIMIT_S:
        with suppress(ConnectionRefusedError):
            if now >= due:
                due = now + max(POLL_S, POLL_SHARE * (now - started))
                sock.send(request)
            if select.select([sock], [], [], due - now)[0]:
                received_at = time.monotonic()
                if _addresses(sock.recv(65536)) == wanted:
                    return received_at
    return inf


def _connect(machine: Namespace) -> socket.socket:
    with machine.inside():
        sock = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    sock.connect(("127.0.0.1", DNS_PORT))
    return sock


def _query(service: str) -> bytes:
    return query(domain_name(service), use_edns=0, payload=4096)  # Without EDNS, Consul gives only three addresses.


def _addresses(response: bytes) -> set[str]:
    return {str(rrset[0]) for rrset in parse(response).answer}
