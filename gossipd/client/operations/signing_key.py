"""Selects the SSH key with which a query is signed."""

from __future__ import annotations

import os
import subprocess
from typing import NamedTuple

from gossipd.client.operations.query_progress import AskingAgent, Report, reporting
from gossipd.client.operations.signing_errors import KeyNotInAgent, NoKey, UnusableKey

AGENT_TIMEOUT_S = 10.0  # a forwarded agent hangs if its connection has broken
KEY_FILE_BYTES_MAX = 1 << 16  # how much of a key file is read to tell its kind
USUAL_KEY_FILES = ("id_ed25519", "id_ecdsa", "id_rsa", "id_ed25519_sk", "id_ecdsa_sk")  # these come first in ~/.ssh
PUBLIC_KEY_PREFIXES = (b"ssh-", b"ecdsa-", b"sk-")
CERTIFICATE_SUFFIX = b"-cert-v01@openssh.com"


class SigningKey(NamedTuple):
    """A key in the agent, if `public` is the line of its public key, and otherwise the private key in the file `name`.

    `may_use_agent` is False if ssh-keygen must not look for the file's key in the agent, which does not respond.
    """

    name: str
    public: bytes = b""
    may_use_agent: bool = True


class Agent(NamedTuple):
    """What the ssh-agent offers: the lines of its public `keys`, and the `error` if there are none."""

    keys: list[bytes]
    error: str = ""
    responds: bool = True


def select_key(path: str, report: Report) -> SigningKey:
    """Return the key for the file `path`. If that is "", return the agent's first key, or else one in ~/.ssh.

    Raises NoKey or UnusableKey.
    """
    if path:
        return _named_key(os.path.expanduser(path), report)
    agent = _ask_agent(report)
    if agent.keys:
        return SigningKey("the first key of the ssh-agent", agent.keys[0])
    directory = os.path.expanduser("~/.ssh")
    if path := _default_key_file(directory):
        return SigningKey(path, may_use_agent=agent.responds)
    raise NoKey(directory, agent.error)


def _named_key(path: str, report: Report) -> SigningKey:
    """Return the key for a private or public key file. Raises UnusableKey."""
    try:
        with open(path, "rb") as file:
            content = file.read(KEY_FILE_BYTES_MAX).lstrip()
    except OSError as error:
        raise UnusableKey(path, f"{path}: {error.strerror}") from None
    if _is_certificate(content):
        raise UnusableKey(path, f"{path} is a certificate, which members do not accept; name the key itself")
    if not content.startswith(PUBLIC_KEY_PREFIXES):
        if b"PRIVATE KEY-----" not in content:
            raise UnusableKey(path, f"{path} is neither a private nor a public key in OpenSSH's format")
        return SigningKey(path, may_use_agent=_ask_agent(report).responds)
    agent = _ask_agent(report)
    for line in agent.keys:
        if line.split()[:2] == content.split()[:2]:
            return SigningKey(path, line)
    private = path.removesuffix(".pub")
    if private != path and os.path.isfile(private):
        return SigningKey(private, may_use_agent=agent.responds)
    raise KeyNotInAgent(path, agent.error)


def _ask_agent(report: Report) -> Agent:
    """Return the keys of the agent that SSH_AUTH_SOCK names, without certificates. No other agent is looked for."""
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
    if keys := [line for line in lines if not _is_certificate(line)]:
        return Agent(keys)
    if lines:
        return Agent([], "the ssh-agent has only certificates, which members do not accept")
    return Agent([], "the ssh-agent has no keys")


def _is_certificate(line: bytes) -> bool:
    return line.partition(b" ")[0].endswith(CERTIFICATE_SUFFIX)


def _default_key_file(directory: str) -> str:
    """Return the path of the first private key named id_* in `directory`, or "" if there is none."""
    try:
        others = sorted(name for name in os.listdir(directory) if name.startswith("id_") and not name.endswith(".pub"))
    except OSError:
        others = []
    paths = (os.path.join(directory, name) for name in (*USUAL_KEY_FILES, *others))
    return next(filter(os.path.isfile, paths), "")
