"""Measures how many DNS queries and API requests one agent answers in a second.

The load generator shares the cores with the agents. gossipd answers in one thread, so the generator is not the limit if
that thread is busy all the time. The figures whose names end in `-busy` show whether it was.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from functools import partial

from gossipd.config.daemon_settings import DNS_PORT
from tests.bench.consul.cluster import API_PORT, CLIENT, MACHINES, SERVERS, Cluster, Instance
from tests.bench.consul.consul_cluster import CACHING
from tests.bench.consul.contest import Contest
from tests.bench.consul.lookups import domain_name
from tests.bench.costs import cpu_s
from tests.support.processes import wait_until

FEW = len(SERVERS)
MANY = 50
INTERVAL_S = 60  # The checks must cost next to nothing.
TRIALS = 3
LOAD_S = 2
OUTSTANDING_QUERIES = 64  # dnsperf's socket drops some of the larger answers if there are 100.
CONNECTIONS = 8


def dns_rates(contest: Contest) -> None:
    _define_services(contest)
    for size in (FEW, MANY):
        for _, cluster in contest.turns(TRIALS):
            machines = {f"dns-{size}": CLIENT}
            if cluster is contest.consul:
                machines[f"dns-{size}-cached"] = CACHING
            for figure, number in machines.items():
                cluster.wait_for_addresses(f"n{size}", size, number)
                _record_load(contest, cluster, figure, partial(_run_dnsperf, cluster, number, f"n{size}"))


def api_rates(contest: Contest) -> None:
    _define_services(contest)
    for size in (FEW, MANY):
        for _, cluster in contest.turns(TRIALS):
            route = f"health/service/n{size}?passing"
            routes = {f"api-{size}": route}
            if cluster is contest.consul:
                routes[f"api-{size}-cached"] = f"{route}&cached"
            for figure, route in routes.items():
                _wait_for_entries(cluster, route, size)
                _record_load(contest, cluster, figure, partial(_run_wrk, cluster, route))


def _define_services(contest: Contest) -> None:
    """Define the services `n3` and `n50`. Each of their instances has an address of its own."""
    each = MANY // len(MACHINES)
    for cluster in contest.clusters:
        for number in MACHINES:
            machine = cluster.machine(number)
            addresses = [f"{machine.host.rpartition('.')[0]}.{each * number + extra}" for extra in range(each)]
            for address in addresses:
                machine.run("ip", "address", "replace", f"{address}/32", "dev", "eth0")
            instances = [Instance(f"n{MANY}", address=address, interval_s=INTERVAL_S) for address in addresses]
            if number in SERVERS:
                instances.append(Instance(f"n{FEW}", interval_s=INTERVAL_S))
            cluster.define(number, instances)


def _wait_for_entries(cluster: Cluster, route: str, count: int) -> None:
    wait_until(lambda: len(cluster.read(route) or ()) == count, f"{cluster.kind} has {count} entries in {route}")


def _record_load(contest: Contest, cluster: Cluster, figure: str, generate: Callable[[], float]) -> None:
    """Record the rate that `generate` returns and, for gossipd, the percentage of a core that it has used."""
    pid = cluster.agent(CLIENT).pid
    before_s = cpu_s(pid)
    contest.record(cluster, figure, generate())
    if cluster is contest.gossipd:
        contest.record(cluster, f"{figure}-busy", 100 * (cpu_s(pid) - before_s) / LOAD_S)


def _run_dnsperf(cluster: Cluster, number: int, service: str) -> float:
    """Send A queries with EDNS to a machine's agent, and return the successful answers per second."""
    queries = cluster.lab.directory / "queries"
    queries.write_text(f"{domain_name(service)} A\n")
    options = f"-s 127.0.0.1 -p {DNS_PORT} -e -l {LOAD_S} -q {OUTSTANDING_QUERIES}"
    report = cluster.machine(number).run("dnsperf", *options.split(), "-d", str(queries))
    return _number(r"NOERROR (\d+)", report) / _number(r"Run time \(s\): +(\S+)", report)


def _run_wrk(cluster: Cluster, route: str) -> float:
    """Send requests to CLIENT's agent, and return the responses per second. All of them must be successful."""
    url = f"http://127.0.0.1:{API_PORT}/v1/{route}"
    report = cluster.machine(CLIENT).run("wrk", "-t1", f"-c{CONNECTIONS}", f"-d{LOAD_S}s", url)
    assert "Non-2xx" not in report, report
    return _number(r"Requests/sec: +(\S+)", report)


def _number(pattern: str, report: str) -> float:
    found = re.search(pattern, report)
    assert found, report
    return float(found[1])
