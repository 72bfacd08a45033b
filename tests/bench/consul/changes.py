"""Measures how soon a change of one of WORKER's instances is in CLIENT's DNS."""

from __future__ import annotations

import signal
import time
from functools import partial

from tests.bench.consul.cluster import CLIENT, PROVIDERS, WORKER, Cluster, Instance
from tests.bench.consul.contest import Contest
from tests.bench.consul.lookups import time_until
from tests.support.processes import wait_until

STEADY = 3  # The machine with a second instance of each service, which does not change.
PAUSE_S = 0.5  # The gossip about one trial ends within this time.
NEW_TRIALS = 7
DRAIN_TRIALS = 5
FAILURE_TRIALS = 5
HANG_TRIALS = 3


def new_instance(contest: Contest) -> None:
    for cluster in contest.clusters:
        cluster.define(STEADY, [Instance(f"new{trial}") for trial in range(NEW_TRIALS)])
    for trial, cluster in contest.turns(NEW_TRIALS):
        service = f"new{trial}"
        cluster.wait_for_addresses(service, 1)
        time.sleep(PAUSE_S)
        cluster.write(WORKER, [Instance(service)])
        reload = partial(cluster.run, WORKER, ["reload"])
        seconds = time_until(cluster.machine(CLIENT), service, cluster.hosts(STEADY, WORKER), reload)
        contest.record(cluster, "new", seconds)


def drain(contest: Contest) -> None:
    for _, cluster in contest.turns(DRAIN_TRIALS):
        cluster.wait_until_healthy()
        time.sleep(PAUSE_S)
        others = cluster.hosts(*PROVIDERS) - cluster.hosts(WORKER)
        command = partial(cluster.run, WORKER, cluster.drain_command)
        contest.record(cluster, "drain", time_until(cluster.machine(CLIENT), "web", others, command))
        cluster.run(WORKER, cluster.undrain_command)


def dead_process(contest: Contest) -> None:
    for trial, cluster in contest.turns(FAILURE_TRIALS):
        phase = (trial + 0.5) / contest.trials(FAILURE_TRIALS)
        contest.record(cluster, "dies", _fail(cluster, Instance(f"dies{trial}", 9100 + trial), signal.SIGKILL, phase))


def hung_process(contest: Contest) -> None:
    for trial, cluster in contest.turns(HANG_TRIALS):
        phase = (trial + 0.5) / contest.trials(HANG_TRIALS)
        instances = {"hangs": Instance(f"hangs{trial}", 9200 + trial)}
        if cluster is contest.gossipd:
            instances["hangs-fall"] = Instance(f"fall{trial}", 9300 + trial, fall=1)
        for figure, instance in instances.items():
            contest.record(cluster, figure, _fail(cluster, instance, signal.SIGSTOP, phase))


def _fail(cluster: Cluster, instance: Instance, number: signal.Signals, phase: float) -> float:
    """Send a signal to the process of a new instance, and return the seconds until that instance is out of DNS.

    The signal follows a check by `phase`, a share of the interval, so that a few trials cover the interval evenly. Each
    trial needs a service of its own, because gossipd holds down one that has failed before.
    """
    server = cluster.serve(WORKER, instance.port)
    cluster.define(STEADY, [Instance(instance.name)])
    cluster.define(WORKER, [instance])
    cluster.wait_for_addresses(instance.name, 2)
    checked_at = wait_until(lambda: server.request_times()[1:], "the checks are regular")[-1]
    time.sleep((checked_at + phase * instance.interval_s - time.monotonic()) % instance.interval_s)
    fail = partial(server.process.send_signal, number)
    seconds = time_until(cluster.machine(CLIENT), instance.name, cluster.hosts(STEADY), fail)
    server.process.kill()
    return seconds
