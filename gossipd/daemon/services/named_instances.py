"""Turns each service whose `address` is a host name into one instance for each of that name's addresses."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace

from gossipd.config.schema import Config
from gossipd.core.serf.tags import has_room, has_spare_room
from gossipd.core.services.name_tags import name_tag
from gossipd.model.services.tags import RESOLVED_PREFIX, Announcement, announced_instances


def instances_of(name: str, config: Config, published: Mapping[str, str]) -> list[Announcement]:
    """Return the `published` instances that may come from the tables with this host name.

    Tags need not have host names, so these are all with the same service and port that have no table of their own.
    """
    ports = {(one.name, one.port) for one in config.services if one.address == name}
    fixed = {one.key for one in config.services}
    instances = (one for one in announced_instances(published) if one.host and one.key not in fixed)
    return [one for one in instances if (one.service, one.port) in ports]


def with_former_addresses(config: Config, tags: Mapping[str, str], published: Mapping[str, str]) -> Config:
    """Return the settings with which a node starts, given the tags that it has `published` in its previous run."""
    addresses = {name: [one.host for one in instances_of(name, config, published)] for name in config.host_names}
    return with_addresses(config, addresses, tags, published)


def with_addresses(
    config: Config, addresses: Mapping[str, Sequence[str]], tags: Mapping[str, str], published: Mapping[str, str]
) -> Config:
    """Return `config` with the `addresses` of each host name in its place, as far as they fit beside `tags`.

    The first address of a name has the rank of the settings. Further ones displace no service that is `published`.
    """
    if not addresses:
        return config
    admitted = {one.key for one in config.services if not one.is_named}
    instances = {}  # They are in the order of their tables, because the last labels of a service count.
    turns = {}
    for service in config.services:
        if not service.is_named:
            instances[service.key] = service
            continue
        hosts = addresses[service.address]
        for host in sorted(hosts):
            if (key := service.key_at(host)) not in admitted and key not in turns:
                instances[key] = replace(service, address=host, host_name=service.address)
                turns[key] = hosts.index(host)
    own = {*tags, *config.managed_tags()}
    listed = {key: value for key, value in published.items() if key not in own and not key.startswith(RESOLVED_PREFIX)}

    def with_only(keys: Collection[tuple[str, str]]) -> Config:
        return replace(config, services=tuple(one for key, one in instances.items() if key in keys))

    def fits(keys: Collection[tuple[str, str]], beside: Mapping[str, str]) -> bool:
        return has_room(tags, {**beside, **with_only(keys).managed_tags()}, config.serf_config().protocol)

    if fits(instances, listed):
        return with_only(instances)
    for key in sorted(turns, key=turns.__getitem__):
        if fits({*admitted, key}, listed if turns[key] else {}):
            admitted.add(key)
    return with_only(admitted)


def name_tags(config: Config, unanswered: Collection[str], tags: Mapping[str, str]) -> dict[str, str]:
    """Return the tags with the host names of the instances in `config`, as far as they fit and displace nothing."""
    services = dict.fromkeys(one.name for one in config.services if one.host_name)
    if not services:
        return {}
    managed = config.managed_tags()
    added = {}
    for service in services:
        key = RESOLVED_PREFIX + service
        names = [one.host_name for one in config.services if one.name == service]
        longest = name_tag(names, names)
        if has_spare_room(tags, managed, key, longest, config.serf_config().protocol):
            managed[key] = longest
            added[key] = name_tag(names, unanswered)
    return added
