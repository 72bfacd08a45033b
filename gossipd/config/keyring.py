"""Reads encryption keys from the keyring file and from the systemd credential.

The keyring file is a JSON list of base64 keys. The first is the primary key, which encrypts outgoing messages.
"""

from __future__ import annotations

import json
from binascii import b2a_base64
from collections.abc import Sequence
from dataclasses import replace

from gossipd.config.schema import Config, ExplicitValue
from gossipd.config.source import MissingFile, SideFileSource, read_json, read_text
from gossipd.config.value_types import Key
from gossipd.errors import ConfigError

CREDENTIAL_NAMES = ("gossipd.key", "gossipd.sealed-key")
"""The plain and the encrypted credential, for which systemd needs separate names (systemd.exec(5)).

The first one that exists is used.
"""


def read_keyring(path: str) -> tuple[bytes, ...]:
    """Return the distinct keys in a keyring file, primary first. An empty result means that encryption is off.

    Raises ConfigError. The message never contains a key.
    """
    items = read_json(path)
    if not isinstance(items, list):
        raise ConfigError(f"{path}: expected a list of keys")
    keys = []
    for number, item in enumerate(items, 1):
        try:
            keys.append(Key().read(item))
        except ValueError as error:
            raise ConfigError(f"{path}: key {number}: expected {error}") from None
    if not all(keys):
        raise ConfigError(f"{path}: one of the keys is empty")
    return tuple(dict.fromkeys(keys))


def keyring_text(keys: Sequence[bytes]) -> str:
    """Return the contents of a keyring file that holds `keys`, of which the first is the primary key."""
    return json.dumps([b2a_base64(key, newline=False).decode() for key in keys], indent=2)


def add_credential(config: Config, directory: str) -> Config:
    """Return `config` with the encryption key from the systemd credentials in `directory`.

    `config` is returned unchanged if it already has a key or a keyring file, or if there is no credential. Raises
    ConfigError if the credential is invalid.
    """
    if not directory or config.encryption.key or config.encryption.keyring_file:
        return config
    name, key = credential_key(directory)
    if not key:
        return config
    given = {**config.explicit, ("encryption", "key"): ExplicitValue(key, SideFileSource(f"credential {name}"))}
    return replace(config, encryption=replace(config.encryption, key=key), explicit=given)


def credential_key(directory: str) -> tuple[str, bytes]:
    """Return the name and key of the first credential that exists in `directory`, or ("", b"") if there is none.

    Raises ConfigError if the credential is empty or invalid. The message never contains the key.
    """
    for name in CREDENTIAL_NAMES:
        try:
            key = _read_credential(f"{directory}/{name}")
        except MissingFile:
            continue
        except ValueError as error:
            raise ConfigError(f"credential {name}: expected {error}") from None
        if not key:
            raise ConfigError(f"credential {name}: is empty")
        return name, key
    return "", b""


def _read_credential(path: str) -> bytes:
    """Return the key in a credential file, or b"" if it has none.

    The file holds either one base64 key or a copy of another member's keyring, whose primary key is used. Raises
    ValueError for an invalid key, and ConfigError for an unreadable file or an invalid keyring.
    """
    text = read_text(path).strip()
    if not text.startswith("["):
        return Key().read(text)
    keys = read_keyring(path)
    return keys[0] if keys else b""
