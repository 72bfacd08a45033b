"""Selects the SSH key with which a query is signed, and finds its certificates in the agent and in files.

Members try the selected identity first, and then the alternatives (model/signatures/ssh_signatures.py).
"""

from __future__ import annotations

import os
import subprocess
from glob import glob
from time import time
from typing import NamedTuple

from gossipd.base.text import to_text
from gossipd.client.operations.query_progress import Observer, Step
from gossipd.client.operations.signing_errors import KeyNotInAgent, NoKey, UnusableKey
from gossipd.model.signatures.ssh_keys import (
    CERTIFICATE_SUFFIX,
    decode_key,
    key_fingerprint,
    parse_certificate,
    plain_key,
    public_part,
)
from gossipd.model.signatures.statement import CLOCK_SKEW_S

AGENT_TIMEOUT_S = 10.0  # a forwarded agent hangs if its connection has broken
KEY_FILE_BYTES_MAX = 1 << 16  # how much of a key file is read to tell its kind
KEY_DIRECTORY = "~/.ssh"
USUAL_KEY_FILES = ("id_ed25519", "id_ecdsa", "id_rsa", "id_ed25519_sk", "id_ecdsa_sk")  # these come first in ~/.ssh
PUBLIC_KEY_PREFIXES = (b"ssh-", b"ecdsa-", b"sk-")
CERTIFICATE_FILE_SUFFIX = "-cert.pub"
CERTIFICATE = "cert"  # this name selects a certificate, and "cert:NAME" a particular one


class AgentKey:
    """A key or certificate from a `line` of `ssh-add -L` or of a file. A certificate has its key's fingerprint."""

    def __init__(self, line: bytes) -> None:
        key_type, encoded, comment = [*to_text(line).split(maxsplit=2), "", "", ""][:3]
        key = decode_key(encoded)
        self.line = line
        self.blob = key
        self.comment = comment.strip()
        self.certificate = parse_certificate(key)
        self.is_usable = self.certificate is not None or not key_type.endswith(CERTIFICATE_SUFFIX)
        self.fingerprint = key_fingerprint(self.certificate.key if self.certificate else key)

    @property
    def names(self) -> list[str]:
        names = [self.fingerprint, self.fingerprint.removeprefix("SHA256:"), self.comment]
        if self.certificate:
            names.append(self.certificate.key_id)
            names += [CERTIFICATE, *(f"{CERTIFICATE}:{name}" for name in names)]
        return names

    @property
    def has_expired(self) -> bool:
        return self.certificate is not None and self.certificate.valid_before <= time()

    @property
    def is_hopeless(self) -> bool:
        """Whether this is a certificate that members refuse, whichever authorities they trust."""
        if not (certificate := self.certificate):
            return False
        is_current = not self.has_expired and certificate.valid_after <= time() + CLOCK_SKEW_S
        return not (is_current and certificate.is_for_user) or bool(certificate.critical_options)

    def describe(self, separator: str = " ") -> str:
        """Return a name that selects this key, followed by its comment or the ID of the certificate."""
        if self.certificate:
            remark = " (expired)" if self.has_expired else ""
            return f"{CERTIFICATE}:{self.fingerprint}{separator}{self.certificate.key_id}{remark}"
        return f"{self.fingerprint}{separator}{self.comment}".strip()


class SigningKey(NamedTuple):
    """A key in the agent, if `public` is its line, and otherwise the private key or certificate in the file `name`.

    `may_use_agent` is False if ssh-keygen must not look for the file's key in the agent.
    `agent_keys` are those among which the user can choose.
    `stand_in` is the line under which the agent has the file's key. It is tried first, as it needs no passphrase.
    `identity` is what the signature must name, if ssh-keygen may name another identity of the same key.
    `certificates` are offered too, as far as they are for the key that has signed.
    """

    name: str
    public: bytes = b""
    may_use_agent: bool = True
    agent_keys: tuple[AgentKey, ...] = ()
    stand_in: bytes = b""
    identity: bytes = b""
    certificates: tuple[bytes, ...] = ()

    @property
    def selected_identity(self) -> bytes:
        """The plain key or certificate that signs, or b"" if that is left to ssh-keygen."""
        return self.identity or AgentKey(self.public).blob

    def identities_of(self, plain: bytes) -> list[bytes]:
        """Return a plain key, followed by those of the `certificates` that are for it."""
        return [identity for identity in dict.fromkeys([plain, *self.certificates]) if plain_key(identity) == plain]

    @property
    def certificate_file(self) -> str:
        return _certificate_beside(self.name)


class Agent(NamedTuple):
    """What the ssh-agent offers: its `keys` in the order of preference, and the `error` if there are none."""

    keys: list[AgentKey]
    error: str = ""
    responds: bool = True


