"""Reads the revocation list beside a file of signers: a KRL from `ssh-keygen -k`, or public keys as text.

A list that exists but cannot be used refuses all signatures. Text is written anew for ssh-keygen, which would take a
second key on a line for a comment, and would reject every key because of a byte order mark.

A key in a comment is not revoked. One that directly follows the "#" was commented out. Any other was probably appended
to a file without a final line break, and gets a warning.
"""

from __future__ import annotations

import os
import re
import subprocess
from collections.abc import Callable, Iterator
from itertools import islice
from shlex import quote

from gossipd.config.source import decode_text, open_regular_file
from gossipd.daemon.handlers.signatures.claim import REVOKED_SUFFIX
from gossipd.daemon.handlers.signatures.signers_file import KEY_IN_TEXT
from gossipd.errors import ConfigError
from gossipd.model.signatures.ssh_keys import decode_key, format_key, is_complete, key_fingerprint, plain_key, type_of

LIST_BYTES_MAX = 4 << 20  # This is enough for 7,000 RSA keys as text, or half a million serial numbers in a KRL.
KRL_TIMEOUT_S = 5.0
WARNINGS_MAX = 5  # for one list
KRL_START = b"SSHKRL\n\0"
_ENCODED_KEY = re.compile(r"[ \t](AAAA[\w+/=]+)", re.ASCII)  # The type before it may be joined to any text.
_COMMENT_MARK = re.compile(r"##?|[# \t]+[ \t]")


def revocations_path(signers_path: str) -> str:
    """Return the path of the list for a file of signers, or "" if there is none. A broken link counts as a list."""
    path = signers_path + REVOKED_SUFFIX
    return path if os.path.lexists(path) else ""


def read_revocations(path: str, ssh_keygen: str, warn: Callable[[str], None] | None = None) -> bytes:
    """Return the list for the program `ssh_keygen`, or b"" if it is text without keys. Raises ConfigError.

    `warn` gets a text, which begins with the path, for each comment that has swallowed a key or would swallow the next.
    """
    with open_regular_file(path) as file:
        content = file.read(LIST_BYTES_MAX + 1)
    if len(content) > LIST_BYTES_MAX:
        raise ConfigError(f"{path}: is larger than {LIST_BYTES_MAX >> 20} MiB")
    if content.startswith(KRL_START):
        _validate_krl(path, ssh_keygen)
        return content
    keys = []
    lines = [line.strip(" \t\ufeff") for line in decode_text(content, path, "replace").splitlines()]
    for number, line in enumerate(lines, 1):
        if line[:1] not in ("", "#"):
            keys += _keys_on_line(line, f"{path}:{number}")
    if warn:
        for warning in islice(_comment_warnings(path, lines, set(keys), content.endswith(b"\n")), WARNINGS_MAX):
            warn(warning)
    return "".join(f"{format_key(key)}\n" for key in keys).encode()


def _comment_warnings(path: str, lines: list[str], revoked: set[bytes], ends_in_newline: bool) -> Iterator[str]:
    for number, line in enumerate(lines, 1):
        if not line.startswith("#"):
            continue
        for key in _swallowed_keys(line):
            if key not in revoked:
                yield (
                    f"{path}:{number}: the key {key_fingerprint(key)} is NOT revoked, because it is part of a comment; "
                    "move it to a line of its own, with # before it only if it should stay valid"
                )
        if number == len(lines) and not ends_in_newline:
            yield (
                f"{path}:{number}: this comment has no line break, so a key that is appended would not be revoked; "
                f"run: echo >>{quote(path)}"
            )


def _swallowed_keys(comment: str) -> Iterator[bytes]:
    """Yield the plain keys that follow other text in a comment."""
    for index, match in enumerate(_ENCODED_KEY.finditer(comment)):
        blob = decode_key(match[1])
        if index == 0 and _COMMENT_MARK.fullmatch(comment[: match.start()].rstrip().removesuffix(type_of(blob))):
            continue
        if is_complete(key := plain_key(blob)):
            yield key


def _keys_on_line(line: str, where: str) -> list[bytes]:
    """Return the plain keys that a line revokes, apart from DSA keys, which cannot sign anyway. Raises ConfigError."""
    blobs = [decode_key(encoded) for encoded in KEY_IN_TEXT.findall(line)]
    keys = [plain_key(blob) for blob in blobs if not type_of(blob).startswith("ssh-dss")]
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
