"""Keys from files: the keyring file, a JSON list of base64 keys, the first of which encrypts; and the credential."""

from __future__ import annotations

from binascii import b2a_base64
from collections.abc import Sequence
from dataclasses import replace

from gossipd.config.schema import Config, Given
from gossipd.config.source import MissingFile, SideFileSource, read_json, read_text
from gossipd.config.value_types import Key
from gossipd.errors import ConfigError

CREDENTIALS = ("gossipd.key", "gossipd.sealed-key")
"""Plain and encrypted: systemd needs a name for each (systemd.exec(5)). The first one that exists counts."""


def read_keyring(path: str) -> tuple[bytes, ...]:
    """The keys of a file, primary first; none: the cluster is not encrypted. Raises ConfigError that never shows a key."""
    listed = read_json(path)
    if not isinstance(listed, list):
        raise ConfigError(f"{path}: expected a list of keys")
    keys = []
    for number, item in enumerate(listed, 1):
        try:
            keys.append(Key().read(item))
        except ValueError as error:
            raise ConfigError(f"{path}: key {number}: expected {error}") from None
    if not all(keys):
        raise ConfigError(f"{path}: a key is empty")
    return tuple(dict.fromkeys(keys))


def keyring_text(keys: Sequence[bytes]) -> str:
    """The file's content for these keys, primary first."""
    import json

    return json.dumps([b2a_base64(key, newline=False).decode() for key in keys], indent=2)


def add_credential(config: Config, directory: str) -> Config:
    """`config` with the key that systemd passes in `directory`, if no other key is set. Raises ConfigError."""
    if not directory or config.encryption.key or config.encryption.keyring_file:
        return config
    name, key = credential_key(directory)
    if not key:
        return config
    given = {**config.given, ("encryption", "key"): Given(key, SideFileSource(f"credential {name}"))}
    return replace(config, encryption=replace(config.encryption, key=key), given=given)


def credential_key(directory: str) -> tuple[str, bytes]:
    """Name and key; empty if there is none. Raises ConfigError that never shows the key."""
    for name in CREDENTIALS:
        try:
            text = read_text(f"{directory}/{name}").strip()
            copied = text.startswith("[")  # another member's keyring: its first key encrypts
            key = (*read_keyring(f"{directory}/{name}"), b"")[0] if copied else Key().read(text)
        except MissingFile:
            continue
        except ValueError as error:
            raise ConfigError(f"credential {name}: expected {error}") from None
        if not key:
            raise ConfigError(f"credential {name}: is empty")
        return name, key
    return "", b""
