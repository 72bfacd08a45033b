"""Measures how soon CLIENT's DNS is right again after machines have lost their power, or have all restarted."""

from __future__ import annotations

import random
import time

from tests.bench.consul.cluster import CLIENT, MACHINES, PROVIDERS, SERVERS, WORKER, Cluster, name_of
from tests.bench.consul.contest import Contest
from tests.bench.consul.lookups import time_until

SETTLE_S = 2.0  # A new cluster has saved its state, and ended its gossip, within this time.
PROBE_INTERVAL_S = 1.0
SILENT_TRIALS = 5
COLD_TRIALS = 3


def silent_machine(contest: Contest) -> None:
    for _, cluster in contest.turns(SILENT_TRIALS):
        contest.record(cluster, "silent", _cut_power(cluster, WORKER))


def lost_servers(contest: Contest) -> None:
    """Cut off two of Consul's three servers, and the same machines of gossipd. One trial shows who recovers."""
    for _, cluster in contest.turns(1):
        contest.record(cluster, "servers", _cut_power(cluster, *SERVERS[:2]))


def cold_start(contest: Contest) -> None:
    """Kill all agents, and start them together with their saved state."""
    for _, cluster in contest.turns(COLD_TRIALS):
        cluster.wait_until_healthy()
        time.sleep(SETTLE_S)
        cluster.kill(*MACHINES)
        seconds = time_until(cluster.machine(CLIENT), "web", cluster.hosts(*PROVIDERS), cluster.launch)
        contest.record(cluster, "cold", seconds)


def _cut_power(cluster: Cluster, *victims: int) -> float:
    """Silence these machines, and return the seconds until their instances are out of DNS.

    The cluster is then replaced, because gossipd gives a member that has just returned longer to respond.
    """
    time.sleep(SETTLE_S + random.uniform(0, PROBE_INTERVAL_S))
    survivors = cluster.hosts(*PROVIDERS) - cluster.hosts(*victims)
    cluster.network.split(*map(name_of, victims))
    seconds = time_until(cluster.machine(CLIENT), "web", survivors, lambda: cluster.kill(*victims))
    cluster.network.unite()
    cluster.renew()
    cluster.wait_until_healthy()
    return seconds
