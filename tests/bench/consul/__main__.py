"""The benchmark that `make bench-consul` runs: it measures gossipd and Consul alternately, and prints a table.

table.py lists the measurements, and docs/performance.md describes the method.
"""

from __future__ import annotations

import argparse
import os
import signal
import sys
import time
from collections.abc import Sequence

from tests.bench.consul import consul_cluster
from tests.bench.consul.consul_cluster import ConsulCluster
from tests.bench.consul.contest import Contest
from tests.bench.consul.gossipd_cluster import GossipdCluster
from tests.bench.consul.table import GROUPS, Samples, cells, load_note, table
from tests.bench.page import PAGE, conditions, write_results
from tests.support.processes import ROOT, Lab
from tests.support.require import can_make_netns, find_program

PROGRAMS = (str(consul_cluster.PROGRAM), "dnsperf", "wrk", "ip", "ssh-keygen")


def measure(names: Sequence[str], trials_max: int) -> Samples:
    """Start both clusters, and measure these groups of rows. Progress goes to stderr."""
    began = time.monotonic()
    print("starting both clusters", file=sys.stderr)
    with Lab() as ours, Lab() as theirs:
        contest = Contest(GossipdCluster(ours), ConsulCluster(theirs), trials_max)
        for cluster in contest.clusters:
            cluster.renew()
        for number, name in enumerate(names, 1):
            for cluster in contest.clusters:
                cluster.wait_until_healthy()
            if number > 1:
                contest.remove_instances()
            print(f"after {time.monotonic() - began:.0f} s, {number} of {len(names)}: {name}", file=sys.stderr)
            GROUPS[name].measure(contest)
            for row in GROUPS[name].rows:
                label, consul, gossipd, *_ = cells(contest.samples, row)
                print(f"    {label}: Consul {consul}, gossipd {gossipd}", file=sys.stderr)
    return contest.samples


def main() -> None:
    options = _parse_arguments()
    if os.geteuid() != 0 or not can_make_netns():
        sys.exit("cannot create network namespaces; run the benchmark as root")
    for program in PROGRAMS:
        if find_program(program) is None:
            sys.exit(f"the program {program} was not found; run: tests/support/prepare test catalog load")
    load = os.getloadavg()[0]
    if load > 0.5:
        print(f"the load average is {load:.1f}, so other programs may distort the results", file=sys.stderr)
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    names = [name for name in GROUPS if name in options.rows]
    try:
        samples = measure(names, options.trials)
    except KeyboardInterrupt:
        sys.exit("interrupted")
    heading = f"{conditions()}\nConsul {consul_cluster.version()}."
    results = f"{heading}\n\n{table(samples, names)}\n{load_note(samples)}".strip()
    print(results)
    if options.write:
        write_results("consul", results)


def _parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m tests.bench.consul", description="gossipd and Consul side by side")
    parser.add_argument("--trials", type=int, default=sys.maxsize, help="at most this many trials for each row")
    part = parser.add_mutually_exclusive_group()
    part.add_argument(
        "--rows", nargs="+", choices=GROUPS, default=GROUPS, metavar="ROW", help=f"only these of: {' '.join(GROUPS)}"
    )
    part.add_argument("--write", action="store_true", help=f"put the table into {PAGE.relative_to(ROOT)}")
    options = parser.parse_args()
    if options.trials < 1:
        parser.error("--trials must be positive")
    return options


if __name__ == "__main__":
    main()
