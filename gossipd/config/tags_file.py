"""The format of the tags file: a JSON object of strings, which the daemon rewrites when its tags change."""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import replace

from gossipd.config.schema import Config, ExplicitValue
from gossipd.config.source import MissingFile, SideFileSource, read_json, read_text
from gossipd.config.value_types import non_string_suffix
from gossipd.errors import ConfigError


class BlankTagsFile(ConfigError):
    """The tags file is empty, as after `touch`, or has only white space and NULs, as after a power cut."""

    def __init__(self, path: str, has_nuls: bool) -> None:
        super().__init__(f"{path}: is empty")
        self.has_nuls = has_nuls


def restore_tags(config: Config) -> Config:
    """Return `config` with the tags from its tags file, or unchanged if no such file is set or exists.

    Raises ConfigError if the file is invalid.
    """
    path = config.node.tags_file
    tags = read_tags(path) if path else None
    if tags is None:
        return config
    given = {**config.explicit, ("node", "tags"): ExplicitValue(tags, SideFileSource(path))}
    return replace(config, core={**config.core, "serf.tags": tags}, explicit=given)


def read_tags(path: str) -> dict[str, str] | None:
    """Return the tags in a tags file, or None if the file does not exist. Raises ConfigError if it is invalid."""
    try:
        tags = read_json(path)
    except MissingFile:
        return None
    except ConfigError:
        text = read_text(path).strip()
        if not text.strip("\0"):
            raise BlankTagsFile(path, has_nuls=bool(text)) from None
        raise
    if not isinstance(tags, dict | None):
        raise ConfigError(f"{path}: expected an object of strings")
    # Serf reads null as an empty value, both for the whole file and for a single tag.
    tags = {key: "" if value is None else value for key, value in (tags or {}).items()}
    for key, value in tags.items():
        if not isinstance(value, str):
            raise ConfigError(f"{path}: expected an object of strings{non_string_suffix(key, value)}")
    return tags


def tags_text(tags: Mapping[str, str]) -> str:
    """Return the contents of a tags file that holds `tags`."""
    return json.dumps(dict(sorted(tags.items())), indent=2)
