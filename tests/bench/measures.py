"""The measurements of the benchmark. Each takes a running cluster whose agents are either all gossipd or all Serf."""

from __future__ import annotations

import subprocess
import sys
import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from math import ceil
from pathlib import Path
from statistics import median

from tests.bench.clients import Events, Rpc, complete_members, connect, start_query, wait_for_stats
from tests.bench.network import OwnNetwork
from tests.support.processes import ROOT, Agent, Gossipd, Serf
from tests.support.rpc import ask

STEADY_HZ = 50
MODERATE_HZ = 10
LOSS = 0.05
LOSSY_HZ = 6  # The rate of events and of queries under loss.
QUERY = "bench"
QUERY_HANDLER = f"query:{QUERY}=echo ok"
PAUSE_S = 1.0  # The pause in which the retransmissions of an earlier measurement end.


@dataclass(frozen=True, slots=True)
class Cluster:
    """Running agents, their network, and the nominal duration of one measurement."""

    agents: Sequence[Agent]
    network: OwnNetwork
    seconds: float


# Joining, idling and clients


def join(cluster: Cluster) -> float:
    """Make all agents join the first one at once, and return the milliseconds until each lists all members."""
    agents = cluster.agents
    with ExitStack() as stack:
        observers = connect(agents, stack)
        joiners = connect(agents[1:], stack)

        def run() -> None:
            for joiner in joiners:
                joiner.send(ask("join", {"Existing": [agents[0].gossip], "Replay": False}))
            wait_for_stats(observers, "members", len(agents))

        return timed_ms(run)


def idle_costs(cluster: Cluster) -> tuple[float, float]:
    """Return the CPU usage, in percent, and the RSS, in MB, of an idle node."""
    agents = cluster.agents
    before = cpu_s(agents)
    time.sleep(2 * cluster.seconds)
    percent = 100 * (cpu_s(agents) - before) / len(agents) / (2 * cluster.seconds)
    return percent, median(agent.rss_bytes() for agent in agents) / 1e6


def command_line(cluster: Cluster) -> tuple[float]:
    """Return the median time of the `members` command-line program, in milliseconds."""
    agent = cluster.agents[0]
    if isinstance(agent, Gossipd):
        launcher = str(ROOT / "packaging/bin/gossipctl")
        argv = [sys.executable, "-IS", launcher, "members", "--rpc-socket", str(agent.socket)]
    else:
        assert isinstance(agent, Serf)
        argv = [agent.program, "members", f"-rpc-addr={agent.rpc}"]
    return (median(timed_ms(lambda: subprocess.run(argv, stdout=subprocess.DEVNULL, check=True)) for _ in range(30)),)


def members_by_rpc(cluster: Cluster) -> tuple[float]:
    """Send `members` requests on one connection, and return their median time in milliseconds."""
    end = time.perf_counter() + cluster.seconds / 4
    with Rpc(cluster.agents[0]) as client:
        times = []
        while time.perf_counter() < end:
            times.append(timed_ms(lambda: client.ask("members")))
    return (median(times),)


# Events and queries


def single_events(cluster: Cluster) -> tuple[float, int]:
    """Send events one at a time. Return the median milliseconds until all nodes have one, and the number lost."""
    with ExitStack() as stack:
        events = Events(cluster.agents, stack)
        for number in range(ceil(3 * cluster.seconds)):
            time.sleep(0.25 + 0.037 * (number % 5))  # The pause varies, to avoid locking to the gossip interval.
            lost = events.missing
            events.send()
            while events.missing > lost and events.receive_more():
                pass
        return 1000 * median(events.delays_s), events.missing


def steady_events(cluster: Cluster) -> tuple[float, float, int]:
    """Send STEADY_HZ events a second. Return the milliseconds of CPU and the packets per event, and the number lost.

    The costs are counted up to the last delivery, so that the wait for a lost event does not distort them.
    """
    with ExitStack() as stack:
        events = Events(cluster.agents, stack)
        cpu_before = cpu_s(cluster.agents)
        packets_before = cluster.network.udp_packets()
        count = repeat(events.send, STEADY_HZ, cluster.seconds)
        more = True
        while more:
            cpu = cpu_s(cluster.agents) - cpu_before
            packets = cluster.network.udp_packets() - packets_before
            more = events.receive_more()
        return 1000 * cpu / count, packets / count, events.missing


