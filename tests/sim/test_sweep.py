"""Tests the runner for many seeds, and the table of simulated clusters that shares its processes."""

from __future__ import annotations

import os
import signal
from collections import Counter
from itertools import islice

import pytest

from tests.bench import simulated
from tests.sim import sweep
from tests.sim.run import Run, Scenario
from tests.sim.scenarios import SCENARIOS


def fails_in_three_ways(run: Run) -> None:
    run.new_world()
    run.expect(run.settings.seed != 2, "a check failed")
    if run.settings.seed == 3:
        raise KeyError("a bug")
    if run.settings.seed == 4:
        os.kill(os.getpid(), signal.SIGKILL)


def test_seeds_are_consecutive_and_long_scenarios_get_fewer() -> None:
    runs = list(sweep.plan(["leave", "loss"], 7, seeds=10, long_seeds=3, endless=False))
    assert [seed for name, seed in runs if name == "leave"] == list(range(7, 17))
    assert [seed for name, seed in runs if name == "loss"] == [7, 8, 9]


def test_an_endless_plan_keeps_the_proportion_and_repeats_no_run() -> None:
    runs = set(islice(sweep.plan(["leave", "loss"], 1, seeds=5, long_seeds=1, endless=True), 60))
    assert Counter(name for name, _ in runs) == {"leave": 50, "loss": 10}


@pytest.mark.slow
def test_a_sweep_reports_failed_checks_exceptions_and_killed_processes(monkeypatch, capsys) -> None:
    monkeypatch.setitem(SCENARIOS, "faulty", Scenario(fails_in_three_ways, nodes=1, seconds=1.0))
    assert sweep.main(["faulty", "--first-seed", "1", "--seeds", "1"]) == 0
    assert sweep.main(["faulty", "--first-seed", "1", "--seeds", "5"]) == 1
    output = capsys.readouterr().out
    assert "--scenario faulty --seed 2\n  a check failed" in output
    assert "KeyError: 'a bug'" in output
    assert "--seed 4\n  the process ended with status -9" in output
    assert output.splitlines()[-1].split()[:3] == ["all", "5", "3"]


def test_a_sweep_that_had_no_time_for_any_run_does_not_pass() -> None:
    assert sweep.main(["leave", "--minutes", "0"]) == 1


@pytest.mark.slow
def test_a_run_that_loops_forever_is_stopped(monkeypatch, capsys) -> None:
    monkeypatch.setattr(sweep, "CPU_S_MAX", 1)
    monkeypatch.setitem(SCENARIOS, "faulty", Scenario(lambda run: any(iter(int, 1)), nodes=1, seconds=1.0))
    assert sweep.main(["faulty", "--seeds", "1"]) == 1
    assert "the process ended" in capsys.readouterr().out


@pytest.mark.slow
@pytest.mark.parametrize(
    ("everything", "minutes", "too_large", "too_late"), [(True, 60, 0, 0), (False, 60, 4, 0), (False, 0, 4, 10)]
)
def test_a_simulated_cell_has_a_figure_or_a_reason(monkeypatch, everything, minutes, too_large, too_late) -> None:
    monkeypatch.setattr(simulated, "CHURN_NODES_MAX", 9)
    text = simulated.results([10], everything, minutes, jobs=1)
    cells = [line.split("|")[-2].strip() for line in text.splitlines() if line.startswith("| ")][1:]
    assert sum(cell[0].isdigit() for cell in cells) == 2 * len(simulated.LABELS) - too_large - too_late
    for dash, expected in ((simulated.TOO_LARGE, too_large), (simulated.TOO_LATE, too_late)):
        assert cells.count(dash) == expected and (simulated.REASONS[dash] in text) == bool(expected)
