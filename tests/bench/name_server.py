"""Measures what a DNS query costs, and how a daemon copes with floods: `python -m tests.bench.name_server`.

The cost is the daemon's whole CPU time, with the kernel's part, divided by the number of queries. Each query is sent
when the last one has been answered, so each also pays for a wake-up.

During a flood, a thread pings the daemon as a member does, and another client sends ordinary queries over TCP. A member
counts as suspected if its state or incarnation has changed afterwards. The small cluster consists of real daemons, and
the large one of a stand-in (stand_in.py).
"""

from __future__ import annotations

import argparse
import base64
import multiprocessing
import os
import socket
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from itertools import count
from pathlib import Path
from statistics import median

import dns.exception

from gossipd.config.daemon_settings import DNS_PORT
from gossipd.core.addresses import Address
from gossipd.core.wire.codec import encode
from gossipd.core.wire.messages import Ping
from gossipd.core.wire.packet import Envelope
from gossipd.core.wire.secure import Keyring
from gossipd.daemon.dns.server import CONNECTIONS_MAX
from tests.bench.stand_in import StandIn
from tests.support.name_server import WEB, ask, framed, query
from tests.support.processes import GOSSIP_PORT, WAIT_S, Gossipd, Lab, die_with_parent, free_host, wait_until

INSTANCES = 2000
FLOOD_S = 10.0
COST_RUNS = 5
COST_RUN_S = 1.0
PAUSE_S = 0.05  # The pause between two pings, and between two ordinary queries.
TAGS = {"service:web": "8080"}
KEY = os.urandom(32)

Flood = Callable[[Address], None]


def flood_udp(data: bytes, to: Address) -> None:
    """Send datagrams as fast as possible, and read nothing."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
        while True:
            sock.sendto(data, to)


def flood_tcp(data: bytes, connections: int, reads: bool, to: Address) -> None:
    """Keep this many connections open, replace those that are closed, and send `data` on each again and again."""
    unsent: dict[socket.socket, bytes] = {}
    while True:
        for _ in range(connections - len(unsent)):
            sock = socket.create_connection(to, WAIT_S)
            sock.setblocking(False)
            unsent[sock] = b""
        for sock in list(unsent):
            try:
                with suppress(BlockingIOError):
                    pending = unsent[sock] or data
                    unsent[sock] = pending[sock.send(pending) :]
                with suppress(BlockingIOError):
                    if reads and not sock.recv(1 << 20):
                        raise ConnectionResetError
            except OSError:
                del unsent[sock]
                sock.close()
        time.sleep(0.005)


def floods(data: bytes) -> dict[str, Flood]:
    """Return the kinds of flood with the query `data`, by their descriptions."""
    pipelined = framed(data) * 100
    fewer = CONNECTIONS_MAX - 4
    more = 4 * CONNECTIONS_MAX
    return {
        "UDP": partial(flood_udp, data),
        f"{fewer} pipelined TCP connections": partial(flood_tcp, pipelined, fewer, True),
        f"{fewer} TCP connections that never read": partial(flood_tcp, pipelined, fewer, False),
        f"{more} idle TCP connections, reopened": partial(flood_tcp, b"", more, True),
    }


def cpu_s(daemon: Gossipd) -> float:
    """Return the CPU time of the daemon's main thread, more precisely than in clock ticks."""
    return int(Path(f"/proc/{daemon.pid}/schedstat").read_text().split()[0]) / 1e9


def query_cost(daemon: Gossipd, data: bytes) -> str:
    """Return the median and the range of the CPU time for a query over UDP, and the size of its response."""
    costs_us = []
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
        sock.settimeout(WAIT_S)
        sock.connect((daemon.host, DNS_PORT))
        for _ in range(COST_RUNS):
            before_s = cpu_s(daemon)
            ends_at = time.monotonic() + COST_RUN_S
            queries = 0
            while time.monotonic() < ends_at:
                sock.send(data)
                response = sock.recv(65536)
                queries += 1
            costs_us.append((cpu_s(daemon) - before_s) / queries * 1e6)
    return f"{median(costs_us):,.0f} µs ({min(costs_us):,.0f} to {max(costs_us):,.0f}), {len(response):,} bytes"


def slowest_ack_s(daemon: Gossipd, ends_at: float) -> float:
    """Ping the daemon until `ends_at`, and return the longest wait for an ack."""
    envelope = Envelope(Keyring([KEY]), b"", False, os.urandom)
    sequence = count(1)
    slowest_s = 0.0
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
        sock.settimeout(WAIT_S)
        while (sent_at := time.monotonic()) < ends_at:
            sock.sendto(envelope.seal(encode(Ping(next(sequence), daemon.name)), False), (daemon.host, GOSSIP_PORT))
            sock.recv(65536)
            slowest_s = max(slowest_s, time.monotonic() - sent_at)
            time.sleep(PAUSE_S)
    return slowest_s


