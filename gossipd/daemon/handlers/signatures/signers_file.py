"""Reads the file that a handler's `signers` names: public SSH keys, one on each line, as in authorized_keys.

A line counts only if it begins with the type of a plain key. Options restrict a key in ways that only sshd enforces, so
ignoring them would turn a key for backups into one for root. The file is never passed to ssh-keygen, whose own format
reads an option as the name of a signer. No message quotes the file, which may be a private key.
"""

from __future__ import annotations

import re
from base64 import b64decode, b64encode
from dataclasses import dataclass, field
from hashlib import sha256

from gossipd.config.source import read_text
from gossipd.errors import ConfigError

COMMENT_CHARACTERS_MAX = 200  # A longer comment is cut, because it goes into the log and the script's environment.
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

TWO_KEYS = "has a second key; give each key its own line"
"""The only reason in `ignored_lines` that leaves a key of the line in effect, the first one."""

_LENGTH_BYTES = 4
_BLANKS = re.compile(r"[ \t]+")
_KEY_IN_COMMENT = re.compile(r"(?:ssh|ecdsa|sk)-[\w@.-]{1,60}[ \t]+(AAAA[\w+/=]+)", re.ASCII)
_KEY_IN_LINE = re.compile(rf"(?:^|[ \t]){_KEY_IN_COMMENT.pattern}", re.ASCII)
_BLOCK_START = re.compile(r"-{4,5} ?BEGIN ")
_BLOCK_END = re.compile(r"-{4,5} ?END ")
_PRIVATE_KEY = "is a private key; use the public key, from the file that ends in .pub"


@dataclass(frozen=True, slots=True)
class Signer:
    """A key that may sign."""

    key_type: str
    key: bytes  # This is the binary form (RFC 4253, section 6.6).
    comment: str

    @property
    def name(self) -> str:
        """The key's comment, or else its fingerprint."""
        return self.comment or key_fingerprint(self.key)


@dataclass(slots=True)
class SignersFile:
    """The keys in a file, and the reasons for which its other lines do not count."""

    path: str
    signers: dict[bytes, Signer] = field(default_factory=dict)
    ignored_lines: dict[int, str] = field(default_factory=dict)  # A reason follows the words "the line".
    ignored_keys: dict[bytes, int] = field(default_factory=dict)  # This has the line of each key that does not count.

    def require_signers(self) -> None:
        """Raise ConfigError, with the most likely cause, if no key counts."""
        if not self.signers:
            causes = (f": line {number} {reason}" for number, reason in self.ignored_lines.items())
            raise ConfigError(f"{self.path}: has no usable key{next(causes, '')}")

    def explain_absence(self, key: bytes) -> str:
        """Return why `key`, which is not among the signers, may not sign."""
        subject = f"the key {key_fingerprint(key)}"
        if number := self.ignored_keys.get(key):
            return f"{subject} does not count: line {number} of {self.path} {self.ignored_lines[number]}"
        if split_field(key)[0].endswith(CERTIFICATE_SUFFIX.encode()):
            return "the query was signed with a certificate, which does not count; choose a plain key with --key"
        lines_of_other_keys = set(self.ignored_keys.values())
        for number, reason in self.ignored_lines.items():
            if number not in lines_of_other_keys:  # The line may be a damaged copy of this key.
                return f"{subject} is not in {self.path}, whose line {number} {reason}"
        return f"{subject} is not in {self.path}; --key selects another key"


def read_signers(path: str) -> SignersFile:
    """Read and parse a file of signers. Raises ConfigError if it is not a readable text file of at most 1 MiB."""
    text = read_text(path, errors="replace")
    file = SignersFile(path)
    in_block = False
    # Where sshd sees one line, so must this parser, or the rest of a comment could become a key.
    for number, raw_line in enumerate(text.split("\n"), 1):
        line = raw_line.strip(" \t\r\ufeff")
        if in_block:
            in_block = not _BLOCK_END.match(line)
        elif _BLOCK_START.match(line):
            in_block = True
            other_format = "is not in OpenSSH's one-line format; convert the key with ssh-keygen -i"
            file.ignored_lines[number] = _PRIVATE_KEY if "PRIVATE" in line else other_format
        elif line and not line.startswith("#"):
            _add_line(file, number, line)
    return file


def _add_line(file: SignersFile, number: int, line: str) -> None:
    """Add the key on a line to the signers, or record why it does not count."""
    first_word, encoded, comment = [*_BLANKS.split(line, maxsplit=2), "", ""][:3]
    if first_word in FIELD_COUNTS:
        key = _decode(encoded)
        if _is_complete(key, first_word):
            printable = "".join(char if char.isprintable() else " " for char in comment[:COMMENT_CHARACTERS_MAX])
            file.signers.setdefault(key, Signer(first_word, key, printable.strip()))
            if second := _KEY_IN_COMMENT.search(comment):  # The key was appended to a file without a final newline.
                file.ignored_lines[number] = TWO_KEYS
                file.ignored_keys.setdefault(_decode(second[1]), number)
        else:
            file.ignored_lines[number] = "has an incomplete or damaged key; a key must be on one line"
        return
    match = _KEY_IN_LINE.search(line)
    if not match:
        is_private = line.startswith("PuTTY-User-Key-File")
        file.ignored_lines[number] = _PRIVATE_KEY if is_private else "is not a public SSH key"
        return
    if first_word.endswith(CERTIFICATE_SUFFIX):
        reason = "is a certificate, and only plain keys are supported"
    elif match.start() == 0:
        reason = "has a type of key that is not supported; use Ed25519, ECDSA or RSA"
    elif "cert-authority" in line[: match.start()]:
        reason = "has the option cert-authority, and certificates are not supported"
    else:
        reason = "has options or other text before the key"
    file.ignored_lines[number] = reason
    if key := _decode(match[1]):
        file.ignored_keys.setdefault(key, number)


def _decode(encoded: str) -> bytes:
    """Decode base64, or return b"" if it is invalid."""
    try:
        return b64decode(encoded, validate=True)
    except ValueError:
        return b""


def _is_complete(key: bytes, key_type: str) -> bool:
    """Return True if `key` is of this type, and has all the fields of that type and nothing else."""
    fields = []
    for _ in range(FIELD_COUNTS[key_type]):
        value, key = split_field(key)
        fields.append(value)
    return fields[0] == key_type.encode() and all(fields) and not key


def split_field(data: bytes) -> tuple[bytes, bytes]:
    """Return the length-prefixed string at the start of `data` and what follows it. Both are empty if it is cut off."""
    end = _LENGTH_BYTES + int.from_bytes(data[:_LENGTH_BYTES], "big")
    return (data[_LENGTH_BYTES:end], data[end:]) if end <= len(data) else (b"", b"")


def key_fingerprint(key: bytes) -> str:
    """Return the fingerprint of a key, as `ssh-add -l` shows it."""
    return "SHA256:" + b64encode(sha256(key).digest()).decode().rstrip("=")
