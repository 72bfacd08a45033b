"""The benchmark that `make bench` runs: it measures gossipd and Serf alternately, and prints a table of ratios.

Absolute times depend on the machine and its load, but the ratio of two runs within a few minutes hardly does.
"""

from __future__ import annotations

import argparse
import os
import sys
import time
from base64 import b64encode
from collections import defaultdict
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass
from statistics import mean, median

from tests.bench import measures, outages
from tests.bench.measures import LOSS, MODERATE_HZ, QUERY_HANDLER, STEADY_HZ, Cluster
from tests.bench.network import OwnNetwork
from tests.bench.page import PAGE, conditions, figure, markdown_table, write_results
from tests.support.processes import ROOT, Agent, Lab
from tests.support.require import find_program

KINDS = ("serf", "gossipd")
PACKAGES = {"serf": "serf", "ip": "iproute2", "iptables": "iptables"}  # The Debian package of each program needed.
ROUNDS_MAX = 5
DURATION_MAX_S = 690.0  # A round is started only if it should end by then.
FLEET_ROUNDS = 3
STARTED_AT_ONCE = 20

Numbers = Mapping[str, float]  # One round's figures, by row.


@dataclass(frozen=True, slots=True)
class Row:
    """One row of the table."""

    label: str
    unit: str = ""
    target: float | None = None  # The highest ratio that gossipd aims at.
    pooled: Callable[[Sequence[float]], float] | None = None  # Combines the rounds of a row in which zeros are common.


STEADY = f"{STEADY_HZ} events a second"
LOSSY = f"{100 * LOSS:g} % loss"
ROWS = {
    "members": Row("`gossipctl members`, `serf members`: time", " ms"),
    "rpc-small": Row("RPC request `members`, small cluster: time", " ms"),
    "rpc": Row("RPC request `members`, large cluster: time", " ms"),
    "steady-cpu-small": Row(f"{STEADY}, small cluster: CPU time for each, all nodes", " ms"),
    "steady-packets-small": Row(f"{STEADY}, small cluster: packets for each, all nodes"),
    "steady-cpu": Row(f"{STEADY}, large cluster: CPU time for each, all nodes", " ms"),
    "steady-packets": Row(f"{STEADY}, large cluster: packets for each, all nodes"),
    "moderate-packets": Row(f"{MODERATE_HZ} events a second: packets per node and second", target=1.5),
    "event": Row("an event: until all nodes have it", " ms"),
    "lost": Row("lost events in the rows above, in all rounds", pooled=sum),
    "lossy-event": Row(f"{LOSSY}, an event: until all nodes have it", " ms"),
    "lossy-lost": Row(f"{LOSSY}: lost events", " %", pooled=mean),
    "lossy-queries": Row(f"{LOSSY}: queries that lack an ack or a response", " %", pooled=mean),
    "join": Row("all nodes join at once: until each lists all", " ms"),
    "idle-cpu": Row("idle: CPU of a node", " %", target=1),
    "memory": Row("idle: memory of a node (RSS)", " MB"),
    "killed": Row("a killed process: until all others list the node as failed", " s"),
    "silent": Row("a silent machine: until all others list the node as failed", " s", target=0.75),
}
RACK = f"{100 * outages.LOST_SHARE:g} % of the machines lost at once"
FLEET_ROWS = {  # These rows are measured only on request.
    "fleet-event": Row("an event: until the whole fleet has it", " ms"),
    "fleet-lost": Row("lost events, in all rounds", pooled=sum),
    "rack": Row(f"{RACK}: until all others know", " s", target=0.5),
    "rack-cpu": Row(f"{RACK}: CPU time of a survivor", " ms"),
    "rack-false": Row(f"{RACK}: survivors declared failed, in all rounds", pooled=sum),
    "healed": Row("a healed partition: until each lists all as alive", " s"),
    "healed-false": Row("a healed partition: members declared failed on their own side, in all rounds", pooled=sum),
}
ALL_ROWS = ROWS | FLEET_ROWS


