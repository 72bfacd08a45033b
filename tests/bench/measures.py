"""The measurements of the benchmark. Each takes running agents that are either all gossipd or all Serf."""

from __future__ import annotations

import subprocess
import sys
import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack, suppress
from pathlib import Path
from statistics import median
from typing import Any

from tests.support.processes import ROOT, Agent, Gossipd, Serf
from tests.support.rpc import Connection, ask

STEADY_HZ = 50
ROWS = {
    "members": ("`gossipctl members`, `serf members`: time", " ms"),
    "rpc": ("RPC request `members`, small cluster: time", " ms"),
    "rpc, large": ("RPC request `members`, large cluster: time", " ms"),
    "steady cpu": (f"{STEADY_HZ} events a second, small cluster: CPU time for each, all nodes", " ms"),
    "steady packets": (f"{STEADY_HZ} events a second, small cluster: packets for each, all nodes", ""),
    "steady cpu, large": (f"{STEADY_HZ} events a second, large cluster: CPU time for each, all nodes", " ms"),
    "steady packets, large": (f"{STEADY_HZ} events a second, large cluster: packets for each, all nodes", ""),
    "join": ("all nodes join at once: until each lists all", " ms"),
    "event": ("an event: until all nodes have it", " ms"),
    "idle cpu": ("idle: CPU of a node", " %"),
    "memory": ("idle: memory of a node (RSS)", " MB"),
    "crash": ("a crash: until all others list the node as failed", " s"),
}
"""The label and the unit of each row. The first row uses the small cluster; the others default to the large one."""
Numbers = dict[str, float]


class Rpc(Connection):
    """A minimal RPC client that works with both gossipd and Serf."""

    timeout_s = 5.0

    def call(self, command: str, body: object = None) -> None:
        """Send a request, read the header of its reply, and assert that it reports no error."""
        self.send(ask(command, body))
        error = self.read()["Error"]
        assert not error, f"{command}: {error}"

    def ask(self, command: str) -> Any:
        """Send a request without a body, and return the body of its reply."""
        self.call(command)
        return self.read()


def small_cluster(agents: Sequence[Agent], seconds: float) -> Numbers:
    """Measure clients and steady events on the small cluster. This takes about 3 * `seconds`."""
    join(agents)
    time.sleep(seconds)
    return {
        "members": command_line(agents[0]),
        "rpc": members_by_rpc(agents[0], seconds),
        **steady_events(agents, seconds),
    }


def large_cluster(agents: Sequence[Agent], seconds: float) -> Numbers:
    """Measure joins, idling, a client, events and a crash on the large cluster. This takes about 7 * `seconds`."""
    joined = join(agents)
    # Threads from the start-up exit after 10 s, and their CPU time then disappears from `cpu_s`.
    time.sleep(3 * seconds)
    return {
        "join": joined,
        **idle_costs(agents, seconds),
        "rpc, large": members_by_rpc(agents[0], seconds),
        "event": single_events(agents, seconds),
        **{f"{row}, large": number for row, number in steady_events(agents, seconds).items()},
        "crash": crash(agents),
    }


def command_line(agent: Agent) -> float:
    """Return the median time of the `members` command-line program, in milliseconds."""
    if isinstance(agent, Gossipd):
        launcher = str(ROOT / "packaging/bin/gossipctl")
        argv = [sys.executable, "-IS", launcher, "members", "--rpc-socket", str(agent.socket)]
    else:
        assert isinstance(agent, Serf)
        argv = [agent.program, "members", f"-rpc-addr={agent.rpc}"]
    return median(timed_ms(lambda: subprocess.run(argv, stdout=subprocess.DEVNULL, check=True)) for _ in range(30))


def members_by_rpc(agent: Agent, seconds: float) -> float:
    """Send `members` requests on one connection for `seconds`, and return their median time in milliseconds."""
    end = time.perf_counter() + seconds
    with Rpc(agent) as client:
        times = []
        while time.perf_counter() < end:
            times.append(timed_ms(lambda: client.ask("members")))
    return median(times)


