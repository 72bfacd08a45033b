"""Reads public SSH keys and certificates in their binary form (RFC 4253, section 6.6; OpenSSH, PROTOCOL.certkeys).

Nothing here verifies a signature, which is left to ssh-keygen. The package cryptography is not used, because the
version in Debian 12 does not read the fields of a certificate.
"""

from __future__ import annotations

from base64 import b64decode, b64encode
from hashlib import sha256
from typing import NamedTuple

from gossipd.base.text import to_text

CERTIFICATE_SUFFIX = "-cert-v01@openssh.com"
FIELD_COUNTS = {
    "ssh-ed25519": 2,
    "ssh-rsa": 3,
    "ecdsa-sha2-nistp256": 3,
    "ecdsa-sha2-nistp384": 3,
    "ecdsa-sha2-nistp521": 3,
    "sk-ssh-ed25519@openssh.com": 3,
    "sk-ecdsa-sha2-nistp256@openssh.com": 4,
}
"""The supported types of keys, each with the number of length-prefixed fields in its binary form."""

_CERTIFIED_TYPES = {name.partition("@")[0] + CERTIFICATE_SUFFIX: name for name in FIELD_COUNTS}
_LENGTH_BYTES = 4
_USER_CERTIFICATE = 1
_PRIVATE_KEY_START = b"openssh-key-v1\0"


class Certificate(NamedTuple):
    """What a certificate claims. `key` and `authority` are plain keys, and the times are in seconds since 1970."""

    key: bytes
    serial: int
    is_for_user: bool
    key_id: str
    principals: list[str]
    valid_after: int
    valid_before: int
    critical_options: list[str]  # only their names
    authority: bytes
    signature_algorithm: str = ""  # that of the authority's signature, such as "rsa-sha2-512"


class _Reader:
    """Takes values from the start of `rest`. Its methods raise ValueError if the data is cut off."""

    def __init__(self, data: bytes) -> None:
        self.rest = data

    def _take(self, size: int) -> bytes:
        if size > len(self.rest):
            raise ValueError("the data is cut off")
        value, self.rest = self.rest[:size], self.rest[size:]
        return value

    def integer(self, size: int) -> int:
        return int.from_bytes(self._take(size), "big")

    def field(self) -> bytes:
        return self._take(self.integer(_LENGTH_BYTES))

    def texts(self) -> list[str]:
        """Take a field that consists of further fields."""
        inner = _Reader(self.field())
        texts = []
        while inner.rest:
            texts.append(to_text(inner.field()))
        return texts


def parse_certificate(blob: bytes) -> Certificate | None:
    """Return the fields of a certificate, or None if `blob` is no complete certificate for a supported type of key."""
    reader = _Reader(blob)
    try:
        plain_type = _CERTIFIED_TYPES[to_text(reader.field())]
        _nonce = reader.field()
        key_fields = [plain_type.encode(), *(reader.field() for _ in range(FIELD_COUNTS[plain_type] - 1))]
        certificate = Certificate(
            key=join_fields(*key_fields),
            serial=reader.integer(8),
            is_for_user=reader.integer(4) == _USER_CERTIFICATE,
            key_id=to_text(reader.field()),
            principals=reader.texts(),
            valid_after=reader.integer(8),
            valid_before=reader.integer(8),
            critical_options=reader.texts()[::2],
            authority=b"",
        )
        _extensions, _reserved, authority, signature = (reader.field() for _ in range(4))
    except (KeyError, ValueError):
        return None
    return None if reader.rest else certificate._replace(authority=authority, signature_algorithm=type_of(signature))


def plain_key(blob: bytes) -> bytes:
    """Return the key that `blob` certifies, or `blob` itself if it is no certificate."""
    return certificate.key if (certificate := parse_certificate(blob)) else blob


def public_part(private_file: bytes) -> bytes:
    """Return the public key in a private key file, which is never encrypted (OpenSSH, PROTOCOL.key), or else b""."""
    blob = decode_key(to_text(b"".join(private_file.strip().splitlines()[1:-1])))
    if not blob.startswith(_PRIVATE_KEY_START):
        return b""
    rest = blob.removeprefix(_PRIVATE_KEY_START)
    for _ in ("cipher", "key derivation", "its options"):
        _, rest = split_field(rest)
    return split_field(rest[_LENGTH_BYTES:])[0]  # The number of keys comes first.


def join_fields(*fields: bytes) -> bytes:
    """Return the strings, each after its length."""
    return b"".join(len(field).to_bytes(_LENGTH_BYTES, "big") + field for field in fields)


def split_field(data: bytes) -> tuple[bytes, bytes]:
    """Return the length-prefixed string at the start of `data` and what follows it. Both are empty if it is cut off."""
    reader = _Reader(data)
    try:
        return reader.field(), reader.rest
    except ValueError:
        return b"", b""


def type_of(key: bytes) -> str:
    """Return the name of a key's type, such as "ssh-rsa"."""
    return to_text(split_field(key)[0])


def is_complete(key: bytes) -> bool:
    """Return True if `key` is a plain key of a supported type, with all the fields of that type and nothing else."""
    fields = []
    for _ in range(FIELD_COUNTS.get(type_of(key), 0)):
        value, key = split_field(key)
        fields.append(value)
    return bool(fields) and all(fields) and not key


def decode_key(encoded: str) -> bytes:
    """Decode base64, or return b"" if it is invalid."""
    try:
        return b64decode(encoded, validate=True)
    except ValueError:
        return b""


def format_key(key: bytes) -> str:
    """Return a key as it is written in a file, without a comment."""
    return f"{type_of(key)} {b64encode(key).decode()}"


def key_fingerprint(key: bytes) -> str:
    """Return the fingerprint of a plain key, as `ssh-add -l` shows it."""
    return "SHA256:" + b64encode(sha256(key).digest()).decode().rstrip("=")