@dataclass(frozen=True, slots=True)
class Setup:
    """One cluster that a round starts, and the measurements on it in their order, each with the rows that it fills."""

    size: str  # "small", "large" or "fleet". A fleet is spread over both sides of the network.
    settling: float  # The pause after the join, as a multiple of the duration of a measurement.
    steps: Mapping[Callable[[Cluster], Sequence[float]], tuple[str, ...]]
    join_row: str = ""  # The row that gets the duration of the join.
    options: tuple[str, ...] = ()


SETUPS = (
    Setup(
        size="small",
        settling=0.75,
        steps={
            measures.command_line: ("members",),
            measures.members_by_rpc: ("rpc-small",),
            measures.steady_events: ("steady-cpu-small", "steady-packets-small", "lost"),
        },
    ),
    Setup(
        size="large",
        settling=3.0,  # Threads from the start-up exit after 10 s, and their CPU time then disappears from `cpu_s`.
        join_row="join",
        steps={
            measures.idle_costs: ("idle-cpu", "memory"),
            measures.members_by_rpc: ("rpc",),
            measures.single_events: ("event", "lost"),
            measures.moderate_events: ("moderate-packets", "lost"),
            measures.steady_events: ("steady-cpu", "steady-packets", "lost"),
            measures.killed_process: ("killed",),
        },
    ),
    Setup(
        size="large",
        settling=0.5,
        options=("--event-handler", QUERY_HANDLER),
        steps={
            measures.lossy_events: ("lossy-event", "lossy-lost"),
            measures.lossy_queries: ("lossy-queries",),
            measures.silent_machine: ("silent",),
        },
    ),
    Setup(
        size="fleet",
        settling=3.0,
        steps={
            measures.single_events: ("fleet-event", "fleet-lost"),
            outages.lost_rack: ("rack", "rack-cpu", "rack-false"),
        },
    ),
    Setup(size="fleet", settling=3.0, steps={outages.healed_partition: ("healed", "healed-false")}),
)


def measure(
    kind: str, wanted: Collection[str], sizes: Mapping[str, int], seconds: float, network: OwnNetwork
) -> Numbers:
    """Measure one round for gossipd or Serf. Only the measurements that fill a wanted row are made."""
    numbers = defaultdict[str, float](float)
    for setup in SETUPS:
        steps = {step: rows for step, rows in setup.steps.items() if any(row in wanted for row in rows)}
        if not steps and setup.join_row not in wanted:
            continue
        with Lab() as lab:
            cluster = Cluster(start_agents(lab, [kind] * sizes[setup.size], setup, network), network, seconds)
            if setup.size == "fleet":
                outages.join_in_turn(cluster)
            elif setup.join_row:
                numbers[setup.join_row] = measures.join(cluster)
            else:
                measures.join(cluster)
            if steps:
                time.sleep(setup.settling * seconds)
            for step, rows in steps.items():
                for row, number in zip(rows, step(cluster), strict=True):
                    numbers[row] += number
    return numbers


def start_agents(lab: Lab, kinds: Sequence[str], setup: Setup, network: OwnNetwork) -> list[Agent]:
    """Start an agent for each of `kinds`. They share an encryption key, and log only errors."""
    key = b64encode(os.urandom(32)).decode()
    agents = []
    for number, kind in enumerate(kinds):
        side = network.sides[number % 2 if setup.size == "fleet" else 0]
        options = ["--log-level", "err" if kind == "serf" else "error", *setup.options]
        agents.append(lab.agent(kind, f"n{number}", side.host(number), side.place, key=key, options=options))
    for first in range(0, len(agents), STARTED_AT_ONCE):
        lab.start(*agents[first : first + STARTED_AT_ONCE])
    return agents


def table(rounds: Mapping[str, Sequence[Numbers]], wanted: Collection[str]) -> str:
    """Format the results in Markdown. A ratio below 1 favors gossipd, and its range is over the individual rounds."""
    rows = [
        _cells(row, *([numbers[name] for numbers in rounds[kind]] for kind in KINDS))
        for name, row in ALL_ROWS.items()
        if name in wanted
    ]
    return markdown_table(["", "Serf", "gossipd", "gossipd / Serf", "range", "target"], rows)


