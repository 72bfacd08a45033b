"""Checks what the settings' schema cannot: the encoded size of the tags, the keyring, and what the machine lacks."""

from __future__ import annotations

import os
from bisect import bisect_left
from collections.abc import Mapping
from dataclasses import replace

from gossipd.config.keyring import read_keyring
from gossipd.config.schema import Config
from gossipd.core.serf.tags import has_room, require_room
from gossipd.core.wire.codec import META_MAX
from gossipd.daemon.rpc_permissions import Permissions, read_permissions
from gossipd.errors import CommandError, ConfigError
from gossipd.model.health.troubles import first_few
from gossipd.model.services.tags import announced_instances

NAMED_MAX = 20  # A message names so many of the instances that do not fit.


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
    """Return a clause that names the last instances, which do not fit beside `tags`, or "" if they are not at fault."""

    def lacks_room(count: int) -> bool:
        managed = replace(config, services=config.services[:count]).managed_tags()
        return not has_room(tags, managed, config.serf_config().protocol)

    total = len(config.services)
    fitting = bisect_left(range(min(total, META_MAX) + 1), True, key=lacks_room) - 1
    if not 0 <= fitting < total:
        return ""
    ids = {one.key: one.id for one in announced_instances(config.managed_tags())}
    rest = first_few([ids.get(service.key, service.name) for service in config.services[fitting:]], NAMED_MAX)
    return f"this node's tags have room for {fitting} of {total} services, and none for {rest}"


def resolve_permissions(config: Config, running: Config | None = None) -> Permissions:
    """Resolve the accounts in [rpc]. Raises ConfigError if one, or the schedule of a job, is unusable on this machine.

    The values that `running` has too are no errors, so that a deleted user does not prevent an unrelated edit.
    """
    running = running or Config()
    permissions = read_permissions(os.getuid(), config.rpc.read, config.rpc.event, config.rpc.admin)
    errors = [error for value, error in config.schedule_errors.items() if value not in running.schedule_errors]
    for key, name, reason in permissions.missing:
        if name not in running.value("rpc", key):
            errors.append(f"{config.where('rpc', key)}: {reason}")
    if text := "\n".join(filter(None, errors)):
        raise ConfigError(text)
    return permissions