def select_key(name: str, observer: Observer) -> SigningKey:
    """Return the key in the file `name`, or else the agent's key with that name. Raises NoKey or UnusableKey.

    Without a name, return the agent's first key, or else one in ~/.ssh.
    """
    agent = _ask_agent(observer)
    key = _named_key(name, agent) if name else _default_key(agent)
    if name in ("", CERTIFICATE) or not parse_certificate(key.selected_identity):
        # A user who names one certificate does not want to act under another.
        found = [*agent.keys, *map(_public_file, [key.certificate_file, *_certificate_files()])]
        key = key._replace(certificates=tuple(each.blob for each in sorted(found, key=_preference) if each.certificate))
    return key._replace(may_use_agent=key.may_use_agent and agent.responds, agent_keys=tuple(agent.keys))


def offered_identities(key: SigningKey) -> list[bytes]:
    """Return the key and certificates that a signature will offer, in their order. Raises UnusableKey."""
    first = key.selected_identity or _public_key_of(key.name)
    if not first:
        raise UnusableKey(f"{key.name} has no .pub file beside it; create one with ssh-keygen -y")
    return [*dict.fromkeys([first, *key.identities_of(plain_key(first))])]


def _default_key(agent: Agent) -> SigningKey:
    if agent.keys and not agent.keys[0].certificate:
        return SigningKey("the first key of the ssh-agent", agent.keys[0].line)
    if paths := _default_key_files():
        return _private_file_key(paths[0], agent)
    if agent.keys:
        return SigningKey("the certificate in the ssh-agent", agent.keys[0].line)
    raise NoKey(os.path.expanduser(KEY_DIRECTORY), agent.error)


def _named_key(name: str, agent: Agent) -> SigningKey:
    """Return the key for a private key, public key or certificate file, or for a name. Raises UnusableKey."""
    has_certificate = any(key.certificate and not key.is_hopeless for key in agent.keys)
    if name == CERTIFICATE and not os.path.isfile(name) and not has_certificate:
        name = _default_certificate_file(agent)
    path = os.path.expanduser(name)
    try:
        with open(path, "rb") as file:
            content = file.read(KEY_FILE_BYTES_MAX).lstrip()
    except OSError as error:  # a comment is often the path of the key on another machine
        if not any(name.strip() in key.names for key in agent.keys):
            for public in (f"{path}.pub", _certificate_beside(path)):
                if line := _line_in_agent(_public_file(public).blob, agent):
                    return SigningKey(path, line)
        return _key_in_agent(name, agent, f"{path}: {error.strerror}")
    if not content.startswith(PUBLIC_KEY_PREFIXES):
        if b"PRIVATE KEY-----" not in content:
            return _key_in_agent(name, agent, f"{path} is neither a private nor a public key in OpenSSH's format")
        return _private_file_key(path, agent)
    for key in agent.keys:
        if key.line.split()[:2] == content.split()[:2]:
            return SigningKey(path, key.line)
    is_certificate = to_text(content.split()[0]).endswith(CERTIFICATE_SUFFIX)
    private = path.removesuffix(CERTIFICATE_FILE_SUFFIX if is_certificate else ".pub")
    identity = AgentKey(content).blob
    line = _line_in_agent(identity, agent)
    if private != path and os.path.isfile(private):
        if not is_certificate:
            return _private_file_key(private, agent)
        # If the agent has the key of a certificate, ssh-keygen asks it for the certificate too, and fails.
        return SigningKey(path, may_use_agent=False, stand_in=line, identity=identity)
    if line:
        return SigningKey(path, line, identity=identity)
    if not is_certificate:
        raise KeyNotInAgent(path, agent.error)
    if private := _default_file_with(identity):
        return SigningKey(private, identity=identity)
    raise UnusableKey(
        f"{path} is a certificate, and {agent.error or 'the ssh-agent does not have its key'}; add the key with "
        f"ssh-add, or save the certificate as KEY{CERTIFICATE_FILE_SUFFIX} beside its private key",
    )


def _private_file_key(path: str, agent: Agent) -> SigningKey:
    """Return the key in a private key file. ssh-keygen finds it in the agent, unless that has only a certificate."""
    identity = _public_key_of(path)
    line = _line_in_agent(identity, agent)
    return SigningKey(path, stand_in=line, identity=identity) if AgentKey(line).certificate else SigningKey(path)


def _line_in_agent(identity: bytes, agent: Agent) -> bytes:
    """Return a line under which the agent has the private key for a plain key or certificate, or b""."""
    return next((key.line for key in agent.keys if identity and plain_key(key.blob) == plain_key(identity)), b"")


def _default_file_with(identity: bytes) -> str:
    """Return the path of the default key file that has the private key for a certificate, or ""."""
    return next((path for path in _default_key_files() if identity and _public_key_of(path) == plain_key(identity)), "")


