"""The tags file: a JSON object of strings, rewritten by the daemon when its tags change."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace

from gossipd.config.schema import Config, Given
from gossipd.config.source import MissingFile, SideFileSource, read_json
from gossipd.config.value_types import no_string
from gossipd.errors import ConfigError


def restore_tags(config: Config) -> Config:
    """`config` with the tags of its tags file, if there is one. Raises ConfigError."""
    path = config.node.tags_file
    tags = read_tags(path) if path else None
    if tags is None:
        return config
    given = {**config.given, ("node", "tags"): Given(tags, SideFileSource(path))}
    return replace(config, core={**config.core, "serf.tags": tags}, given=given)


def read_tags(path: str) -> dict[str, str] | None:
    """None if there is no file. Raises ConfigError."""
    try:
        tags = read_json(path)
    except MissingFile:
        return None
    if not isinstance(tags, dict | None):
        raise ConfigError(f"{path}: expected an object of strings")
    tags = {key: "" if value is None else value for key, value in (tags or {}).items()}  # as Serf reads null
    for key, value in tags.items():
        if not isinstance(value, str):
            raise ConfigError(f"{path}: expected an object of strings{no_string(key, value)}")
    return tags


def tags_text(tags: Mapping[str, str]) -> str:
    """The file's content for these tags."""
    import json

    return json.dumps(dict(sorted(tags.items())), indent=2)