def moderate_events(cluster: Cluster) -> tuple[float, int]:
    """Send MODERATE_HZ events a second. Return the packets per node and second, and the number of lost events.

    The packets are counted once the stream has run for PAUSE_S, so that they show its steady state.
    """
    with ExitStack() as stack:
        events = Events(cluster.agents, stack)
        time.sleep(PAUSE_S)
        repeat(events.send, MODERATE_HZ, PAUSE_S)
        time.sleep(1 / MODERATE_HZ)
        before = cluster.network.udp_packets()
        start = time.perf_counter()
        repeat(events.send, MODERATE_HZ, cluster.seconds)
        time.sleep(1 / MODERATE_HZ)
        rate = (cluster.network.udp_packets() - before) / (time.perf_counter() - start)
        while events.receive_more():
            pass
        time.sleep(PAUSE_S)
        return rate / len(cluster.agents), events.missing


def lossy_events(cluster: Cluster) -> tuple[float, float]:
    """Send events under loss. Return the median milliseconds until all nodes have one, and the percentage lost."""
    with cluster.network.losing(LOSS), ExitStack() as stack:
        events = Events(cluster.agents, stack)
        count = repeat(events.send, LOSSY_HZ, cluster.seconds, events.receive_for)
        while events.receive_more():
            pass
        return 1000 * median(events.delays_s), 100 * events.missing / count


def lossy_queries(cluster: Cluster) -> tuple[float]:
    """Send queries under loss. Return the percentage that lack a member's ack or the response of its handler."""
    names = {agent.name for agent in cluster.agents}
    with cluster.network.losing(LOSS), ExitStack() as stack:
        clients: list[Rpc] = []

        def send() -> None:
            clients.append(stack.enter_context(Rpc(cluster.agents[0])))
            start_query(clients[-1], QUERY)

        count = repeat(send, LOSSY_HZ, cluster.seconds)
        answered = [complete_members(client) for client in clients]
    assert any(answered), "no handler has responded to any query"
    return (100 * sum(members != names for members in answered) / count,)


# Failures. The last agent does not survive these measurements.


def killed_process(cluster: Cluster) -> tuple[float]:
    """Kill the last agent, and return the seconds until all others list it as failed."""
    with ExitStack() as stack:
        observers = connect(cluster.agents[:-1], stack)
        cluster.agents[-1].kill()
        return (timed_ms(lambda: wait_for_stats(observers, "failed", 1)) / 1000,)


def silent_machine(cluster: Cluster) -> tuple[float]:
    """Kill the last agent and drop its packets, as if it had lost power. Return the seconds until all others know."""
    with cluster.network.silencing(cluster.agents[-1].host):
        return killed_process(cluster)


# Helpers


def repeat(action: Callable[[], None], hz: float, seconds: float, wait: Callable[[float], None] = time.sleep) -> int:
    """Call `action` at this rate for `seconds`, and return the number of calls. `wait` passes the time between them."""
    count = ceil(seconds * hz)
    start = time.perf_counter()
    for number in range(count):
        wait(max(0.0, start + number / hz - time.perf_counter()))
        action()
    return count


def timed_ms(run: Callable[[], object]) -> float:
    """Call `run`, and return its duration in milliseconds."""
    start = time.perf_counter()
    run()
    return 1000 * (time.perf_counter() - start)


def cpu_s(agents: Sequence[Agent]) -> float:
    """Return the CPU time that all existing threads of these agents have used, in seconds."""
    files = [file for agent in agents for file in Path(f"/proc/{agent.pid}/task").glob("*/schedstat")]
    return sum(int(file.read_text().split()[0]) for file in files) / 1e9
