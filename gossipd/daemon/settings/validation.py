"""Checks what the settings' schema cannot check: the encoded size of the tags, the keyring, and users and groups."""

from __future__ import annotations

import os

from gossipd.config.keyring import read_keyring
from gossipd.config.schema import Config
from gossipd.core.serf.tags import require_room
from gossipd.daemon.access import Permissions, UnknownAccountError, read_permissions
from gossipd.errors import CommandError, ConfigError


def validate(config: Config) -> None:
    """Raise ConfigError if the tags are too large to send, or if the keyring file is unreadable or invalid."""
    serf = config.serf_config()
    try:
        require_room(serf.tags, config.managed_tags(), serf.protocol)
    except CommandError as error:
        raise ConfigError(f"{_tags_location(config)}: {error.full}") from None
    if config.encryption.keyring_file:
        read_keyring(config.encryption.keyring_file)


def _tags_location(config: Config) -> str:
    """Return the prefix for a message about the size of the tags."""
    if config.services and not config.serf_config().tags:
        return f"{len(config.services)} services do not fit into this node's tags"
    return config.node.tags_file or config.where("node", "tags")


def resolve_permissions(config: Config) -> Permissions:
    """Resolve the users and groups in the [rpc] section. Raises ConfigError if one of them does not exist."""
    try:
        return read_permissions(os.getuid(), config.rpc.read, config.rpc.event, config.rpc.admin)
    except UnknownAccountError as error:
        raise ConfigError(f"{config.where('rpc', error.key)}: {error.reason}") from None
