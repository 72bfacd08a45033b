"""Measures commands that are typed on CLIENT. gossipd is *cold* if no machine's handler service is running."""

from __future__ import annotations

import re
import subprocess
import time
from collections.abc import Callable
from functools import partial

from tests.bench.consul.cluster import CLIENT, MACHINES, Cluster
from tests.bench.consul.contest import Contest
from tests.bench.measures import timed_ms
from tests.support.processes import COMMAND_S, ROOT, wait_until

PAUSE_S = 0.5  # The gossip about one trial ends within this time.
MEMBERS_TRIALS = 30
TRIALS = 5


def command_line(contest: Contest) -> None:
    for _, cluster in contest.turns(MEMBERS_TRIALS):
        contest.record(cluster, "members", timed_ms(partial(cluster.run, CLIENT, cluster.members_command)))


def event(contest: Contest) -> None:
    _time_cold_and_warm(contest, "event", _send_event)


def remote_command(contest: Contest) -> None:
    _time_cold_and_warm(contest, "exec", _execute)


def _time_cold_and_warm(contest: Contest, row: str, measure: Callable[[Cluster], float]) -> None:
    for _, cluster in contest.turns(TRIALS):
        if cluster is contest.gossipd:
            contest.gossipd.stop_handler_services(*MACHINES)
            contest.record(cluster, f"{row}-cold", measure(cluster))
        contest.record(cluster, row, measure(cluster))


def _send_event(cluster: Cluster) -> float:
    """Send an event, and return the seconds until the last machine's script has run."""
    time.sleep(PAUSE_S)
    cluster.events.write_text("")
    started = time.time()
    cluster.run(CLIENT, cluster.event_command)
    wait_until(lambda: len(cluster.events.read_text().split()) >= len(MACHINES), f"{cluster.kind} has run all scripts")
    return max(map(float, cluster.events.read_text().split())) - started


def _execute(cluster: Cluster) -> float:
    """Run `true` on all machines, and return the seconds until the last result is printed.

    The exit does not count, because Consul cannot know who will respond, and waits 2 s for further results.
    """
    time.sleep(PAUSE_S)
    argv = ["timeout", str(COMMAND_S), *cluster.command(CLIENT), *cluster.exec_command]
    with cluster.machine(CLIENT).inside():
        started = time.monotonic()
        process = subprocess.Popen(
            argv, cwd=ROOT, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True
        )
    with process:
        assert process.stdout is not None
        lines = [(time.monotonic(), line) for line in process.stdout]
    times = [printed_at for printed_at, line in lines if re.search(cluster.success_pattern, line)]
    assert len(times) == len(MACHINES), f"{cluster.kind}: exec failed:\n{''.join(line for _, line in lines)}"
    return times[-1] - started
