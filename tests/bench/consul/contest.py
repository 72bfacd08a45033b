"""The two clusters, the order in which they take turns, and the figures that have been measured on them."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator

from tests.bench.consul.cluster import MACHINES, Cluster
from tests.bench.consul.consul_cluster import ConsulCluster
from tests.bench.consul.gossipd_cluster import GossipdCluster


class Contest:
    """What each measurement gets. It finds healthy clusters with only the service `web`."""

    def __init__(self, gossipd: GossipdCluster, consul: ConsulCluster, trials_max: int) -> None:
        self.gossipd = gossipd
        self.consul = consul
        self.clusters: tuple[Cluster, ...] = (gossipd, consul)
        self.samples = defaultdict[tuple[str, str], list[float]](list)
        """The result of each trial, by the kind of cluster and the name of the figure."""
        self._trials_max = trials_max

    def record(self, cluster: Cluster, figure: str, value: float) -> None:
        self.samples[cluster.kind, figure].append(value)

    def trials(self, usual: int) -> int:
        """Return how many trials to make of a measurement that has this many in a full run."""
        return min(usual, self._trials_max)

    def turns(self, usual: int) -> Iterator[tuple[int, Cluster]]:
        """Yield the number of each trial with each cluster. The clusters go first alternately."""
        for trial in range(self.trials(usual)):
            for cluster in reversed(self.clusters) if trial % 2 else self.clusters:
                yield trial, cluster

    def remove_instances(self) -> None:
        """Leave only the service `web` on all machines."""
        for cluster in self.clusters:
            for number in MACHINES:
                cluster.define(number, [])
