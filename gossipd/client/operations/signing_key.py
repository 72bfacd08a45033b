"""Selects the SSH key with which a query is signed."""

from __future__ import annotations

import os
import subprocess
from time import time
from typing import NamedTuple

from gossipd.client.operations.query_progress import AskingAgent, Report, reporting
from gossipd.client.operations.signing_errors import KeyNotInAgent, NoKey, UnusableKey
from gossipd.model.ssh_keys import CERTIFICATE_SUFFIX, decode_key, key_fingerprint, parse_certificate
from gossipd.text import to_text

AGENT_TIMEOUT_S = 10.0  # a forwarded agent hangs if its connection has broken
KEY_FILE_BYTES_MAX = 1 << 16  # how much of a key file is read to tell its kind
KEY_DIRECTORY = "~/.ssh"
USUAL_KEY_FILES = ("id_ed25519", "id_ecdsa", "id_rsa", "id_ed25519_sk", "id_ecdsa_sk")  # these come first in ~/.ssh
PUBLIC_KEY_PREFIXES = (b"ssh-", b"ecdsa-", b"sk-")
CERTIFICATE_FILE_SUFFIX = "-cert.pub"
CERTIFICATE = "cert"  # this name selects a certificate, and "cert:NAME" a particular one


class AgentKey:
    """A key or certificate in the agent, from a `line` of `ssh-add -L`. A certificate has its key's fingerprint."""

    def __init__(self, line: bytes) -> None:
        key_type, encoded, comment = [*to_text(line).split(maxsplit=2), "", "", ""][:3]
        key = decode_key(encoded)
        self.line = line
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
    """

    name: str
    public: bytes = b""
    may_use_agent: bool = True
    agent_keys: tuple[AgentKey, ...] = ()


class Agent(NamedTuple):
    """What the ssh-agent offers: its `keys` in the order of preference, and the `error` if there are none."""

    keys: list[AgentKey]
    error: str = ""
    responds: bool = True


def select_key(name: str, report: Report) -> SigningKey:
    """Return the key in the file `name`, or else the agent's key with that name. Raises NoKey or UnusableKey.

    Without a name, return the agent's first key, or else one in ~/.ssh.
    """
    agent = _ask_agent(report)
    key = _named_key(name, agent) if name else _default_key(agent)
    return key._replace(may_use_agent=key.may_use_agent and agent.responds, agent_keys=tuple(agent.keys))


def _default_key(agent: Agent) -> SigningKey:
    if agent.keys and not agent.keys[0].certificate:
        return SigningKey("the first key of the ssh-agent", agent.keys[0].line)
    if paths := _default_key_files():
        return SigningKey(paths[0])
    if agent.keys:
        return SigningKey("the certificate in the ssh-agent", agent.keys[0].line)
    raise NoKey(os.path.expanduser(KEY_DIRECTORY), agent.error)


def _named_key(name: str, agent: Agent) -> SigningKey:
    """Return the key for a private key, public key or certificate file, or for a name. Raises UnusableKey."""
    has_certificate = any(key.certificate and not key.has_expired for key in agent.keys)
    if name == CERTIFICATE and not os.path.isfile(name) and not has_certificate:
        name = _default_certificate_file(agent)
    path = os.path.expanduser(name)
    try:
        with open(path, "rb") as file:
            content = file.read(KEY_FILE_BYTES_MAX).lstrip()
    except OSError as error:  # a comment is often the path of the key on another machine
        return _key_in_agent(name, agent, f"{path}: {error.strerror}")
    if not content.startswith(PUBLIC_KEY_PREFIXES):
        if b"PRIVATE KEY-----" not in content:
            return _key_in_agent(name, agent, f"{path} is neither a private nor a public key in OpenSSH's format")
        return SigningKey(path)
    for key in agent.keys:
        if key.line.split()[:2] == content.split()[:2]:
            return SigningKey(path, key.line)
    is_certificate = to_text(content.split()[0]).endswith(CERTIFICATE_SUFFIX)
    private = path.removesuffix(CERTIFICATE_FILE_SUFFIX if is_certificate else ".pub")
    if private != path and os.path.isfile(private):
        # If the agent has the key of a certificate, ssh-keygen asks it for the certificate too, and fails.
        return SigningKey(path, may_use_agent=False) if is_certificate else SigningKey(private)
    if is_certificate:
        raise UnusableKey(
            path,
            f"{path} is a certificate, and {agent.error or 'the ssh-agent does not have it'}; save it as "
            f"KEY{CERTIFICATE_FILE_SUFFIX} beside its private key, from where ssh-add loads both",
        )
    raise KeyNotInAgent(path, agent.error)


def _key_in_agent(name: str, agent: Agent, file_error: str) -> SigningKey:
    """Return the agent's key with this name. Raises UnusableKey, which lists the agent's keys."""
    matches = [key for key in agent.keys if name.strip() in key.names]
    is_ambiguous = sum(not key.certificate for key in matches) > 1
    if matches and not is_ambiguous:
        return SigningKey(name, matches[0].line)
    if not agent.keys:
        raise UnusableKey(name, f"{file_error}, and {agent.error}")
    cause = f"{name} is the comment of several keys" if matches else f"{file_error}, and no key has that name"
    raise UnusableKey(name, f"{cause}; the ssh-agent has {', '.join(key.describe() for key in agent.keys)}")


def _ask_agent(report: Report) -> Agent:
    """Return the keys of the agent that SSH_AUTH_SOCK names. No other agent is looked for."""
    socket = os.environ.get("SSH_AUTH_SOCK", "")
    if not socket:
        return Agent([], "there is no ssh-agent (SSH_AUTH_SOCK is not set)", responds=False)
    dead = Agent([], f"the ssh-agent at {socket} does not respond", responds=False)
    try:
        with reporting(report, AskingAgent()):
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
    """Sort plain keys first, as earlier versions refuse certificates, and a renewed certificate before the old one."""
    return (key.has_expired, -key.certificate.valid_after, -key.certificate.serial) if key.certificate else ()


def _default_certificate_file(agent: Agent) -> str:
    """Return the path of the first certificate that is beside a key in ~/.ssh. Raises UnusableKey."""
    for path in _default_key_files():
        if os.path.isfile(path + CERTIFICATE_FILE_SUFFIX):
            return path + CERTIFICATE_FILE_SUFFIX
    cause = agent.error or "the ssh-agent has no certificate"
    if any(key.has_expired for key in agent.keys):
        cause = "the certificate in the ssh-agent has expired"
    raise UnusableKey(CERTIFICATE, f"{CERTIFICATE}: {cause}, and {KEY_DIRECTORY} has no id_*{CERTIFICATE_FILE_SUFFIX}")


def _default_key_files() -> list[str]:
    """Return the paths of the private keys named id_* in ~/.ssh, beginning with the usual ones."""
    directory = os.path.expanduser(KEY_DIRECTORY)
    try:
        others = sorted(name for name in os.listdir(directory) if name.startswith("id_") and not name.endswith(".pub"))
    except OSError:
        others = []
    paths = (os.path.join(directory, name) for name in (*USUAL_KEY_FILES, *others))
    return list(filter(os.path.isfile, paths))
