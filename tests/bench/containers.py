"""Measures gossipd-containers with Podman on a booted machine: `make bench-containers`."""

from __future__ import annotations

import argparse
import sys
import time
from statistics import median

from tests.bench.page import conditions, figure, markdown_table, write_results
from tests.packages import podman
from tests.packages.conftest import built_packages, installed_layers
from tests.support.booted import Booted, Machine
from tests.support.processes import wait_until

CONTAINERS = 20
IDLE_S = 60.0
UNIT = "gossipd-containers@podman"


def start_container(machine: Machine, name: str) -> float:
    """Return the time from the end of `podman run` until the daemon announces the service."""
    with machine.client() as client:
        machine.run(f"podman --remote run -d -p 8080 -l gossipd.service={name} shop")
        started = time.monotonic()
        wait_until(lambda: f"service:{name}" in client.members()[0].tags, f"{name} is announced")
        return time.monotonic() - started


def measure(machine: Machine) -> list[list[str]]:
    def cpu_s() -> float:
        return int(machine.run(f"systemctl show -P CPUUsageNSec {UNIT}")) / 1e9

    podman.set_up(machine)
    podman.build(machine, "")
    machine.run(f"systemctl start {UNIT} gossipd")
    delays = [start_container(machine, f"app{number}") for number in range(CONTAINERS)]
    machine.wait(f"test $(gossipctl services | grep -c ' up') = {CONTAINERS}", 30)
    before_s = cpu_s()
    time.sleep(IDLE_S)
    return [
        ["CPU while nothing changes", f"{100 * (cpu_s() - before_s) / IDLE_S:.2f} % of a core", "1 %"],
        ["from a start to its announcement, median", f"{figure(1000 * median(delays))} ms", "1 s"],
        ["from a start to its announcement, maximum", f"{figure(1000 * max(delays))} ms", "1 s"],
    ]


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m tests.bench.containers", description=__doc__)
    parser.add_argument("--write", action="store_true", help="update docs/performance.md")
    arguments = parser.parse_args()
    print("measuring, which takes two minutes", file=sys.stderr)
    with Booted(["web1"], layers=installed_layers(built_packages())) as network:
        rows = measure(network.machines["web1"])
    results = conditions() + "\n\n" + markdown_table([f"{CONTAINERS} containers", "measured", "target"], rows)
    print(results)
    if arguments.write:
        write_results("containers", results)


if __name__ == "__main__":
    main()
