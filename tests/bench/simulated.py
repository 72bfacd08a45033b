"""The table that `make bench-sim` prints: large clusters in the simulator, with gossipd's and with memberlist's rules.

Every node has a record of every other, so memory and the time to build a cluster grow with the square of its size. One
cluster therefore serves all rows that leave it intact. A cell that is not simulated shows a dash and the reason.
"""

from __future__ import annotations

import argparse
import signal
import sys
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from math import ceil, inf
from statistics import mean

from gossipd.core.events import MEMBER_FAILED, Event, MemberEvent
from tests.bench.page import PAGE, conditions, figure, markdown_table, write_results
from tests.sim.forks import in_forks
from tests.sim.host import Host
from tests.sim.real import MEMBERLIST_RULES, real_world
from tests.sim.recorders import EventRecorder, QueryResponders, ask
from tests.sim.world import World

SIZES = (100, 1000, 5000)
RULES: dict[str, Mapping[str, object]] = {"memberlist": MEMBERLIST_RULES, "gossipd": {"background_checks": False}}
MINUTES = 40.0  # The time limit. The default sizes need about 30 minutes on two cores.
SEED = 1
WARM_UP_S = 1.0  # All nodes have begun to probe by then.
SPREAD_S_MAX = 3.0  # The longest wait for an event or for the responses to a query.
AGREEMENT_S_MAX = 600.0  # The longest wait for all nodes to learn of failures or joins.
EVENTS_HZ = 10
TRIALS_MAX = 10
TRIAL_NODES = 3000  # The trials of a row are limited so that, multiplied by the cluster's size, they stay within this.
CHURN_NODES_MAX = 1000  # The largest cluster for the rows in which every node processes an update about many members.


class OutOfTime(BaseException):
    """The real time that the command may take has passed. A node would catch an ordinary exception as its own bug."""


