"""Runs a history, checks the promises, and shrinks a history that breaks one."""

from __future__ import annotations

from collections import Counter
from textwrap import wrap
from unittest.mock import patch

from tests.sim.histories.fleet import Fleet
from tests.sim.histories.promises import Broken
from tests.sim.histories.steps import draw_history
from tests.sim.run import Run
from tests.sim.trace import Trace
from tests.sim.world import World

SHRINK_RUNS_MAX = 150


def new_world(seed: int, trace: Trace | None = None) -> World:
    return World(seed, trace=trace, coordinates=False)  # Coordinates decide nothing, and take a fifth of the time.


def check_history(text: str, seed: int = 1, world: World | None = None) -> Counter[str]:
    """Run the steps in `text`, which semicolons separate, and then `calm`. Return the counts, or raise `Broken`."""
    fleet = Fleet(world or new_world(seed))
    # The daemon paces these rebuilds by their CPU time, which would make a run depend on the machine.
    with (
        patch("gossipd.daemon.services.catalog.thread_time", float),
        patch("gossipd.daemon.dns.view.thread_time", float),
    ):
        for step in filter(str.strip, [*text.split(";"), "calm"]):
            fleet.apply(step)
    return fleet.promises.counts


def history(run: Run) -> None:
    """A random history of 1 to 12 machines keeps the promises about members, events, services, status and state."""
    seed = run.settings.seed
    steps = draw_history(seed)
    run.world = new_world(seed, run.settings.trace)
    run.facts["history"] = "; ".join(steps)
    try:
        run.counts = check_history("; ".join(steps), world=run.world)
    except Broken as broken:
        steps, broken = shrink(steps, seed, broken)
        lines = "".join(f'\n        "{line}"' for line in wrap("; ".join(steps), 100, drop_whitespace=False))
        run.problems.append(
            f"promise {': '.join(broken.args)}\n    check_history({lines},\n        seed={seed},\n    )"
        )


def shrink(steps: list[str], seed: int, broken: Broken) -> tuple[list[str], Broken]:
    """Remove ever shorter runs of steps, for as long as the same promise is broken."""
    length = max(1, len(steps) // 3)
    end = len(steps)
    has_shrunk = False
    for _ in range(SHRINK_RUNS_MAX):
        if end <= 0:
            if length == 1 and not has_shrunk:
                break
            length, end, has_shrunk = max(1, length // 2), len(steps), False
        shorter = steps[: max(0, end - length)] + steps[end:]
        end -= length
        try:
            check_history("; ".join(shorter), seed)
        except Broken as again:
            if again.args[0] == broken.args[0]:
                steps, broken, has_shrunk = shorter, again, True
    return steps, broken
