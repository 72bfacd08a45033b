"""Turns each service whose `address` is a host name into one instance for each of that name's addresses."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace

from gossipd.config.schema import Config
from gossipd.config.services import Service
from gossipd.core.serf.tags import require_room
from gossipd.errors import CommandError
from gossipd.model.services.tags import Announcement, announced_instances


def instances_of(name: str, config: Config, published: Mapping[str, str]) -> list[Announcement]:
    """Return the `published` instances that may come from the tables with this host name.

    Tags have no host names, so these are all with the same service and port that have no table of their own.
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
    instances = {one.key: one for one in config.services if not one.is_named}
    fixed = set(instances)
    turns = {}
    for service in config.services:
        for turn, host in enumerate(addresses[service.address] if service.is_named else ()):
            one = replace(service, address=host, host_name=service.address)
            if one.key not in instances:
                instances[one.key] = one
                turns[one.key] = turn
    own = {*tags, *config.managed_tags()}
    listed = {key: value for key, value in published.items() if key not in own}

    def with_only(keys: Collection[tuple[str, str]]) -> Config:
        return replace(config, services=_in_order(config.services, [instances[key] for key in keys]))

    if _has_room(with_only(instances), tags, listed):
        return with_only(instances)
    for key in sorted(turns, key=turns.__getitem__):
        if _has_room(with_only({*fixed, key}), tags, listed if turns[key] else {}):
            fixed.add(key)
    return with_only(fixed)


def _in_order(tables: Sequence[Service], instances: Sequence[Service]) -> tuple[Service, ...]:
    """Sort instances as their tables are, because the last labels of a service count."""
    positions = {one.key: position for position, one in enumerate(tables)}

    def rank(one: Service) -> tuple[int, str]:
        return positions[one.key_at(one.host_name or one.address)], one.address

    return tuple(sorted(instances, key=rank))


def _has_room(config: Config, tags: Mapping[str, str], listed: Mapping[str, str]) -> bool:
    try:
        require_room(tags, {**listed, **config.managed_tags()}, config.serf_config().protocol)
    except CommandError:
        return False
    return True
