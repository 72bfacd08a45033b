"""One run of a scenario: its settings, its world, its measurements and the problems found."""

from __future__ import annotations

import shlex
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field
from time import perf_counter, process_time
from typing import Any

from tests.sim.checkers import Agreement, ClockWatch, false_failures, impossible_events
from tests.sim.network import Quality
from tests.sim.real import real_world
from tests.sim.trace import Trace
from tests.sim.world import World


@dataclass(slots=True)
class Settings:
    """The settings that the command line can change. None selects the scenario's default."""

    seed: int = 1
    nodes: int | None = None
    seconds: float | None = None
    loss: float | None = None
    trace: Trace | None = None


@dataclass(slots=True)
class Run:
    """The state of one run. A scenario records its measurements in `facts`, and its failed checks in `problems`."""

    name: str
    settings: Settings
    nodes: int
    seconds: float
    world: World = field(init=False)
    agreement: Agreement = field(init=False)
    clocks: ClockWatch = field(init=False)
    facts: dict[str, object] = field(default_factory=dict)
    problems: list[str] = field(default_factory=list)
    counts: Counter[str] = field(default_factory=Counter)  # A sweep prints the sums of these.
    building_s: float = 0.0  # The wall time spent on creating worlds.
    building_cpu_s: float = 0.0
    overrides: dict[str, Any] = field(default_factory=dict)  # Node settings that override the scenario's.
    excuse_faulty_observers: bool = False  # True if nodes that have a fault themselves may report false failures.

    def new_world(
        self, *, acquainted: bool = True, nodes: int | None = None, quality: Quality | None = None, **settings: Any
    ) -> World:
        """Create a new world for this run and return it. A loss rate from the command line overrides `quality`."""
        quality = quality or Quality()
        if self.settings.loss is not None:
            quality.loss = self.settings.loss
        began = perf_counter()
        cpu = process_time()
        self.world = real_world(
            self.settings.seed,
            self.nodes if nodes is None else nodes,
            quality,
            acquainted=acquainted,
            trace=self.settings.trace,
            **{**settings, **self.overrides},
        )
        self.building_s += perf_counter() - began
        self.building_cpu_s += process_time() - cpu
        self.agreement = Agreement(self.world)
        self.clocks = ClockWatch(self.world)
        self.clocks.schedule()
        return self.world

    def expect(self, holds: bool, otherwise: str) -> None:
        """Record the problem `otherwise` unless `holds` is True."""
        if not holds:
            self.problems.append(otherwise)

    def agree(self, within_s: float, step_s: float = 0.05) -> float | None:
        """Run until all nodes agree on who is alive, and return the seconds taken.

        After `within_s`, record a problem and return None.
        """
        took = self.world.wait_for(self.agreement.holds, within_s, step_s)
        if took is None:
            self.problems.append(f"no agreement within {within_s:g} s")
            self.problems += self.agreement.disagreements()[:5]
            return None
        return round(took, 3)

    def finish(self) -> Run:
        """Apply the checks that must hold in every scenario, and return this run."""
        self.problems += false_failures(self.world, self.excuse_faulty_observers)
        self.problems += impossible_events(self.world) + self.clocks.problems
        return self

    @property
    def command_line(self) -> str:
        """The command that repeats this run."""
        given = self.settings
        words = [
            "python",
            "-m",
            "tests.sim",
            "--scenario",
            self.name,
            "--seed",
            str(given.seed),
            "--nodes",
            str(self.nodes),
        ]
        if given.seconds is not None:
            words += ["--seconds", f"{given.seconds:g}"]
        if given.loss is not None:
            words += ["--loss", f"{given.loss:g}"]
        return shlex.join(words)


@dataclass(frozen=True, slots=True)
class Scenario:
    """A scenario's function, with its default cluster size and duration."""

    play: Callable[[Run], None]
    nodes: int
    seconds: float  # The virtual duration of its main phase, or the limit on it.
    long: bool = False  # True if a run takes well over a second of CPU time. A sweep gives it fewer seeds.
    has_model: bool = False  # True if it compares the nodes with a model, which replaces the checks of `Run.finish`.

    @property
    def description(self) -> str:
        """The first line of the docstring of the scenario's function."""
        return (self.play.__doc__ or "").strip().splitlines()[0]
