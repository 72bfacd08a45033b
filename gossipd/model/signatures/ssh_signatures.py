"""Reads and rewrites the output of `ssh-keygen -Y sign` (OpenSSH, PROTOCOL.sshsig). Nothing here verifies it.

A signature names an *identity*, which is a plain key or a certificate, but does not cover it. It is therefore valid
with every identity of the key that has made it. gossipd lists further ones, the *alternatives*, in the reserved field,
which ssh-keygen ignores. They grant nothing new, as anyone could put them in the first one's place.
"""

from __future__ import annotations

import re
from base64 import b64decode, b64encode
from typing import NamedTuple

from gossipd.model.signatures.ssh_keys import join_fields, split_field

ARMORED_BYTES_MAX = 16384  # Members refuse a larger signature. With RSA-16384 and no alternatives it has 5.7 KB.
ALTERNATIVES_MAX = 8  # Each may cost a member runs of ssh-keygen. By default, sshd allows 6 attempts.

_BEGIN = b"-----BEGIN SSH SIGNATURE-----\n"
_END = b"\n-----END SSH SIGNATURE-----\n"
_ARMOR = re.compile(_BEGIN + rb"([A-Za-z0-9+/=\n]+)" + _END + b"?")
_LINE_BYTES = 70
_PREAMBLE = b"SSHSIG\0\0\0\1"  # the magic word and the version
_ALTERNATIVES_MARK = b"identities@gossipd"


class SshSignature(NamedTuple):
    """The fields of a signature. `rest` has the hash algorithm and the bare signature, still encoded."""

    identity: bytes
    namespace: bytes
    alternatives: tuple[bytes, ...]
    rest: bytes

    @property
    def bare(self) -> bytes:
        return split_field(split_field(self.rest)[1])[0]

    def under(self, identity: bytes, *alternatives: bytes) -> SshSignature:
        """Return the same signature with other identities."""
        return self._replace(identity=identity, alternatives=alternatives)

    def armored(self) -> bytes:
        reserved = join_fields(_ALTERNATIVES_MARK, *self.alternatives) if self.alternatives else b""
        encoded = b64encode(_PREAMBLE + join_fields(self.identity, self.namespace, reserved) + self.rest)
        lines = (encoded[start : start + _LINE_BYTES] for start in range(0, len(encoded), _LINE_BYTES))
        return _BEGIN + b"\n".join(lines) + _END


def parse_ssh_signature(armored: bytes) -> SshSignature | None:
    """Return the fields of a signature, or None if it names no identity. Alternatives beyond the limit are ignored."""
    match = _ARMOR.fullmatch(armored)
    try:
        blob = b64decode(match[1]) if match else b""
    except ValueError:
        return None
    identity, rest = split_field(blob[len(_PREAMBLE) :])
    if not (blob.startswith(_PREAMBLE) and identity):
        return None
    namespace, rest = split_field(rest)
    reserved, rest = split_field(rest)
    mark, listed = split_field(reserved)
    alternatives: list[bytes] = []
    while mark == _ALTERNATIVES_MARK and listed and len(alternatives) < ALTERNATIVES_MAX:
        alternative, listed = split_field(listed)
        alternatives.append(alternative)
    return SshSignature(identity, namespace, tuple(alternatives), rest)