def steady_events(agents: Sequence[Agent], seconds: float, tries: int = 5) -> Numbers:
    """Send STEADY_HZ events a second, and return the CPU time and the packets per event until all nodes have them all.

    If an event is lost, the measurement is repeated, because the wait for that event would distort it.
    """
    count = int(seconds * STEADY_HZ)
    with ExitStack() as stack:
        streams, sender = subscribe(agents, stack), stack.enter_context(Rpc(agents[0]))
        cpu, packets, start = cpu_s(agents), udp_packets(), time.perf_counter()
        for number in range(count):
            time.sleep(max(0.0, start + number / STEADY_HZ - time.perf_counter()))
            send_event(sender, number)
        if receive(streams, count) or tries == 1:
            return {
                "steady cpu": 1000 * (cpu_s(agents) - cpu) / count,
                "steady packets": (udp_packets() - packets) / count,
            }
    print(f"  an event did not reach all {len(agents)} nodes; repeating the measurement", file=sys.stderr)
    return steady_events(agents, seconds, tries - 1)


def join(agents: Sequence[Agent]) -> float:
    """Make all agents join the first one at once, and return the milliseconds until each lists all members."""
    with ExitStack() as stack:
        observers = [stack.enter_context(Rpc(agent)) for agent in agents]
        joiners = [stack.enter_context(Rpc(agent)) for agent in agents[1:]]

        def run() -> None:
            for joiner in joiners:
                joiner.send(ask("join", {"Existing": [agents[0].gossip], "Replay": False}))
            wait_for_stats(observers, "members", len(agents))

        return timed_ms(run)


def single_events(agents: Sequence[Agent], seconds: float) -> float:
    """Return the median milliseconds until an event reaches all nodes. Events are spaced so that they do not
    overlap.
    """
    with ExitStack() as stack:
        streams, sender = subscribe(agents, stack), stack.enter_context(Rpc(agents[0]))
        times = []
        for number in range(int(4 * seconds)):
            time.sleep(0.25 + 0.037 * (number % 5))  # The pause varies, to avoid locking to the gossip interval.

            def run(number: int = number) -> None:
                send_event(sender, number)
                receive(streams, 1)

            times.append(timed_ms(run))
        return median(times)


def idle_costs(agents: Sequence[Agent], seconds: float) -> Numbers:
    """Return the CPU usage, in percent, and the RSS, in MB, of an idle node."""
    before = cpu_s(agents)
    time.sleep(2 * seconds)
    return {
        "idle cpu": 100 * (cpu_s(agents) - before) / len(agents) / (2 * seconds),
        "memory": median(agent.rss_bytes() for agent in agents) / 1e6,
    }


def crash(agents: Sequence[Agent]) -> float:
    """Kill the last agent, and return the seconds until all others list it as failed."""
    with ExitStack() as stack:
        observers = [stack.enter_context(Rpc(agent)) for agent in agents[:-1]]
        agents[-1].kill()
        return timed_ms(lambda: wait_for_stats(observers, "failed", 1)) / 1000


# Helpers


def timed_ms(run: Callable[[], object]) -> float:
    """Call `run`, and return its duration in milliseconds."""
    start = time.perf_counter()
    run()
    return 1000 * (time.perf_counter() - start)


def wait_for_stats(observers: Sequence[Rpc], key: str, number: int) -> None:
    """Wait until the Serf statistic `key`, such as "members" or "failed", equals `number` on every agent."""
    for observer in observers:
        while int(observer.ask("stats")["serf"][key]) != number:
            time.sleep(0.005)


def subscribe(agents: Sequence[Agent], stack: ExitStack) -> list[Rpc]:
    """Open a stream of user events to each agent. `stack` closes the streams."""
    streams = [stack.enter_context(Rpc(agent)) for agent in agents]
    for stream in streams:
        stream.call("stream", {"Type": "user"})
    time.sleep(0.1)  # Serf subscribes only after it has replied.
    return streams


def receive(streams: Sequence[Rpc], count: int) -> bool:
    """Read `count` events from each stream. Return False, after the client's timeout, if an event is missing."""
    complete = 0
    for stream in streams:
        with suppress(TimeoutError):
            for _ in range(2 * count):  # Each event is a header and a body.
                stream.read()
            complete += 1
    return complete == len(streams)


def send_event(sender: Rpc, number: int) -> None:
    sender.call("event", {"Name": "bench", "Payload": b"%32d" % number, "Coalesce": False})


def cpu_s(agents: Sequence[Agent]) -> float:
    """Return the CPU time that all existing threads of these agents have used, in seconds."""
    files = [file for agent in agents for file in Path(f"/proc/{agent.pid}/task").glob("*/schedstat")]
    return sum(int(file.read_text().split()[0]) for file in files) / 1e9


def udp_packets() -> int:
    """Return the number of UDP packets sent in this network namespace so far."""
    names, values = (
        line.split() for line in Path("/proc/self/net/snmp").read_text().splitlines() if line.startswith("Udp:")
    )
    return int(values[names.index("OutDatagrams")])