def ordinary_queries(daemon: Gossipd, ends_at: float) -> str:
    """Send queries over TCP until `ends_at`, and return how many were answered."""
    results = []
    while time.monotonic() < ends_at:
        try:
            results.append(bool(ask(daemon.host, f"{daemon.name}.node.internal", tcp=True).answer))
        except (OSError, EOFError, dns.exception.Timeout):
            results.append(False)
        time.sleep(PAUSE_S)
    return f"{sum(results)} of {len(results)}"


def standing(observers: list[Gossipd]) -> set[tuple[str, str | None, int | None]]:
    """Return the name, state and incarnation of each member, as any of the observers lists it."""
    return {(one.name, one.state, one.incarnation) for daemon in observers for one in daemon.members().values()}


def _run_flood(flood: Flood, to: Address) -> None:
    die_with_parent()
    flood(to)


def flood_row(daemon: Gossipd, peers: list[Gossipd], flood: Flood, seconds: float) -> str:
    """Flood the daemon, and return the cells that describe the effect."""
    before = standing([daemon, *peers])
    memory_before = daemon.rss_bytes()
    process = multiprocessing.get_context("fork").Process(target=_run_flood, args=(flood, (daemon.host, DNS_PORT)))
    process.start()
    try:
        ends_at = time.monotonic() + seconds
        with ThreadPoolExecutor() as pool:
            ack = pool.submit(slowest_ack_s, daemon, ends_at)
            answered = ordinary_queries(daemon, ends_at)
        growth_mb = (daemon.rss_bytes() - memory_before) / 1e6
        assert process.is_alive(), "the flood ended early"
    finally:
        process.kill()
        process.join()
    wait_until_idle(daemon)
    suspected = {name for name, _, _ in standing([daemon, *peers]) - before}
    return f"{len(suspected)} | {ack.result() * 1000:.0f} ms | {growth_mb:+.1f} MB | {answered}"


def wait_until_idle(daemon: Gossipd) -> None:
    """Wait until the daemon has worked off the queries that are still queued."""

    def is_idle() -> bool:
        before_s = cpu_s(daemon)
        time.sleep(0.5)
        return cpu_s(daemon) - before_s < 0.02

    wait_until(is_idle, f"{daemon} is idle", 3 * WAIT_S)


def measure(daemon: Gossipd, peers: list[Gossipd], title: str, data: bytes, seconds: float) -> None:
    """Print the cost of the query `data`, and a table of the floods with it."""
    wait_until_idle(daemon)
    print(f"\n{title}: {query_cost(daemon, data)}\n", flush=True)
    print("| Flood | Suspected | Slowest ack | Memory | Other TCP queries answered |\n|---|---|---|---|---|")
    for description, flood in floods(data).items() if seconds else ():
        print(f"| {description} | {flood_row(daemon, peers, flood, seconds)} |", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m tests.bench.name_server", description="Measure the name server.")
    parser.add_argument("--instances", type=int, default=INSTANCES, help=f"of the large service (default: {INSTANCES})")
    parser.add_argument("--seconds", type=float, default=FLOOD_S, help=f"of each flood (default: {FLOOD_S:g})")
    options = parser.parse_args()
    key = base64.b64encode(KEY).decode()

    def add_server(lab: Lab) -> Gossipd:
        host = free_host()
        return lab.gossipd("server", host, key=key, tags=TAGS, settings={"dns": {"bind": host}})

    with Lab() as lab:
        daemon = add_server(lab)
        peers = [lab.gossipd(name, key=key, tags=TAGS) for name in ("web1", "web2")]
        lab.start_cluster(daemon, *peers)
        assert len(ask(daemon.host).answer) == 3
        measure(daemon, peers, "A query with EDNS for 3 addresses", query(use_edns=0), options.seconds)
    cluster = StandIn(options.instances - 1, KEY, TAGS)
    with cluster.running(), Lab() as lab:
        daemon = add_server(lab)
        daemon.start()
        daemon.join(cluster.seed)
        wait_until(lambda: len(daemon.members()) == options.instances, f"{daemon} lists the whole cluster")
        largest = query(WEB, "ANY", use_edns=0, payload=65535)
        measure(daemon, [], f"The largest answer for {options.instances:,} instances", largest, options.seconds)


if __name__ == "__main__":
    main()