def _cells(row: Row, serf: Sequence[float], gossipd: Sequence[float]) -> list[str]:
    """Return the cells of a row. There is no ratio where Serf's figure is zero."""
    combine = row.pooled or median
    pairs = [(combine(serf), combine(gossipd))] if row.pooled else zip(serf, gossipd, strict=True)
    ratios = sorted(ours / theirs for theirs, ours in pairs if theirs)
    return [
        row.label,
        figure(combine(serf)) + row.unit,
        figure(combine(gossipd)) + row.unit,
        f"**{median(ratios):.2g}**" if ratios else "–",
        f"{ratios[0]:.2g} – {ratios[-1]:.2g}" if len(ratios) > 1 else "",
        "" if row.target is None else f"at most {row.target:g}",
    ]


def measure_rounds(options: argparse.Namespace, network: OwnNetwork) -> dict[str, list[Numbers]]:
    """Measure the requested number of rounds, or as many as fit into DURATION_MAX_S."""
    rounds: dict[str, list[Numbers]] = {kind: [] for kind in KINDS}
    sizes = {"small": options.sizes[0], "large": options.sizes[1], "fleet": options.fleet_size}
    began = time.monotonic()
    for number in range(options.rounds or ROUNDS_MAX):
        if number and not options.rounds and (time.monotonic() - began) * (number + 1) / number > DURATION_MAX_S:
            break
        for kind in KINDS if number % 2 == 0 else reversed(KINDS):
            print(f"after {time.monotonic() - began:.0f} s, round {number + 1}: {kind}", file=sys.stderr)
            rounds[kind].append(measure(kind, options.rows, sizes, options.seconds, network))
    return rounds


def main() -> None:
    options = _parse_arguments()
    for program, package in PACKAGES.items():
        if find_program(program) is None:
            sys.exit(f"the {program} program was not found; run: apt-get install {package}")
    try:
        network = OwnNetwork()
    except OSError as error:
        sys.exit(f"cannot create a network namespace: {error.strerror}; run the benchmark as root")
    load = os.getloadavg()[0]
    if load > 0.5:
        print(f"the load average is {load:.1f}, so other programs may distort the results", file=sys.stderr)
    rounds = measure_rounds(options, network)
    sizes = list(options.sizes) if ROWS.keys() & options.rows else []
    if FLEET_ROWS.keys() & options.rows:
        sizes.append(options.fleet_size)
    results = (
        f"{conditions()}\nEncrypted clusters of {' and '.join(map(str, sizes))} nodes; rounds: {len(rounds['serf'])}."
        f"\n\n{table(rounds, options.rows)}"
    )
    print(results)
    if options.write:
        write_results("fleet" if options.fleet else "bench", results)


def _parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m tests.bench", description="gossipd and Serf side by side")
    parser.add_argument("--rounds", type=int, help=f"default: as many as fit into 12 minutes, up to {ROUNDS_MAX}")
    parser.add_argument("--sizes", type=int, nargs=2, default=(5, 20), help="nodes of the small and the large cluster")
    parser.add_argument("--seconds", type=float, default=4.0, help="nominal duration of each measurement")
    parser.add_argument("--fleet", action="store_true", help=f"measure the fleet's rows, in {FLEET_ROUNDS} rounds")
    parser.add_argument("--fleet-size", type=int, default=100, help="nodes of the fleet")
    part = parser.add_mutually_exclusive_group()
    part.add_argument("--rows", nargs="+", choices=ALL_ROWS, metavar="ROW", help=f"only these of: {' '.join(ALL_ROWS)}")
    part.add_argument("--write", action="store_true", help=f"put the table into {PAGE.relative_to(ROOT)}")
    options = parser.parse_args()
    smallest = min(*options.sizes, options.fleet_size)
    if smallest < 2 or options.seconds <= 0 or (options.rounds is not None and options.rounds < 1):
        parser.error("a cluster needs at least 2 nodes, and --seconds and --rounds must be positive")
    options.rows = options.rows or list(FLEET_ROWS if options.fleet else ROWS)
    if options.fleet:
        options.rounds = options.rounds or FLEET_ROUNDS
    return options


if __name__ == "__main__":
    main()