def trials_at(nodes: int) -> int:
    """Return the number of trials for a mean. Those of a silent machine use up at most a tenth of the nodes."""
    return max(1, min(TRIALS_MAX, nodes // 10, TRIAL_NODES // nodes))


# The rows. Each function returns the text of a cell.


def idle_packets(world: World) -> str:
    world.run_for(WARM_UP_S)
    return figure(_packet_rate(world, 1.0))


def event(world: World) -> str:
    recorder = EventRecorder(world)
    hosts = world.running()

    def missed() -> int:
        return len(hosts) * len(recorder.sent) - sum(map(len, recorder.deliveries.values()))

    for number in range(trials_at(len(world.hosts))):
        recorder.send(world.rng.choice(hosts).name, f"single-{number}", bytes(32))
        world.wait_for(lambda: not missed(), SPREAD_S_MAX)
        world.run_for(1.0)
    return _milliseconds(recorder.last_delays(), missed())


def query(world: World) -> str:
    QueryResponders(world, lambda host, event: 0.0)
    hosts = world.running()
    delays_s = []
    missed = 0
    for _ in range(trials_at(len(world.hosts))):
        asked = ask(world, world.rng.choice(hosts).name, early=True, timeout_s=SPREAD_S_MAX)
        world.wait_for(lambda asked=asked: asked.outcome is not None, AGREEMENT_S_MAX)
        delays_s.append(asked.host.parts[asked.id][-1][0] - asked.at)
        missed += len(hosts) - len(asked.answers)
        world.run_for(1.0)
    return _milliseconds(delays_s, missed)


def silent_machine(world: World) -> str:
    delays_s = []
    for _ in range(trials_at(len(world.hosts))):
        delays_s.append(_silence(world, 1))
        world.run_for(1.0)
    return _seconds(mean(delays_s))


def busy_packets(world: World) -> str:
    recorder = EventRecorder(world)
    sender = world.running()[0].name
    measured_s = 1.0 + trials_at(len(world.hosts)) // 2
    for number in range(round((WARM_UP_S + measured_s) * EVENTS_HZ)):
        world.at(world.now + number / EVENTS_HZ, recorder.send, sender, f"steady-{number}", bytes(32))
    world.run_for(WARM_UP_S)
    return figure(_packet_rate(world, measured_s))


def tenth_lost(world: World) -> str:
    world.run_for(WARM_UP_S)
    return _seconds(_silence(world, len(world.hosts) // 10))


def cold_start(world: World) -> str:
    first, *others = world.hosts
    for name in others:
        world.at(world.rng.random(), world.join, name, first)
    tables = [host.core._swim.members for host in world.hosts.values()]
    took_s = world.wait_for(lambda: all(table.up_count() == len(tables) for table in tables), AGREEMENT_S_MAX)
    return _seconds(inf if took_s is None else took_s)


def _silence(world: World, machines: int) -> float:
    """Power off random machines. Return the seconds until all others have reported all of them, or inf."""
    lost = [host.name for host in world.rng.sample(world.running(), machines)]
    for name in lost:
        world.silence(name)
    unreported = {host.name: set(lost) for host in world.running()}

    def listen(host: Host, event: Event) -> None:
        if isinstance(event, MemberEvent) and event.kind == MEMBER_FAILED:
            unreported[host.name].difference_update(member.name for member in event.members)

    world.listeners.append(listen)
    took_s = world.wait_for(lambda: not any(unreported.values()), AGREEMENT_S_MAX)
    world.listeners.remove(listen)
    return inf if took_s is None else took_s


def _packet_rate(world: World, seconds: float) -> float:
    """Run for `seconds`, and return the packets that a node has sent per second."""
    hosts = world.running()
    before = sum(host.sent_packets for host in hosts)
    world.run_for(seconds)
    return (sum(host.sent_packets for host in hosts) - before) / len(hosts) / seconds


def _milliseconds(delays_s: Sequence[float], missed: int) -> str:
    return f"{figure(1000 * mean(delays_s))} ms" + (f" ({missed} missed)" if missed else "")


def _seconds(seconds: float) -> str:
    return f"over {AGREEMENT_S_MAX:g} s" if seconds == inf else f"{seconds:.1f} s"


Measure = Callable[[World], str]
LABELS: dict[Measure, str] = {
    event: "an event: until all nodes have it",
    query: "a query: until the last response",
    silent_machine: "a silent machine: until all know",
    tenth_lost: "a tenth of the nodes lost: until all know",
    cold_start: "cold start: until each lists all",
    idle_packets: "packets per node and second, idle",
    busy_packets: f"packets per node and second, {EVENTS_HZ} events a second",
}
SHARED_ROWS = (idle_packets, event, query, silent_machine, busy_packets)  # They use one world, in this order.
CHURN_ROWS = (tenth_lost, cold_start)

TOO_LARGE = "– (a)"
TOO_LATE = "– (b)"
REASONS = {
    TOO_LARGE: "Not simulated: every node processes updates about every member that fails or joins, so the work grows"
    f" at least with the square of the size, and takes too long above {CHURN_NODES_MAX:,} nodes.",
    TOO_LATE: "Not simulated to the end: the command reached its time limit.",
}


@dataclass(frozen=True, slots=True)
class Job:
    """The rows that one process measures on one world."""

    nodes: int
    rules: str
    rows: tuple[Measure, ...]


def plan(sizes: Sequence[int], everything: bool) -> list[Job]:
    """Return the jobs in their order. Costly ones with memberlist's rules come last, and may run out of time."""
    shared = [Job(nodes, rules, SHARED_ROWS) for nodes in sorted(sizes, reverse=True) for rules in RULES]
    churn_sizes = [nodes for nodes in sorted(sizes) if everything or nodes <= CHURN_NODES_MAX]
    churn = [Job(nodes, rules, (row,)) for nodes in churn_sizes for row in CHURN_ROWS for rules in RULES]

    def is_costly(job: Job) -> bool:
        return job.nodes > CHURN_NODES_MAX if job.rows == SHARED_ROWS else job.nodes >= CHURN_NODES_MAX

    return sorted([*shared, *churn], key=lambda job: job.rules == "memberlist" and is_costly(job))


def simulate(job: Job, deadline: float) -> list[str]:
    """Return the cells of a job, and stop at the monotonic time `deadline`. Call it in a process of its own."""
    cells: list[str] = []
    with suppress(OutOfTime):
        _interrupt_at(deadline)
        world = real_world(SEED, job.nodes, acquainted=cold_start not in job.rows, **RULES[job.rules])
        for row in job.rows:
            cells.append(row(world))
            cost = f"{time.process_time():.0f} s of CPU so far"
            print(f"{job.nodes} nodes, {job.rules}, {LABELS[row]}: {cells[-1]} ({cost})", file=sys.stderr)
        signal.alarm(0)
    return cells + [TOO_LATE] * (len(job.rows) - len(cells))


def _interrupt_at(deadline: float) -> None:
    """Raise OutOfTime at `deadline`, whatever the process is doing then."""

    def interrupt(*_: object) -> None:
        raise OutOfTime

    left_s = deadline - time.monotonic()
    if left_s <= 0:
        raise OutOfTime
    if left_s < inf:
        signal.signal(signal.SIGALRM, interrupt)
        signal.alarm(ceil(left_s))


def results(sizes: Sequence[int], everything: bool, minutes: float, jobs: int) -> str:
    """Simulate all cells, and return the table with its notes. Exit if a simulation fails."""
    deadline = time.monotonic() + 60 * minutes
    cells: dict[tuple[Measure, int, str], str] = {}
    for job, outcome in in_forks(((job, partial(simulate, job, deadline)) for job in plan(sizes, everything)), jobs):
        if outcome.error:
            sys.exit(f"the simulation of {job.nodes} nodes with the rules of {job.rules} failed: {outcome.error}")
        cells |= {(row, job.nodes, job.rules): cell for row, cell in zip(job.rows, outcome.value, strict=True)}
    rows = [
        [label if rules == "memberlist" else "", rules, *(cells.get((row, nodes, rules), TOO_LARGE) for nodes in sizes)]
        for row, label in LABELS.items()
        for rules in RULES
    ]
    trials = ", ".join(f"{trials_at(nodes)} at {nodes:,} nodes" for nodes in sizes)
    notes = [f"{dash[2:]} {reason}\n\n" for dash, reason in REASONS.items() if any(dash in row for row in rows)]
    return (
        f"**Simulated.** {conditions()}\nTrials for the means of the first three rows: {trials}.\n\n"
        + markdown_table(["simulated", "rules", *(f"{nodes:,} nodes" for nodes in sizes)], rows)
        + "\n"
        + "".join(notes)
    )


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m tests.bench.simulated", description="Simulate large clusters.")
    parser.add_argument("--sizes", type=int, nargs="+", default=SIZES, metavar="NODES")
    parser.add_argument("--minutes", type=float, default=MINUTES, help="the time limit (default: %(default)s)")
    parser.add_argument("--all", action="store_true", help="simulate every cell, without a time limit")
    parser.add_argument("--jobs", type=int, default=2, help="each needs 9 GB at 5,000 nodes (default: %(default)s)")
    parser.add_argument("--write", action="store_true", help=f"put the table into docs/{PAGE.name}")
    options = parser.parse_args()
    if min(options.sizes) < 10 or options.jobs < 1:
        parser.error("a cluster needs at least 10 nodes, and --jobs must be at least 1")
    text = results(options.sizes, options.all, inf if options.all else options.minutes, options.jobs)
    print(text)
    if options.write:
        write_results("simulated", text)


if __name__ == "__main__":
    main()
