"""The benchmark that `make bench` runs: it measures gossipd and Serf alternately, and prints a table of ratios.

Absolute times depend on the machine and its load, but the ratio of two runs within the same minute hardly does. The
benchmark needs its own network namespace, which the Makefile creates, so that other programs' packets are not counted.
"""

from __future__ import annotations

import argparse
import os
import platform
import sys
import time
from collections.abc import Mapping, Sequence
from statistics import median

from gossipd import __version__
from tests.bench.measures import ROWS, Numbers, large_cluster, small_cluster
from tests.support.processes import ROOT, Agent, Lab
from tests.support.require import find_program

KINDS = ("serf", "gossipd")
PAGE = ROOT / "docs/performance.md"
MARK = "## Latest results\n"
ROUND_S = 120  # The duration of one round for both programs, with the default arguments.


def measure(kind: str, sizes: Sequence[int], seconds: float) -> Numbers:
    """Measure one round for gossipd or Serf, on a small and a large cluster of the given sizes."""
    numbers: Numbers = {}
    for measure_cluster, size in zip((small_cluster, large_cluster), sizes, strict=True):
        with Lab() as lab:
            agents = [start(lab, kind, f"n{number}") for number in range(size)]
            for agent in agents:
                agent.ready()
            numbers |= measure_cluster(agents, seconds)
    return numbers


def start(lab: Lab, kind: str, name: str) -> Agent:
    """Launch an agent that logs only errors, without waiting for it to be ready."""
    agent = (
        lab.serf(name, options=["-log-level=err"])
        if kind == "serf"
        else lab.gossipd(name, options=["--log-level", "error"])
    )
    agent.launch()
    return agent


def table(rounds: Mapping[str, Sequence[Numbers]]) -> str:
    """Format the medians in Markdown. A ratio below 1 favors gossipd, and its range is over the individual rounds."""
    lines = ["| | Serf | gossipd | gossipd / Serf | range |", "|---|--:|--:|--:|--:|"]
    for row, (what, unit) in ROWS.items():
        serf, gossipd = ([numbers[row] for numbers in rounds[kind]] for kind in KINDS)
        ratios = sorted(ours / theirs for theirs, ours in zip(serf, gossipd, strict=True))
        lines.append(
            f"| {what} | {median(serf):.3g}{unit} | {median(gossipd):.3g}{unit} | **{median(ratios):.2g}** |"
            f" {ratios[0]:.2g} – {ratios[-1]:.2g} |"
        )
    return "\n".join(lines) + "\n"


def with_results(page: str, result: str) -> str:
    """Return `page` with `result` as the content of its results section. Other sections are unchanged."""
    before, _, after = page.partition(MARK)
    return before + MARK + "\n" + result + "".join(after.partition("\n## ")[1:])


def machine() -> str:
    """Describe this machine's processors and kernel."""
    model = next((line.split(":")[1].strip() for line in open("/proc/cpuinfo") if line.startswith("model name")), "")
    return f"{os.cpu_count()} × {model or platform.machine()}, Linux {platform.release().split('-')[0]}"


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m tests.bench", description="gossipd and Serf side by side")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--sizes", type=int, nargs=2, default=(5, 20), help="nodes of the two clusters")
    parser.add_argument("--seconds", type=float, default=4.0, help="duration of each measurement")
    parser.add_argument("--write", action="store_true", help=f"put the table into {PAGE.relative_to(ROOT)}")
    options = parser.parse_args()
    if find_program("serf") is None:
        sys.exit("the serf program was not found; run: apt-get install serf")
    load = os.getloadavg()[0]
    print(f"{options.rounds} rounds take about {options.rounds * ROUND_S / 60:.0f} minutes", file=sys.stderr)
    if load > 0.5:
        print(f"the load average is {load:.1f}, so other programs may distort the results", file=sys.stderr)
    rounds: dict[str, list[Numbers]] = {kind: [] for kind in KINDS}
    for number in range(options.rounds):
        for kind in KINDS if number % 2 == 0 else reversed(KINDS):
            print(f"round {number + 1}: {kind}", file=sys.stderr)
            rounds[kind].append(measure(kind, options.sizes, options.seconds))
    result = (
        f"{time.strftime('%Y-%m-%d')}, gossipd {__version__}, Python {platform.python_version()}, {machine()}.\n"
        f"Clusters of {options.sizes[0]} and {options.sizes[1]} nodes; medians of {options.rounds} rounds;"
        f" load of the machine before: {load:.1f}.\n\n{table(rounds)}"
    )
    print(result)
    if options.write:
        PAGE.write_text(with_results(PAGE.read_text(), result))


if __name__ == "__main__":
    main()
