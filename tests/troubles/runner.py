"""Runs a row: starts its cluster, causes the fault, asks every daemon for its status, and repairs the fault."""

from __future__ import annotations

import json
import threading
import time
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from tests.support.processes import ROOT, Agent, Lab, wait_until_all_alive
from tests.troubles.cluster import DAEMONS, SERF, Cluster
from tests.troubles.rows import Row
from tests.troubles.scoring import Expectation, Facts, Score, score

EARLY_S, LATE_S = 15.0, 60.0  # The observers are asked this long after the fault began.
REPAIRED_S = 50.0  # After the repair, they are asked until all are right, but for no longer than this.
HEALTHY_S = 60.0  # the deadline for a new cluster to report that all is well
POLL_S = 2.0
EARLY, LATE, REPAIRED = f"{EARLY_S:g} s", f"{LATE_S:g} s", "repaired"

# Starting a daemon takes CPU time, and too many starts at once would stall the daemons of other rows.
starting = threading.Semaphore(1)


@dataclass(frozen=True)
class Answer:
    """What one observer said, and its score."""

    row: str
    moment: str
    observer: str
    after_s: float  # when the answer arrived, counted from the fault or from the repair
    score: Score
    why: str
    status: Mapping[str, Any] | None  # the output of `gossipctl status -o json`, or None if the command failed
    error: str

    def __str__(self) -> str:
        lines = [f"{self.row}, {self.moment} ({self.after_s:.0f} s), on {self.observer}: {self.score}: {self.why}"]
        if self.status is None:
            return f"{lines[0]}\n    {self.error.strip()}"
        lines.append(f"    {self.status['members']} members, {self.status['failed']} failed")
        for trouble in self.status["troubles"]:
            blamed = ", ".join(trouble["members"]) or "this machine"
            lines += [f"    [{trouble['cause']}] {blamed}: {trouble['reason']}", f"        {trouble['advice']}"]
        return "\n".join(lines)


class Trial:
    """A row and its running cluster."""

    def __init__(self, row: Row, cluster: Cluster) -> None:
        self.row = row
        self.cluster = cluster
        self._since = time.monotonic()

    def cause_fault(self) -> None:
        self.row.fault(self.cluster)
        self._since = time.monotonic()

    def repair(self) -> None:
        assert self.row.repair is not None
        self.cluster.stop_repeating()
        self.row.repair(self.cluster)
        self._since = time.monotonic()

    def ask_at(self, after_s: float, moment: str) -> list[Answer]:
        time.sleep(max(0.0, self._since + after_s - time.monotonic()))
        return self.ask(moment)

    def ask_until_right(self, moment: str, within_s: float) -> list[Answer]:
        """Ask until all observers are right at once or the time is up, and return the last answers."""
        return _poll(lambda: self.ask(moment), within_s)

    def ask(self, moment: str) -> list[Answer]:
        """Ask all observers at the same time, so that none profits from the checks that another has just run."""
        row = self.row
        hosts = {self.cluster[machine].host: machine for machine in (*DAEMONS, SERF)}
        facts = Facts({**hosts, **row.aliases}, row.members, row.gone, row.port)
        if moment == REPAIRED:
            facts = Facts(facts.machine_at, row.members_after_repair, (), row.port)
            return self._ask_all(moment, lambda observer: row.after_repair, facts)
        expected = row.early if moment == EARLY and row.early is not None else row.expected
        return self._ask_all(moment, lambda observer: expected.get(observer, Expectation()), facts, row.not_asked)

    def wait_until_healthy(self, members: int) -> None:
        facts = Facts({}, members)
        answers = _poll(lambda: self._ask_all("before the fault", lambda observer: Expectation(), facts), HEALTHY_S)
        assert not not_right(answers), not_right(answers)

    def _ask_all(
        self, moment: str, expected: Callable[[str], Expectation], facts: Facts, not_asked: tuple[str, ...] = ()
    ) -> list[Answer]:
        def ask_one(observer: str, agent: Agent) -> Answer:
            _, output, error = agent.ctl("status", "-o", "json")
            after_s = time.monotonic() - self._since
            status = json.loads(output) if output else None
            verdict, why = score(status, observer, expected(observer), facts)
            return Answer(self.row.name, moment, observer, after_s, verdict, why, status, error)

        with self.cluster.steady, ThreadPoolExecutor() as pool:
            observers = {name: agent for name, agent in self.cluster.observers().items() if name not in not_asked}
            return list(pool.map(ask_one, observers, observers.values()))


def _poll(ask: Callable[[], list[Answer]], within_s: float) -> list[Answer]:
    deadline = time.monotonic() + within_s
    while not_right(answers := ask()) and time.monotonic() < deadline:
        time.sleep(POLL_S)
    return answers


def not_right(answers: list[Answer]) -> str:
    """Return the full text of the answers that are not right, or "" if all are."""
    return "\n".join(str(answer) for answer in answers if answer.score is not Score.RIGHT)


@contextmanager
def healthy_cluster(row: Row, checkout: Path = ROOT) -> Iterator[Trial]:
    """Start the row's cluster, without its newcomers, and wait until all is well.

    The daemons die with the thread that started them, so one thread must run the whole trial.
    """
    with Lab() as lab:
        with starting:
            cluster = Cluster(lab, checkout, row.ipv6, row.port)
            row.prepare(cluster)
            founders = [machine for machine in (SERF, *DAEMONS) if machine not in row.newcomers]
            cluster.start(*founders)
        try:
            wait_until_all_alive(*(cluster.agents[machine] for machine in founders))
            trial = Trial(row, cluster)
            trial.wait_until_healthy(len(founders))
            yield trial
        finally:
            cluster.close_repeater()


def measure(trial: Trial) -> Iterator[Answer]:
    """Run a trial by the table's timetable, and yield the answers as they arrive."""
    trial.cause_fault()
    yield from trial.ask_at(EARLY_S, EARLY)
    yield from trial.ask_at(LATE_S, LATE)
    if trial.row.repair is not None:
        trial.repair()
        yield from trial.ask_until_right(REPAIRED, REPAIRED_S)
