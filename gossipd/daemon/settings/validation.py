"""Checks what the settings' schema cannot check: the encoded size of the tags, the keyring, and users and groups."""

from __future__ import annotations

import os
from bisect import bisect_left
from collections.abc import Mapping
from dataclasses import replace

from gossipd.config.keyring import read_keyring
from gossipd.config.schema import Config
from gossipd.core.serf.tags import has_room, require_room
from gossipd.core.wire.codec import META_MAX
from gossipd.daemon.rpc_permissions import Permissions, UnknownAccountError, read_permissions
from gossipd.errors import CommandError, ConfigError
from gossipd.model.health.troubles import first_few
from gossipd.model.services.tags import announced_instances

NAMED_MAX = 20  # A message names so many of the instances or jobs that do not fit.


def validate(config: Config) -> None:
    """Raise ConfigError if the tags are too large to send, or if the keyring file is unreadable or invalid."""
    serf = config.serf_config()
    try:
        require_room(serf.tags, config.managed_tags(), serf.protocol)
    except CommandError as error:
        where = config.node.tags_file or config.where("node", "tags")
        raise ConfigError(f"{without_room(config, serf.tags) or where}: {error.full}") from None
    if config.encryption.keyring_file:
        read_keyring(config.encryption.keyring_file)


def without_room(config: Config, tags: Mapping[str, str]) -> str:
    """Return a clause that names the services or jobs that do not fit beside `tags`, or "" if none is at fault."""
    jobs = sum(handler.unique for handler in config.handlers)
    if clause := _services_without_room(config, tags):
        return f"beside {jobs} {'job' if jobs == 1 else 'jobs'}, {clause}" if jobs else clause
    return _jobs_without_room(config, tags)


def _jobs_without_room(config: Config, tags: Mapping[str, str]) -> str:
    """Return a clause that names the last jobs, which do not fit beside `tags` and the other handlers, or ""."""
    jobs = [handler for handler in config.handlers if handler.unique]
    others = [handler for handler in config.handlers if not handler.unique]

    def lacks_room(count: int) -> bool:
        first = replace(config, handlers=(*others, *jobs[:count]))
        return not has_room(tags, first.managed_tags(), config.serf_config().protocol)

    fitting = bisect_left(range(min(len(jobs), META_MAX) + 1), True, key=lacks_room) - 1
    if not 0 <= fitting < len(jobs):
        return ""
    rest = first_few([job.once for job in jobs[fitting:]], NAMED_MAX)
    return (
        f"this node's tags have room for {fitting} of {len(jobs)} jobs, and none for {rest} "
        "(shorten the names of jobs, or move some to other members)"
    )


def _services_without_room(config: Config, tags: Mapping[str, str]) -> str:
    """Return a clause that names the last instances, which do not fit beside `tags`, or "" if they are not at fault."""

    def lacks_room(count: int) -> bool:
        first = replace(config, services=config.services[:count])
        return not has_room(tags, first.managed_tags(), config.serf_config().protocol)

    total = len(config.services)
    fitting = bisect_left(range(min(total, META_MAX) + 1), True, key=lacks_room) - 1
    if not 0 <= fitting < total:
        return ""
    ids = {one.key: one.id for one in announced_instances(config.managed_tags())}
    rest = first_few([ids.get(service.key, service.name) for service in config.services[fitting:]], NAMED_MAX)
    return f"this node's tags have room for {fitting} of {total} services, and none for {rest}"


def resolve_permissions(config: Config) -> Permissions:
    """Resolve the users and groups in the [rpc] section. Raises ConfigError if one of them does not exist."""
    try:
        return read_permissions(os.getuid(), config.rpc.read, config.rpc.event, config.rpc.admin)
    except UnknownAccountError as error:
        raise ConfigError(f"{config.where('rpc', error.key)}: {error.reason}") from None