def _key_in_agent(name: str, agent: Agent, file_error: str) -> SigningKey:
    """Return the agent's key with this name. Raises UnusableKey, which lists the agent's keys."""
    matches = [key for key in agent.keys if name.strip() in key.names]
    is_ambiguous = sum(not key.certificate for key in matches) > 1
    if matches and not is_ambiguous:
        return SigningKey(name, matches[0].line)
    if not agent.keys:
        raise UnusableKey(f"{file_error}, and {agent.error}")
    cause = f"{name} is the comment of several keys" if matches else f"{file_error}, and no key has that name"
    raise UnusableKey(f"{cause}; the ssh-agent has {', '.join(key.describe() for key in agent.keys)}")


def _ask_agent(observer: Observer) -> Agent:
    """Return the keys of the agent that SSH_AUTH_SOCK names. No other agent is looked for."""
    socket = os.environ.get("SSH_AUTH_SOCK", "")
    if not socket:
        return Agent([], "there is no ssh-agent (SSH_AUTH_SOCK is not set)", responds=False)
    dead = Agent([], f"the ssh-agent at {socket} does not respond", responds=False)
    try:
        with observer.during(Step.ASKING_AGENT):
            listed = subprocess.run(
                ["ssh-add", "-L"], stdin=subprocess.DEVNULL, capture_output=True, timeout=AGENT_TIMEOUT_S, check=False
            )
    except subprocess.TimeoutExpired:
        return dead
    except OSError as error:
        return Agent([], f"ssh-add cannot be run ({error.strerror})")
    if listed.returncode > 1 or (listed.returncode and listed.stderr):  # 1 alone means that it has no keys
        return dead
    lines = listed.stdout.splitlines() if listed.returncode == 0 else []
    keys = sorted((key for key in map(AgentKey, lines) if key.is_usable), key=_preference)
    return Agent(keys, "" if keys else "the ssh-agent has no keys")


def _preference(key: AgentKey) -> tuple[int, ...]:
    """Sort plain keys first, which do not expire, and a renewed certificate before the old one."""
    if not key.certificate:
        return ()
    return key.has_expired, key.is_hopeless, -key.certificate.valid_after, -key.certificate.serial


def _default_certificate_file(agent: Agent) -> str:
    """Return the path of a certificate in ~/.ssh whose key is at hand, preferably a valid one. Raises UnusableKey.

    Without any, return CERTIFICATE if the agent has one that has not expired, so that members say what it lacks.
    """
    paths = list(filter(os.path.isfile, map(_certificate_beside, _default_key_files())))
    for path in _certificate_files():
        identity = _public_file(path).blob
        if _line_in_agent(identity, agent) or _default_file_with(identity):
            paths.append(path)
    if paths:
        return min(paths, key=lambda path: _public_file(path).is_hopeless)
    if any(key.certificate and not key.has_expired for key in agent.keys):
        return CERTIFICATE
    cause = agent.error or "the ssh-agent has no certificate"
    if any(key.has_expired for key in agent.keys):
        cause = "the certificate in the ssh-agent has expired"
    raise UnusableKey(f"{CERTIFICATE}: {cause}, and {KEY_DIRECTORY} has no id_*{CERTIFICATE_FILE_SUFFIX} for your keys")


def _default_key_files() -> list[str]:
    """Return the paths of the private keys named id_* in ~/.ssh, beginning with the usual ones."""
    paths = (path for pattern in (*USUAL_KEY_FILES, "id_*") for path in _key_directory_files(pattern))
    return [path for path in paths if not path.endswith(".pub")]


def _certificate_files() -> list[str]:
    return _key_directory_files(f"*{CERTIFICATE_FILE_SUFFIX}")


def _certificate_beside(path: str) -> str:
    return path.removesuffix(".pub") + CERTIFICATE_FILE_SUFFIX


def _key_directory_files(pattern: str) -> list[str]:
    """Return the sorted paths of the files in ~/.ssh whose names match a wildcard pattern."""
    directory = os.path.expanduser(KEY_DIRECTORY)
    paths = (os.path.join(directory, name) for name in glob(pattern, root_dir=directory, include_hidden=True))
    return sorted(filter(os.path.isfile, paths))


def _public_key_of(private_path: str) -> bytes:
    return public_part(_read(private_path)) or _public_file(f"{private_path}.pub").blob


def _public_file(path: str) -> AgentKey:
    """Return the public key or certificate in a file. Its `blob` is empty if there is none."""
    return AgentKey(_read(path))


def _read(path: str) -> bytes:
    """Return the start of a regular file, or b"" if it cannot be read."""
    if not os.path.isfile(path):
        return b""
    try:
        with open(path, "rb") as file:
            return file.read(KEY_FILE_BYTES_MAX)
    except OSError:
        return b""
