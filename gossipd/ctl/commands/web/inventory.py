"""Sums up the services and the tags of the members, and orders the members by each column of the page's table."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from typing import Any

from gossipd.client.blocking import ServiceInstance
from gossipd.client.services import list_instances
from gossipd.ctl.commands.web.cluster import URGENCY, Cluster, State, cached_order
from gossipd.model.services.tags import SERVICE_PREFIX, is_from_settings

FEW_VALUES = 3  # a tag with this many values divides even a small cluster into groups


class Inventory:
    """What the members of a cluster run, and how they are tagged.

    Attributes:
        instances: The service instances of each member, sorted by name.
        tags: The tags of each member, except those that gossipd sets itself, in the order of `holders`.
        holders: The names of the members with each key and value. The most telling keys come first.
    """

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self.instances: dict[str, list[ServiceInstance]] = {name: [] for name in cluster.members}
        for instance in list_instances(cluster.members.values()):
            self.instances[instance.member].append(instance)
        holders: dict[str, dict[str, list[str]]] = {}
        for name, member in cluster.members.items():
            service_keys = [SERVICE_PREFIX + instance.name for instance in self.instances[name]]
            for key, value in member.tags.items():
                is_own = key in service_keys if key.startswith(SERVICE_PREFIX) else is_from_settings(key)
                if not is_own:
                    holders.setdefault(key, {}).setdefault(value, []).append(name)
        self.holders = {
            key: {value: holders[key][value] for value in sorted(holders[key], key=cached_order)}
            for key in sorted(holders, key=lambda key: _key_order(key, holders[key], len(cluster.members)))
        }
        self.tags: dict[str, dict[str, str]] = {name: {} for name in cluster.members}
        self._tag_places: dict[str, list[int]] = {name: [] for name in cluster.members}
        tags = ((key, value, names) for key, values in self.holders.items() for value, names in values.items())
        for place, (key, value, names) in enumerate(tags):
            for name in names:
                self.tags[name][key] = value
                self._tag_places[name].append(place)

    def service_states(self) -> dict[str, Counter[str]]:
        """Return the number of instances in each state for each service, in natural order."""
        counts: dict[str, Counter[str]] = {}
        for instances in self.instances.values():
            for instance in instances:
                if not instance.duplicate:
                    counts.setdefault(instance.name, Counter())[instance.state] += 1
        return {name: counts[name] for name in sorted(counts, key=cached_order)}

    def ranks(self) -> dict[str, dict[str, int]]:
        """Return each member's position in the table if that is sorted by each column. Ties are sorted by name."""
        members = self._cluster.members
        sort_keys: dict[str, Callable[[str], Any]] = {
            "state": self._state_order,
            "address": lambda name: cached_order(members[name].address),
            "services": lambda name: _empty_last([(one.name, one.state) for one in self.instances[name]]),
            "tags": lambda name: _empty_last(self._tag_places[name]),
        }
        ranks: dict[str, dict[str, int]] = {name: {} for name in members}
        for column, sort_key in sort_keys.items():
            for rank, name in enumerate(sorted(members, key=sort_key)):
                ranks[name][column] = rank
        return ranks

    def _state_order(self, name: str) -> tuple[int, float]:
        """Return a sort key that puts the latest troubles first, but keeps the members of one group together."""
        cluster = self._cluster
        state = cluster.states[name]
        if state in (State.ALIVE, State.SUSPECT):
            return URGENCY[state], 0.0
        if group_ids := cluster.groups_of.get(name):
            return URGENCY[state], -cluster.groups[group_ids[0]].latest
        return URGENCY[state], -(cluster.members[name].since or 0.0)


def _key_order(key: str, holders: Mapping[str, Sequence[str]], members: int) -> tuple[bool, bool, int, str]:
    """Return a sort key that puts first the tags that divide the cluster into groups, and short ones before long ones.

    A row of the table has room for only a few tags.
    """
    example, names = next(iter(holders.items()))
    is_uniform = len(names) == members
    is_unique = len(holders) > max(FEW_VALUES, members / 2)
    return is_uniform, is_unique, len(key) + len(example), key


def _empty_last(items: Sequence[object]) -> tuple[bool, Sequence[object]]:
    return not items, items
