"""Measures where the size of a daemon in a small, busy cluster levels off: `python -m tests.bench.memory [--write]`.

Three real daemons get the work of tests/support/churn.py. Days of it pass in minutes, because the workers start much
faster than one every `ROUTINE_INTERVAL_S`, and the time for which departed members are listed shrinks by that factor.
"""

from __future__ import annotations

import argparse
import socket
import sys
from collections.abc import Sequence
from contextlib import ExitStack, closing, nullcontext
from typing import NamedTuple

import trio

from gossipd.core.addresses import Address
from gossipd.core.serf.config import SerfConfig
from gossipd.daemon.net.sockets import UdpPort, bind_gossip, connect_tcp
from tests.bench.page import conditions, markdown_table, write_results
from tests.support.churn import DAEMONS, Churn, Pace, write_settings
from tests.support.processes import Gossipd, Lab, free_host, wait_until_all_alive

ROUTINE_INTERVAL_S = 25.0
PACE = Pace(interval_s=0.08, life_s=0.4, changes=1)
HOUR_S = 3600.0
RETENTIONS_S = {"1 hour": HOUR_S, "24 hours (default)": SerfConfig().tombstone_timeout_s}
"""How long departed members are listed. Each value has a cluster of its own."""
HOURS = 0, 1.5, 12, 24, 36, 42, 48, 54
"""The sizes are read after this much routine work."""
FIRST_WORKER_NETWORK = 60  # `free_host` chooses no address below 127.64.0.0.


class Sample(NamedTuple):
    members: int
    rss_bytes: int


class Daemon(Gossipd):
    """A daemon that has all of its settings in a file."""

    def __init__(self, lab: Lab, hosts: list[str], number: int, retention_s: float) -> None:
        super().__init__(f"app{number}", hosts[number], lab.directory, nullcontext)
        self.config = write_settings(lab.directory, hosts, number, retention_s)
        self.socket = self.config.with_name("socket")
        lab.agents[self.name] = self


class LoopbackSite:
    """Real sockets for the workers and the containers."""

    def __init__(self, worker_network: str) -> None:
        self.worker_network = worker_network
        self.hosts = [free_host() for _ in range(DAEMONS)]
        self._containers: dict[Address, socket.socket] = {}

    def bind(self, address: Address) -> closing[UdpPort]:
        udp, tcp = bind_gossip(address)
        tcp.close()
        return closing(udp)

    async def connect(self, to: Address) -> trio.abc.Stream:
        return await connect_tcp(to)

    def set_listening(self, address: Address, listens: bool) -> None:
        if listens:
            self._containers[address] = socket.create_server(address)
        elif address in self._containers:
            self._containers.pop(address).close()

    def close(self) -> None:
        for listener in self._containers.values():
            listener.close()


def measure(retentions_s: Sequence[float], hours: Sequence[float]) -> list[list[Sample]]:
    """Return the samples of a cluster for each retention, after each of these durations of routine work."""
    with ExitStack() as stack:
        clusters = []
        for network, retention_s in enumerate(retentions_s, FIRST_WORKER_NETWORK):
            site = stack.enter_context(closing(LoopbackSite(f"127.{network}")))
            lab = stack.enter_context(Lab())
            scaled_s = retention_s * PACE.interval_s / ROUTINE_INTERVAL_S
            daemons = [Daemon(lab, site.hosts, number, scaled_s) for number in range(DAEMONS)]
            lab.start(*daemons)
            wait_until_all_alive(*daemons)
            clusters.append((Churn(site, lab.directory, PACE), daemons))
        return trio.run(_work, clusters, hours)


async def _work(clusters: list[tuple[Churn, list[Daemon]]], hours: Sequence[float]) -> list[list[Sample]]:
    rows = []
    async with trio.open_nursery() as nursery:
        started_at = trio.current_time()
        for churn, _ in clusters:
            nursery.start_soon(churn.run)
        for hour in hours:
            await trio.sleep_until(started_at + _workers_in(hour) * PACE.interval_s)
            rows.append([await trio.to_thread.run_sync(_sample, daemons) for _, daemons in clusters])
            print(f"{hour:g} hours:", "; ".join(map(_cell, rows[-1])), file=sys.stderr)
        nursery.cancel_scope.cancel()
    assert all(churn.api_answers and churn.dns_answers for churn, _ in clusters)
    return rows


def _sample(daemons: list[Daemon]) -> Sample:
    """Return the longest member list and the size of the largest daemon."""
    members = max(int(daemon.stats()["serf"]["members"]) for daemon in daemons)
    return Sample(members, max(daemon.rss_bytes() for daemon in daemons))


def _workers_in(hours: float) -> int:
    return round(hours * HOUR_S / ROUTINE_INTERVAL_S)


def _cell(sample: Sample) -> str:
    return f"{sample.rss_bytes / 1e6:.1f} MB, {sample.members:,} members"


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m tests.bench.memory", description="the size of a busy daemon")
    parser.add_argument("--write", action="store_true", help="update docs/performance.md")
    arguments = parser.parse_args()
    samples = measure([*RETENTIONS_S.values()], HOURS)
    rows = [
        [f"{hour:g} hours", f"{_workers_in(hour):,}", *map(_cell, row)]
        for hour, row in zip(HOURS, samples, strict=True)
    ]
    header = ["work of", "workers so far", *(f"listed for {label}" for label in RETENTIONS_S)]
    results = conditions() + "\n\n" + markdown_table(header, rows)
    print(results)
    if arguments.write:
        write_results("memory", results)


if __name__ == "__main__":
    main()
