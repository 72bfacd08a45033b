"""Counts the requests that fail during maintenance, and times how fast DNS follows a crash: `make restarts`.

The machines boot systemd, run the packages in dist/, and are set up as docs/services.md says. Two HAProxy, one by DNS
and one by `gossipctl render`, each get 100 requests a second. They neither retry nor check the servers themselves. A
second cluster, with three servers and the balancer by DNS, runs the recipes of docs/deploys.md. The exit status is 1
if a request failed; the delays are only printed.
"""

from __future__ import annotations

import os
import random
import sys
import tempfile
import time
from collections import Counter, defaultdict
from collections.abc import Callable
from pathlib import Path
from statistics import median

import pytest

from tests.bench.page import machine
from tests.packages.conftest import built_packages, installed_layers, newer_packages
from tests.packages.fleet import NAMES, Fleet
from tests.packages.website import BY_DNS, BY_RENDER, WITHIN_S, Site
from tests.soak.balancing import Load
from tests.support.booted import Booted, Machine
from tests.support.processes import wait_until

BALANCERS = {BY_DNS: "HAProxy by DNS", BY_RENDER: "HAProxy by render"}
RESTARTS = 10
KILLS = 10
POLL_S = 0.005
INTERRUPTION_S = 40.0  # longer than HAProxy keeps the servers by default
PLAIN = '[[service]]\nname = "plain"\nport = 80\nhttp = "/"\n'  # the same nginx, without `unit`
SERVICES = {"web": "with `unit`", "plain": "without `unit`, checked every second"}


def count_failures(site: Site, newer: list[Path]) -> bool:
    """Print a row for each kind of maintenance, and how fast the balancers followed. Return True if none failed."""
    begun: list[float] = []

    def restart_when_used() -> None:
        for _ in range(RESTARTS):
            begun.append(time.monotonic())
            site.restart([site.web1])
            begun.append(time.monotonic())
            site.wait_until_balanced()

    actions: dict[str, Callable[[], None]] = {
        "`systemctl stop nginx`": site.stop,
        f"{RESTARTS} restarts of nginx, each as soon as it is used again": restart_when_used,
        f"{RESTARTS} restarts, on both servers in turn, without a pause": lambda: site.restart(
            [site.web1, site.web2] * (RESTARTS // 2)
        ),
        "a reboot": site.reboot,
        "a reboot, without `unit`": site.reboot_without_unit,
        "`gossipctl drain`, then `kill -9`": site.drain,
        "an upgrade of gossipd on all machines at once": lambda: site.upgrade(newer),
        f"gossipd on the balancers restarts, then stops for {INTERRUPTION_S:.0f} s": lambda: site.interrupt_balancers(
            INTERRUPTION_S
        ),
    }
    everything = print_failures(site, actions)

    print("\n| delay | median | maximum |\n|---|--:|--:|")
    for name, title in BALANCERS.items():
        served = [at for load in everything[name] for at, _, server in load.responses if server == site.web1.name]
        delays = [
            max((at - start for at in served if start < at < end), default=0.0)
            for start, end in zip(begun[::2], begun[1::2], strict=True)
        ]
        print_delays(f"from `systemctl restart` to the server's last request, {title}", delays)
    return not any(load.failures for loads in everything.values() for load in loads)


def print_failures(site: Site, actions: dict[str, Callable[[], None]]) -> dict[str, list[Load]]:
    """Run each action under load, print a table of the failed requests, and return the loads by balancer."""
    titles = [BALANCERS[balancer.name] for balancer in site.balancers]
    print(f"| failed requests | {' | '.join(titles)} |\n|---|{'--:|' * len(titles)}", flush=True)
    everything: defaultdict[str, list[Load]] = defaultdict(list)
    for title, action in actions.items():
        with site.under_load() as loads:
            action()
        print(f"| {title} | {' | '.join(map(describe_load, loads.values()))} |", flush=True)
        for name, load in loads.items():
            everything[name].append(load)
    return everything


def describe_load(load: Load) -> str:
    text = f"{len(load.failures)} of {len(load.failures) + len(load.responses):,}"
    if load.failures:
        times, reasons = zip(*load.failures, strict=True)
        text += f" ({dict(Counter(reasons))}, after {min(times):.1f} to {max(times):.1f} s)"
    return text


def print_delays(title: str, delays: list[float]) -> None:
    print(f"| {title} ({len(delays)} times) | {median(delays):.2f} s | {max(delays):.2f} s |", flush=True)


def time_crashes(site: Site) -> None:
    """Kill nginx on each server in turn, and print how long the balancer's DNS kept its address."""
    servers = [site.web1, site.web2]
    for server in servers:
        server.write("/etc/gossipd/plain.toml", PLAIN)
        server.run("systemctl reload gossipd")
    runs = []
    for server in servers * (KILLS // 2):
        wait_until(lambda: all(len(site.addresses(name)) == len(servers) for name in SERVICES), "all are up", WITHIN_S)
        time.sleep(random.uniform(1.0, 2.0))  # a crash comes at any time between two checks
        runs.append(time_crash(site, server))
        server.run("systemctl start nginx")
    for name, title in SERVICES.items():
        print_delays(f"from `kill -9` to a change in another machine's DNS, {title}", [run[name] for run in runs])


def time_crash(site: Site, server: Machine) -> dict[str, float]:
    """Kill nginx on `server`, and return for each service the time until DNS no longer had that server."""
    changed: dict[str, float] = {}
    deadline = time.monotonic() + WITHIN_S
    with server.start("pid=$(cat /run/nginx.pid); echo $EPOCHREALTIME; kill -9 $pid") as process:
        while len(changed) < len(SERVICES):
            assert time.monotonic() < deadline, f"DNS changed only for {list(changed)}"
            for name in SERVICES.keys() - changed:
                if server.host.host not in site.addresses(name):
                    changed[name] = time.time()
            time.sleep(POLL_S)
        killed = float(process.communicate()[0])
    return {name: at - killed for name, at in changed.items()}


def count_rolling_failures(fleet: Fleet, newer: list[Path]) -> bool:
    """Print a row for each recipe of docs/deploys.md. Return True if no request failed."""
    actions: dict[str, Callable[[], None]] = {
        "a rolling deploy": lambda: fleet.follow("Deploy"),
        "a rolling upgrade of gossipd": lambda: fleet.upgrade(newer),
        "a rolling reboot": fleet.reboot,
        "a rolling reboot that stops, because nginx does not start": fleet.reboot_without_nginx,
    }
    print()
    everything = print_failures(fleet.site, actions)
    return not any(load.failures for loads in everything.values() for load in loads)


def main() -> int:
    try:
        packages = built_packages()
    except pytest.skip.Exception as error:
        print(error, file=sys.stderr)
        return 1
    print("setting up four machines", file=sys.stderr)
    with tempfile.TemporaryDirectory() as directory:
        newer = newer_packages(packages, Path(directory))
        with Booted([BY_DNS, "web1", "web2", BY_RENDER], layers=installed_layers(packages)) as network:
            site = Site(network)
            site.set_up()
            passed = count_failures(site, newer)
            time_crashes(site)
        print("setting up five machines", file=sys.stderr)
        with Booted(NAMES, layers=installed_layers(packages)) as network:
            passed &= count_rolling_failures(Fleet(network), newer)
    print(f"\n{time.strftime('%Y-%m-%d')}, {packages[0].stem}, {machine()}, load {os.getloadavg()[1]:.1f}")
    return 0 if passed else 1


if __name__ == "__main__":
    sys.exit(main())
