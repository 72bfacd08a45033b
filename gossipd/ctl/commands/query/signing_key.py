"""Selects the SSH key with which a query is signed, and explains why there is none."""

from __future__ import annotations

import os
import subprocess
from shlex import quote
from typing import NamedTuple

from gossipd.ctl.text.output import CommandFailed, Exit
from gossipd.ctl.text.progress import Progress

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
    """What the ssh-agent offers: the lines of its public `keys`, and the `problem` if there are none."""

    keys: list[bytes]
    problem: str = ""
    responds: bool = True


def cannot_sign(why: str) -> CommandFailed:
    """Return the exception that ends the command because there is no signature."""
    return CommandFailed(Exit.ERROR, f"cannot sign: {why}")


def select_key(option: str) -> SigningKey:
    """Return the key that --key or GOSSIPCTL_KEY names, or else the agent's first key, or else one in ~/.ssh.

    `option` is the value of --key, or "". Raises CommandFailed.
    """
    if path := option or os.environ.get("GOSSIPCTL_KEY", ""):
        return _named_key(os.path.expanduser(path), "--key" if option else "GOSSIPCTL_KEY")
    agent = _ask_agent()
    if agent.keys:
        return SigningKey("the first key of the ssh-agent", agent.keys[0])
    directory = os.path.expanduser("~/.ssh")
    if path := _default_key_file(directory):
        return SigningKey(path, may_use_agent=agent.responds)
    advice = sudo_advice() or "add a key with ssh-add, log in with ssh -A, or use --key FILE"
    raise cannot_sign(f"{agent.problem}, and {directory} has no key file id_*; {advice}")


def sudo_advice() -> str:
    """Return how to get at the user's agent if sudo has hidden it, and otherwise ""."""
    if "SUDO_USER" not in os.environ or os.environ.get("SSH_AUTH_SOCK"):
        return ""
    return (
        "sudo hides your agent: run sudo --preserve-env=SSH_AUTH_SOCK gossipctl, or join the group gossipctl and "
        "run it without sudo"
    )


def key_file_advice(path: str) -> str:
    """Return what is wrong with a private key file that ssh-keygen could not load, or "" if nothing is evident."""
    try:
        with open(path, "rb") as file:
            content = file.read(KEY_FILE_BYTES_MAX)
    except OSError:
        return ""
    if b"BEGIN OPENSSH PRIVATE KEY" not in content:
        if os.path.exists(f"{path}.pub"):
            return ""
        command = f"ssh-keygen -y -f {quote(path)} >{quote(path + '.pub')}"
        return f"a key in PEM format needs its public key beside it; use ssh-add, or run: {command}"
    if b"\r\n" in content:
        return "the file has Windows line endings (CRLF), which OpenSSH cannot read; remove these with: tr -d '\\r'"
    if not content.startswith(b"-----BEGIN"):
        return "the file has a byte order mark or other text before the key, which OpenSSH cannot read"
    if not content.endswith(b"\n"):
        return "the file lacks its final newline, without which OpenSSH cannot read it"
    return ""


def _named_key(path: str, source: str) -> SigningKey:
    """Return the key for a private or public key file. `source` says where the user has named it."""
    try:
        with open(path, "rb") as file:
            content = file.read(KEY_FILE_BYTES_MAX).lstrip()
    except OSError as error:
        raise cannot_sign(f"{source} {path}: {error.strerror}") from None
    if _is_certificate(content):
        raise cannot_sign(f"{source} {path} is a certificate, which members do not accept; name the key itself")
    if not content.startswith(PUBLIC_KEY_PREFIXES):
        if b"PRIVATE KEY-----" not in content:
            raise cannot_sign(f"{source} {path} is neither a private nor a public key in OpenSSH's format")
        return SigningKey(path, may_use_agent=_ask_agent().responds)
    agent = _ask_agent()
    for line in agent.keys:
        if line.split()[:2] == content.split()[:2]:
            return SigningKey(path, line)
    private = path.removesuffix(".pub")
    if private != path and os.path.isfile(private):
        return SigningKey(private, may_use_agent=agent.responds)
    advice = sudo_advice() or "add it with ssh-add, or name the private key"
    raise cannot_sign(
        f"{source} {path} is a public key, and {agent.problem or 'the ssh-agent does not have it'}; {advice}"
    )


def _ask_agent() -> Agent:
    """Return the keys of the agent that SSH_AUTH_SOCK names, without certificates. No other agent is looked for."""
    socket = os.environ.get("SSH_AUTH_SOCK", "")
    if not socket:
        return Agent([], "there is no ssh-agent (SSH_AUTH_SOCK is not set)", responds=False)
    dead = Agent([], f"the ssh-agent at {socket} does not respond", responds=False)
    try:
        with Progress(lambda: "waiting for the ssh-agent"):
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
