"""Measures what the API and its waiting clients cost: `python -m tests.bench.api [--write]`.

Two real daemons run among stand-ins (stand_in.py), one with the API and one without. The stand-ins announce the labels
that the daemons have themselves, so nothing is fetched.
"""

from __future__ import annotations

import argparse
import os
import socket
import sys
import time
from contextlib import ExitStack, closing
from http.client import HTTPConnection
from statistics import median

from gossipd.config.daemon_settings import API_PORT
from gossipd.core.services.labels import ServiceLabels, encode_labels, tag_for
from gossipd.daemon.api.server import CONNECTIONS_MAX
from gossipd.daemon.system.process_limits import raise_file_limit
from tests.bench.costs import cpu_s
from tests.bench.large import SETTLE_S, RecordedGossipd
from tests.bench.page import conditions, markdown_table, write_results
from tests.bench.scale import DOWN, SERVICES
from tests.bench.stand_in import StandIn
from tests.support.processes import GOSSIP_PORT, WAIT_S, Lab, wait_until

MEMBERS = 1000
CLIENTS = 100
IDLE_S = 60.0
CHANGES = 10
LABELS = ("traefik.enable=true", "traefik.http.routers.web.rule=Host(`shop.example`)")


class Watcher(HTTPConnection):
    """A client that follows the health of one service."""

    def __init__(self, host: str, service: str) -> None:
        super().__init__(host, API_PORT, timeout=WAIT_S)
        self.service = service
        self._index = "0"

    def ask(self) -> None:
        self.request("GET", f"/v1/health/service/{self.service}?index={self._index}")

    def read(self) -> bytes:
        response = self.getresponse()
        assert response.status == 200, response.read()
        self._index = response.headers["X-Consul-Index"]
        return response.read()


def measure(
    services: tuple[str, ...], members: int = MEMBERS, idle_s: float = IDLE_S, flood: int = CONNECTIONS_MAX - CLIENTS
) -> dict[str, str]:
    """Return the figures for a cluster in which every member has these services."""
    key = os.urandom(32)
    tags = {f"service:{name}": "80" for name in services}
    cluster = StandIn(members, key, tags | {"blob:services": tag_for(encode_labels({"web": ServiceLabels(LABELS)}))})
    with cluster.running(), Lab() as lab:
        daemons = plain, server = [_start(lab, cluster, key, has_api) for has_api in (False, True)]
        watchers = [lab.keep(closing(Watcher(server.host, services[n % len(services)]))) for n in range(CLIENTS)]
        for step in (Watcher.ask, Watcher.read, Watcher.ask):
            for watcher in watchers:
                step(watcher)
        delays = []
        for number in range(CHANGES):
            time.sleep(idle_s / 100)
            delays.append(_change_s(cluster, server, watchers, is_up=number % 2 == 1))
            cluster.change_tags((plain.host, GOSSIP_PORT), 0, {})
        time.sleep(idle_s / 6)  # The handlers and writes that follow the changes are not counted.
        before_s = [cpu_s(daemon.pid) for daemon in daemons]
        time.sleep(idle_s)
        plain_s, server_s = (cpu_s(daemon.pid) - start_s for daemon, start_s in zip(daemons, before_s, strict=True))
        first_s, *_, last_s = map(median, zip(*delays, strict=True))
        return {
            "idle CPU, without the API": f"{plain_s / idle_s:.2%}",
            "idle CPU, with the API and its clients": f"{server_s / idle_s:.2%}",
            "further memory for the API and its clients": f"{(server.rss_bytes() - plain.rss_bytes()) / 1e6:.1f} MB",
            "from a change until the first client has the answer": f"{first_s * 1000:.0f} ms",
            "until all clients of that service have it": f"{last_s * 1000:.0f} ms",
            "longest pause of the event loop in a flood": f"{_flood_pause_s(server, flood) * 1000:.0f} ms",
        }


def _start(lab: Lab, cluster: StandIn, key: bytes, has_api: bool) -> RecordedGossipd:
    daemon = RecordedGossipd(lab, "server" if has_api else "plain", key)
    with daemon.config.open("a") as config:
        config.write(f'[[service]]\nname = "web"\nport = 80\nrun = "true"\ninterval = "1h"\nlabels = {list(LABELS)}\n')
        config.write(f'[api]\nbind = "{daemon.host}"\n' if has_api else "")
    daemon.start()
    wait_until(lambda: daemon.members()[daemon.name].tags["service:web"] == "80", "its own service is up")
    daemon.join(cluster.seed)
    wait_until(lambda: len(cluster.entries) + 1 in daemon.handler_counts(), "the whole list")
    return daemon


def _change_s(cluster: StandIn, server: RecordedGossipd, watchers: list[Watcher], is_up: bool) -> list[float]:
    """Change one instance of web, and return the time until each client of that service has read its answer."""
    concerned = [watcher for watcher in watchers if watcher.service == "web"]
    elapsed_s = []
    started = time.monotonic()
    cluster.change_tags((server.host, GOSSIP_PORT), 0, {"service:web": "80" if is_up else DOWN})
    for watcher in concerned:
        body = watcher.read()
        elapsed_s.append(time.monotonic() - started)
    assert (b"critical" not in body) == is_up
    for watcher in concerned:
        watcher.ask()
    return elapsed_s


def _flood_pause_s(server: RecordedGossipd, connections: int) -> float:
    """Return the longest pause while this many clients ask for all checks at once, with 2,000 headers each."""
    started = time.monotonic()
    with ExitStack() as stack:
        address = server.host, API_PORT
        sockets = [stack.enter_context(socket.create_connection(address, WAIT_S)) for _ in range(connections)]
        for sock in sockets:
            sock.sendall(b"GET /v1/health/state/any HTTP/1.1\r\nHost: localhost\r\n" + b"a: b\r\n" * 2000 + b"\r\n")
        assert all(sock.recv(12) == b"HTTP/1.1 200" for sock in sockets)
    time.sleep(SETTLE_S)  # The end of all those connections counts too.
    return server.longest_pause(started)[0]


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m tests.bench.api", description="the cost of the API")
    parser.add_argument("--write", action="store_true", help="update docs/performance.md")
    arguments = parser.parse_args()
    raise_file_limit()
    columns = {}
    for services in (SERVICES[:1], SERVICES):
        heading = f"{MEMBERS * len(services):,} instances"
        print(f"measuring {heading}, which takes 90 seconds", file=sys.stderr)
        columns[heading] = figures = measure(services)
    rows = [[label, *(column[label] for column in columns.values())] for label in figures]
    results = conditions() + "\n\n" + markdown_table([f"{MEMBERS:,} members, {CLIENTS} clients", *columns], rows)
    print(results)
    if arguments.write:
        write_results("api", results)


if __name__ == "__main__":
    main()
