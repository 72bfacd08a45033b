"""Measures commands that are typed on CLIENT."""

from __future__ import annotations

import re
import subprocess
import time
from collections.abc import Callable
from functools import partial

from gossipd.daemon.handlers.service.server import IDLE_S
from tests.bench.consul.cluster import CLIENT, MACHINES, Cluster
from tests.bench.consul.contest import Contest
from tests.bench.measures import timed_ms
from tests.support.processes import COMMAND_S, ROOT, wait_until

PAUSE_S = 0.5  # The gossip about one trial ends within this time.
LONG_PAUSE_S = IDLE_S + 3.0  # A handler service that exits when it is idle has done so by then.
MEMBERS_TRIALS = 30
TRIALS = 5


def command_line(contest: Contest) -> None:
    for _, cluster in contest.turns(MEMBERS_TRIALS):
        contest.record(cluster, "members", timed_ms(partial(cluster.run, CLIENT, cluster.members_command)))


def event(contest: Contest) -> None:
    _time_after_pause(contest, "event", _send_event)


def remote_command(contest: Contest) -> None:
    _time_after_pause(contest, "exec", _execute)


def _time_after_pause(contest: Contest, row: str, measure: Callable[[Cluster], float]) -> None:
    """Measure each cluster after both have been idle, and then once more at once."""
    for turn, (_, cluster) in enumerate(contest.turns(TRIALS)):
        if turn % len(contest.clusters) == 0:
            time.sleep(LONG_PAUSE_S)
        contest.record(cluster, row, measure(cluster))
        contest.record(cluster, f"{row}-again", measure(cluster))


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
