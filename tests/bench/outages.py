"""The benchmark's measurements of outages that affect many agents of a fleet at once."""

from __future__ import annotations

import signal
import time
from collections.abc import Mapping, Sequence
from contextlib import ExitStack

from tests.bench.clients import Rpc, connect
from tests.bench.measures import Cluster, cpu_s
from tests.support.processes import Watch, alive

LOST_SHARE = 0.3
APART = 3.75  # The duration of a partition, as a multiple of the duration of a measurement: 15 s by default.
AFTERMATH = 3.0  # The time for which false failures still count, in the same unit. It exceeds a suspicion timeout.
POLL_S = 0.05  # More frequent requests would take CPU time from the agents.
AGREEMENT_MAX_S = 400.0  # Serf may need several push/pulls, which are 90 s apart among 100 members.


def join_in_turn(cluster: Cluster) -> None:
    """Join the agents one after another, and wait until each lists all members.

    Each joins twice, so that an agent which gossip has missed need not wait for its periodic push/pull.
    """
    first, *others = cluster.agents
    for agent in 2 * others:
        agent.join(first.gossip)
    with ExitStack() as stack:
        agreed_at(connect(cluster.agents, stack), alive(cluster.agents))


def lost_rack(cluster: Cluster) -> tuple[float, float, int]:
    """Kill LOST_SHARE of the agents and drop their packets, as if they had lost power.

    Return the seconds until all others know, the milliseconds of CPU that each of those has used until
    `cluster.seconds` later, and the number of them that were declared failed.
    """
    count = round(LOST_SHARE * len(cluster.agents))
    lost, survivors = cluster.agents[:count], cluster.agents[count:]
    expected = alive(survivors) | {agent.name: "failed" for agent in lost}
    watches = [agent.watch("member-failed") for agent in survivors]
    with ExitStack() as stack:
        observers = connect(survivors, stack)
        cpu_before = cpu_s(survivors)
        stack.enter_context(cluster.network.silencing(*(agent.host for agent in lost)))
        began = time.monotonic()
        for agent in lost:
            agent.signal(signal.SIGKILL)
        duration_s = agreed_at(observers, expected) - began
        time.sleep(cluster.seconds)
        cpu_ms = 1000 * (cpu_s(survivors) - cpu_before) / len(survivors)
        time.sleep((AFTERMATH - 1) * cluster.seconds)
        return duration_s, cpu_ms, len(failed_among(watches))


def healed_partition(cluster: Cluster) -> tuple[float, int]:
    """Separate the two sides of the network for a while.

    Return the seconds from the repair until all list all as alive, and the number of members that were declared failed
    on their own side.
    """
    sides = [
        [agent.watch("member-failed") for agent in cluster.agents if agent.place == side.place]
        for side in cluster.network.sides
    ]
    with ExitStack() as stack:
        observers = connect(cluster.agents, stack)
        with cluster.network.partitioned():
            time.sleep(APART * cluster.seconds)
        began = time.monotonic()
        duration_s = agreed_at(observers, alive(cluster.agents)) - began
        time.sleep(AFTERMATH * cluster.seconds)
        return duration_s, sum(len(failed_among(watches)) for watches in sides)


def agreed_at(observers: Sequence[Rpc], expected: Mapping[str, str]) -> float:
    """Wait until all agents list the `expected` statuses, and return the monotonic time by which all had shown them.

    A list that was right can become wrong again, so the wait ends only after a further pass that finds no wrong one.
    """
    deadline = time.monotonic() + AGREEMENT_MAX_S
    agreed = None
    while True:
        is_settled = True
        for observer in observers:
            while wrong := _statuses(observer).items() ^ expected.items():
                assert time.monotonic() < deadline, f"after {AGREEMENT_MAX_S:g} s, a list differs in {sorted(wrong)}"
                is_settled = False
                time.sleep(POLL_S)
        if is_settled and agreed is not None:
            return agreed
        agreed = time.monotonic()


def failed_among(watches: Sequence[Watch]) -> set[str]:
    """Return the names of the watched agents whose failure one of these agents has reported."""
    failed = {member.name for watch in watches for _, event in list(watch.events) for member in event.members}
    return failed & {watch.agent.name for watch in watches}


def _statuses(observer: Rpc) -> dict[str, str]:
    return {member["Name"]: member["Status"] for member in observer.ask("members")["Members"]}
