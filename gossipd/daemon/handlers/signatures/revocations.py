"""Reads the revocation list beside a file of signers: a KRL from `ssh-keygen -k`, or public keys as text.

A list that exists but cannot be used refuses all signatures. Text is written anew for ssh-keygen, which would take a
second key on a line for a comment, and would reject every key because of a byte order mark.
"""

from __future__ import annotations

import os
import subprocess

from gossipd.config.source import decode_text, open_regular_file
from gossipd.daemon.handlers.signatures.claim import REVOKED_SUFFIX
from gossipd.daemon.handlers.signatures.signers_file import KEY_IN_TEXT
from gossipd.errors import ConfigError
from gossipd.model.ssh_keys import decode_key, format_key, is_complete, parse_certificate, type_of

LIST_BYTES_MAX = 4 << 20  # This is enough for 7,000 RSA keys as text, or half a million serial numbers in a KRL.
KRL_TIMEOUT_S = 5.0
_KRL_START = b"SSHKRL\n\0"


def revocations_path(signers_path: str) -> str:
    """Return the path of the list for a file of signers, or "" if there is none. A broken link counts as a list."""
    path = signers_path + REVOKED_SUFFIX
    return path if os.path.lexists(path) else ""


def read_revocations(path: str, ssh_keygen: str) -> bytes:
    """Return the list for the program `ssh_keygen`, or b"" if it is text without keys. Raises ConfigError."""
    with open_regular_file(path) as file:
        content = file.read(LIST_BYTES_MAX + 1)
    if len(content) > LIST_BYTES_MAX:
        raise ConfigError(f"{path}: is larger than {LIST_BYTES_MAX >> 20} MiB")
    if content.startswith(_KRL_START):
        _validate_krl(path, ssh_keygen)
        return content
    keys = []
    for number, line in enumerate(decode_text(content, path, "replace").splitlines(), 1):
        if line.strip(" \t\ufeff")[:1] not in ("", "#"):
            keys += _keys_on_line(line, f"{path}:{number}")
    return "".join(f"{format_key(key)}\n" for key in keys).encode()


def _keys_on_line(line: str, where: str) -> list[bytes]:
    """Return the plain keys that a line revokes, apart from DSA keys, which cannot sign anyway. Raises ConfigError."""
    blobs = [decode_key(encoded) for encoded in KEY_IN_TEXT.findall(line)]
    keys = [
        certificate.key if (certificate := parse_certificate(blob)) else blob
        for blob in blobs
        if not type_of(blob).startswith("ssh-dss")
    ]
    if not blobs or not all(map(is_complete, keys)):
        raise ConfigError(
            f"{where}: is not a complete public key; to revoke by serial number, ID or fingerprint, use ssh-keygen -k"
        )
    return keys


def _validate_krl(path: str, ssh_keygen: str) -> None:
    """Raise ConfigError unless ssh-keygen can read the KRL. When it verifies, it takes damage for a revocation."""
    argv = [ssh_keygen, "-Q", "-f", path]
    try:
        subprocess.run(argv, stdin=subprocess.DEVNULL, capture_output=True, timeout=KRL_TIMEOUT_S, check=True)
    except subprocess.CalledProcessError:
        raise ConfigError(f"{path}: is a damaged revocation list, which ssh-keygen -Q cannot read") from None
    except (OSError, subprocess.TimeoutExpired) as error:
        raise ConfigError(f"{path}: cannot be read with ssh-keygen: {error}") from None
