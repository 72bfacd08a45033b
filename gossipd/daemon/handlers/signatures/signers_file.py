"""Reads the file that a handler's `signers` names: public SSH keys, one on each line, as in authorized_keys.

A key counts only if its line begins with its type. Options restrict a key in ways that only sshd enforces, so ignoring
them would turn a key for backups into one for root. The file is never passed to ssh-keygen, whose own format reads an
option as the name of a signer. No message quotes the file, which may be a private key.

A certificate authority counts only in ssh-keygen's format, `PRINCIPALS cert-authority KEY`. With sshd's, a handler that
uses root's authorized_keys would trust all users of every authority in that file.
"""

from __future__ import annotations

import re
from dataclasses import dataclass, field

from gossipd.config.source import read_text
from gossipd.errors import ConfigError
from gossipd.model.signatures.ssh_keys import (
    CERTIFICATE_SUFFIX,
    FIELD_COUNTS,
    decode_key,
    format_key,
    is_complete,
    key_fingerprint,
    type_of,
)

COMMENT_CHARACTERS_MAX = 200  # A longer comment is cut, because it goes into the log and the script's environment.

TWO_KEYS = "has a second key; give each key its own line"
"""The only reason in `ignored_lines` that leaves a key of the line in effect, the first one."""

_BLANKS = re.compile(r"[ \t]+")
KEY_IN_TEXT = re.compile(r"(?:ssh|ecdsa|sk)-[\w@.-]{1,60}[ \t]+(AAAA[\w+/=]+)", re.ASCII)
_KEY_IN_LINE = re.compile(rf"(?:^|[ \t]){KEY_IN_TEXT.pattern}", re.ASCII)
_OPTION = r'(?:namespaces|valid-after|valid-before)="[^"\\\s]+"'  # ssh-keygen enforces these.
_AUTHORITY = re.compile(rf'("?)(?P<principals>[^\s"=]+)\1[ \t]+(?:{_OPTION},)*cert-authority(?:,{_OPTION})*[ \t]+')
_BLOCK_START = re.compile(r"-{4,5} ?BEGIN ")
_BLOCK_END = re.compile(r"-{4,5} ?END ")
_PRIVATE_KEY = "is a private key; use the public key, from the file that ends in .pub"


@dataclass(frozen=True, slots=True)
class Signer:
    """A key that may sign."""

    key: bytes  # This is the binary form (RFC 4253, section 6.6).
    comment: str  # For a certificate, this is its ID.
    principal: str  # ssh-keygen verifies a signature under this name,
    allowed_signers: str  # and with a file that has this text.

    @property
    def name(self) -> str:
        """The key's comment, or else its fingerprint."""
        return self.comment or key_fingerprint(self.key)


@dataclass(frozen=True, slots=True)
class Authority:
    """A key whose certificates may sign, if they have a principal that matches the comma-separated patterns."""

    key: bytes
    principals: str
    line: str  # This includes the options, but not the comment.


@dataclass(slots=True)
class SignersFile:
    """The keys in a file, and the reasons for which its other lines do not count."""

    path: str
    signers: dict[bytes, Signer] = field(default_factory=dict)
    authorities: list[Authority] = field(default_factory=list)
    ignored_lines: dict[int, str] = field(default_factory=dict)  # A reason follows the words "the line".
    ignored_keys: dict[bytes, int] = field(default_factory=dict)  # This has the line of each key that does not count.

    def require_signers(self) -> None:
        """Raise ConfigError, with the most likely cause, if no key counts."""
        if not self.signers and not self.authorities:
            causes = (f": line {number} {reason}" for number, reason in self.ignored_lines.items())
            raise ConfigError(f"{self.path}: has no usable key{next(causes, '')}")

    def explain_absence(self, key: bytes) -> str:
        """Return why `key`, which is not among the signers, may not sign."""
        subject = f"the key {key_fingerprint(key)}"
        if number := self.ignored_keys.get(key):
            return f"{subject} does not count: line {number} of {self.path} {self.ignored_lines[number]}"
        if self.authorities:
            return f"{subject} is not in {self.path}; --key selects another key, and --key cert your certificate"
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
    authority = _AUTHORITY.match(line)
    key_text = line[authority.end() :] if authority else line
    first_word, encoded, comment = [*_BLANKS.split(key_text, maxsplit=2), "", ""][:3]
    if first_word in FIELD_COUNTS:
        key = decode_key(encoded)
        if type_of(key) != first_word or not is_complete(key):
            file.ignored_lines[number] = "has an incomplete or damaged key; a key must be on one line"
            return
        if authority:
            file.authorities.append(Authority(key, authority["principals"], authority[0] + format_key(key)))
        else:
            file.signers.setdefault(key, Signer(key, clean_comment(comment), "signer", f"signer {format_key(key)}"))
        if second := KEY_IN_TEXT.search(comment):  # The key was appended to a file without a final newline.
            file.ignored_lines[number] = TWO_KEYS
            file.ignored_keys.setdefault(decode_key(second[1]), number)
        return
    match = _KEY_IN_LINE.search(line)
    if not match:
        is_private = line.startswith("PuTTY-User-Key-File")
        file.ignored_lines[number] = _PRIVATE_KEY if is_private else "is not a public SSH key"
        return
    if first_word.endswith(CERTIFICATE_SUFFIX):
        reason = "is a certificate; list its authority as PRINCIPALS cert-authority KEY, or its plain key"
    elif match.start() == 0:
        reason = "has a type of key that is not supported; use Ed25519, ECDSA or RSA"
    elif "cert-authority" in line[: match.start()]:
        reason = "has an authority that is not in the form PRINCIPALS cert-authority KEY"
    else:
        reason = "has options or other text before the key"
    file.ignored_lines[number] = reason
    if key := decode_key(match[1]):
        file.ignored_keys.setdefault(key, number)


def clean_comment(text: str) -> str:
    """Return a key's comment or a certificate's ID, as the log and a script may get it."""
    return "".join(char if char.isprintable() else " " for char in text[:COMMENT_CHARACTERS_MAX]).strip()
