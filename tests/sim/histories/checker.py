"""Runs a history, checks the promises, and shrinks a history that breaks one."""

from __future__ import annotations

from collections import Counter
from textwrap import wrap
from time import process_time
from unittest.mock import patch

from tests.sim.histories.alerts import AlertFleet, draw_alert_history
from tests.sim.histories.fleet import Fleet
from tests.sim.histories.promises import Broken
from tests.sim.histories.steps import draw_history
from tests.sim.run import Run
from tests.sim.trace import Trace
from tests.sim.world import World

SHRINK_CPU_S_MAX = 120  # The sweep must not kill a run before it has reported its failure.
SHRINK_RUNS_MAX = 150


def new_world(seed: int, trace: Trace | None = None) -> World:
    return World(seed, trace=trace, coordinates=False)  # Coordinates decide nothing, and take a fifth of the time.


def check_history(text: str, seed: int = 1, world: World | None = None) -> Counter[str]:
    """Run the steps in `text`, which semicolons separate, and then `calm`. Return the counts, or raise `Broken`."""
    return play_steps(Fleet(world or new_world(seed)), text)


def check_alerts(text: str, seed: int = 1, world: World | None = None) -> Counter[str]:
    """Do the same with a `trouble` handler on each machine."""
    return play_steps(AlertFleet(world or new_world(seed)), text)


def play_steps(fleet: Fleet, text: str) -> Counter[str]:
    # The daemon paces these rebuilds by their CPU time, which would make a run depend on the machine.
    with (
        patch("gossipd.daemon.services.catalog.thread_time", float),
        patch("gossipd.daemon.dns.current_zones.thread_time", float),
    ):
        for step in filter(str.strip, [*text.split(";"), "calm"]):
            fleet.apply(step)
    return fleet.promises.counts


def history(run: Run) -> None:
    """A random history of 1 to 12 machines keeps the promises about members, events, services, status and state."""
    _check_and_shrink(run, draw_history(run.settings.seed), check_history)


def alert_history(run: Run) -> None:
    """A random history with a channel that sometimes fails keeps the promises about alerts."""
    _check_and_shrink(run, draw_alert_history(run.settings.seed), check_alerts)


def _check_and_shrink(run: Run, steps: list[str], check) -> None:
    seed = run.settings.seed
    run.world = new_world(seed, run.settings.trace)
    run.facts["history"] = "; ".join(steps)
    try:
        run.counts = check("; ".join(steps), world=run.world)
    except Broken as broken:
        steps, broken = shrink(steps, seed, broken, check)
        lines = "".join(f'\n        "{line}"' for line in wrap("; ".join(steps), 100, drop_whitespace=False))
        run.problems.append(
            f"promise {': '.join(broken.args)}\n    {check.__name__}({lines},\n        seed={seed},\n    )"
        )


def shrink(steps: list[str], seed: int, broken: Broken, check) -> tuple[list[str], Broken]:
    """Remove ever shorter runs of steps, for as long as the same promise is broken."""
    length = max(1, len(steps) // 3)
    end = len(steps)
    has_shrunk = False
    deadline = process_time() + SHRINK_CPU_S_MAX
    for _ in range(SHRINK_RUNS_MAX):
        if process_time() > deadline:
            break
        if end <= 0:
            if length == 1 and not has_shrunk:
                break
            length, end, has_shrunk = max(1, length // 2), len(steps), False
        shorter = steps[: max(0, end - length)] + steps[end:]
        end -= length
        try:
            check("; ".join(shorter), seed)
        except Broken as again:
            if again.args[0] == broken.args[0]:
                steps, broken, has_shrunk = shorter, again, True
    return steps, broken
