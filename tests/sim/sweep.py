"""Runs the scenarios on many fresh seeds: `python -m tests.sim.sweep [SCENARIO...]`. Exits with 1 if any run fails.

The sweep goes through the scenarios once for each seed, so a time limit leaves all of them equally well tested.
"""

from __future__ import annotations

import argparse
import os
import random
import sys
import time
from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from functools import partial
from itertools import count, takewhile

from tests.sim.forks import in_forks
from tests.sim.run import Settings
from tests.sim.scenarios import SCENARIOS, play

SEEDS = 50
LONG_SEEDS = 10
FIRST_SEED_MAX = 10**9
CPU_S_MAX = 300  # A run that needs more CPU time than this is taken to loop forever.
PROGRESS_S = 30.0


def plan(
    names: Sequence[str], first_seed: int, seeds: int, long_seeds: int, endless: bool
) -> Iterator[tuple[str, int]]:
    """Yield the scenario and the seed of each run.

    The runs of a long scenario are spread evenly among the others. An endless plan keeps their proportion.
    """
    most = max(seeds, long_seeds)
    planned = Counter[str]()
    for rounds in count() if endless else range(most):
        for name in names:
            wanted = long_seeds if SCENARIOS[name].long else seeds
            if planned[name] * most < (rounds + 1) * wanted:
                yield name, first_seed + planned[name]
                planned[name] += 1


def sweep(runs: Iterator[tuple[str, int]], jobs: int) -> bool:
    """Do the runs, and print each failure and a summary. Return True if there were runs and all of them passed."""
    done = Counter[str]()
    failed = Counter[str]()
    counts = Counter[str]()
    cpu_s = defaultdict[str, float](float)
    began = reported = time.monotonic()
    calls = (((name, seed), partial(_result, name, seed)) for name, seed in runs)
    for (name, seed), outcome in in_forks(calls, jobs, CPU_S_MAX):
        done[name] += 1
        cpu_s[name] += outcome.cpu_s
        problems, run_counts = ([outcome.error], {}) if outcome.error else outcome.value
        counts.update(run_counts)
        if problems:
            failed[name] += 1
            print(f"FAILED: python -m tests.sim --scenario {name} --seed {seed}", *problems, sep="\n  ", flush=True)
        if time.monotonic() >= reported + PROGRESS_S:
            reported = time.monotonic()
            print(f"{done.total()} runs and {failed.total()} failures after {reported - began:.0f} s", flush=True)
    for what, number in sorted(counts.items()):
        print(f"{number:10}  {what}")
    print(f"{'scenario':24}{'runs':>6}{'failures':>10}{'CPU':>10}")
    for name in sorted(done):
        print(f"{name:24}{done[name]:6}{failed[name]:10}{cpu_s[name]:8.1f} s")
    print(f"{'all':24}{done.total():6}{failed.total():10}{sum(cpu_s.values()):8.1f} s")
    return bool(done) and not failed


def _result(name: str, seed: int) -> tuple[list[str], dict[str, int]]:
    run = play(name, Settings(seed))
    return run.problems, dict(run.counts)


def main(arguments: Sequence[str] | None = None) -> int:
    parser = _parser()
    options = parser.parse_args(arguments)
    if unknown := [name for name in options.scenarios if name not in SCENARIOS]:
        parser.error(f"no such scenario: {', '.join(unknown)}; to list them, run: python -m tests.sim --list")
    if min(options.seeds, options.long_seeds, options.jobs) < 1:
        parser.error("--seeds, --long-seeds and --jobs must be at least 1")
    print(f"the seeds start at {options.first_seed}", flush=True)
    names = list(dict.fromkeys(options.scenarios or SCENARIOS))
    runs = plan(names, options.first_seed, options.seeds, options.long_seeds, endless=options.minutes is not None)
    if options.minutes is not None:
        deadline = time.monotonic() + 60 * options.minutes
        runs = takewhile(lambda _: time.monotonic() < deadline, runs)
    return 0 if sweep(runs, options.jobs) else 1


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(prog="python -m tests.sim.sweep", description="Run scenarios on many seeds.")
    parser.add_argument("scenarios", nargs="*", metavar="SCENARIO", help="default: all")
    parser.add_argument("--seeds", type=int, default=SEEDS, help="seeds for each scenario (default: %(default)s)")
    parser.add_argument("--long-seeds", type=int, default=LONG_SEEDS, help="for each long one (default: %(default)s)")
    parser.add_argument("--first-seed", type=int, default=random.randrange(FIRST_SEED_MAX), help="default: random")
    parser.add_argument("--minutes", type=float, help="start runs for this long, however many seeds that takes")
    parser.add_argument("--jobs", type=int, default=len(os.sched_getaffinity(0)), help="default: one for each core")
    return parser


if __name__ == "__main__":
    sys.exit(main())
