"""Counts false failures in the experiments of the Lifeguard paper: `python -m tests.sim.lifeguard`.

The paper (Dadgar, Phillips and Currey, 2018) blocks several members at once for some time. It does that once in its
*threshold* experiments, and repeatedly with short breaks in its *interval* experiments. Here the blocked processes are
stopped, and the paper's grid of durations is thinned out. Further experiments slow processes down or lose packets.

Each cell counts the failure events that healthy nodes report, first about healthy members and then about the affected
ones. A member that is stopped for longer than the suspicion timeout is meant to fail, so the second count need not be
zero, but a quicker verdict must not raise it.
"""

from __future__ import annotations

import argparse
import sys
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from multiprocessing import Pool
from typing import Any

from gossipd.core.events import MEMBER_FAILED
from tests.sim.real import MEMBERLIST_RULES, NO_COALESCING, acquaint
from tests.sim.world import World

SETTLE_S = 15.0  # The time after the end of a fault during which failures still count.
MIXES: dict[str, Callable[[int], dict[str, Any]]] = {
    "memberlist's rules": lambda number: MEMBERLIST_RULES,
    "gossipd": lambda number: {},
    "half of each": lambda number: MEMBERLIST_RULES if number % 2 else {},
}
"""The kinds of cluster. Each function returns the settings of the node with that number."""

Fault = Callable[[World, list[str]], None]
"""Injects a fault into the named hosts, runs the world while it lasts, and ends it."""


def stop(world: World, names: list[str], *, stopped_s: float, running_s: float, times: int) -> None:
    """Stop the processes `times` times, for `stopped_s` each, and let them run for `running_s` in between."""
    for _ in range(times):
        for name in names:
            world.pause(name)
        world.run_for(stopped_s)
        for name in names:
            world.resume(name)
        world.run_for(running_s)


def slow_down(world: World, names: list[str], *, service_s: float) -> None:
    """Make each input take the processes `service_s`, for a minute."""
    for name in names:
        world.slow(name, service_s)
    world.run_for(60.0)
    for name in names:
        world.slow(name, 0.0)


def lose_everywhere(world: World, names: list[str], *, loss: float) -> None:
    """Lose this share of all packets, for half a minute."""
    world.network.quality.loss = loss
    world.run_for(30.0)
    world.network.quality.loss = 0.0


def lose_on_links(world: World, names: list[str], *, loss: float) -> None:
    """Take the hosts' links down at random for this share of all 20 ms slots, for half a minute."""
    for _ in range(1500):
        world.network.split([[name] for name in names if world.rng.random() < loss])
        world.run_for(0.02)
    world.network.heal()


@dataclass(frozen=True, slots=True)
class Experiment:
    """One row of the table. It runs each fault once for each number of affected members."""

    title: str
    faults: tuple[Fault, ...]
    affected: tuple[int, ...] = (1, 2, 8)


def _threshold(*durations_s: float) -> tuple[Fault, ...]:
    return tuple(partial(stop, stopped_s=seconds, running_s=0.0, times=1) for seconds in durations_s)


def _interval(*durations_s: float) -> tuple[Fault, ...]:
    return tuple(
        partial(stop, stopped_s=seconds, running_s=running_s, times=round(32 / (seconds + running_s)))
        for seconds in durations_s
        for running_s in (0.016, 1.024)
    )


EXPERIMENTS = (
    Experiment("stopped once, for 0.5, 2 or 5 s", _threshold(0.512, 2.048, 5.0)),
    Experiment("stopped once, for 8 or 16 s", _threshold(8.192, 16.384)),
    Experiment("stopped repeatedly, for 2 or 5 s", _interval(2.048, 5.0)),
    Experiment("stopped repeatedly, for 16 s", _interval(16.384)),
    Experiment("0.05 or 0.13 s for each input", tuple(partial(slow_down, service_s=s) for s in (0.05, 0.13))),
    Experiment("30 or 60 % loss on their links", tuple(partial(lose_on_links, loss=loss) for loss in (0.3, 0.6))),
    Experiment("20 or 40 % loss everywhere", tuple(partial(lose_everywhere, loss=loss) for loss in (0.2, 0.4)), (0,)),
)


def false_failures(fault: Fault, affected: int, mix: str, nodes: int, seed: int) -> tuple[int, int]:
    """Run one fault, and return how often healthy nodes saw a healthy member fail and how often an affected one."""
    world = World(seed, **NO_COALESCING)
    for number in range(nodes):
        world.add(f"n{number}", **MIXES[mix](number))
    acquaint(world)
    world.run_until(2.0)
    names = world.rng.sample(list(world.hosts), affected)
    fault(world, names)
    world.run_for(SETTLE_S)
    observers = [host for host in world.hosts.values() if host.name not in names]
    failed = [subject for host in observers for _, kind, subject in host.events if kind == MEMBER_FAILED]
    about_affected = sum(subject in names for subject in failed)
    return len(failed) - about_affected, about_affected


def table(nodes: int, seeds: int, mixes: list[str], jobs: int) -> str:
    """Run all experiments with the seeds from 1 to `seeds`, and return the sums as a Markdown table."""
    lines = ["| affected members | " + " | ".join(mixes) + " |", "|---|" + "--:|" * len(mixes)]
    with Pool(jobs, maxtasksperchild=20) as pool:  # `acquaint` keeps each world in memory.
        for experiment in EXPERIMENTS:
            print(experiment.title, file=sys.stderr)
            cells = []
            for mix in mixes:
                trials = [
                    (fault, affected, mix, nodes, seed)
                    for fault in experiment.faults
                    for affected in experiment.affected
                    for seed in range(1, seeds + 1)
                ]
                healthy, affected = map(sum, zip(*pool.starmap(false_failures, trials, chunksize=1), strict=True))
                cells.append(f"{healthy} / {affected}")
            lines.append(f"| {experiment.title} | " + " | ".join(cells) + " |")
    return "\n".join(lines) + "\n"


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m tests.sim.lifeguard", description="Count false failures.")
    parser.add_argument("--nodes", type=int, default=32)
    parser.add_argument("--seeds", type=int, default=2)
    parser.add_argument("--jobs", type=int, default=2)
    parser.add_argument("--mix", action="append", choices=list(MIXES), help="run only this kind of cluster")
    options = parser.parse_args()
    print(table(options.nodes, options.seeds, options.mix or list(MIXES), options.jobs))


if __name__ == "__main__":
    main()
