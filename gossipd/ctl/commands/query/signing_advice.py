"""Tells the user why a query cannot be signed and what to do about it, or which keys to try after a refusal."""

from __future__ import annotations

import os
from shlex import quote

from gossipd.base.text import printable
from gossipd.client.operations.signing_errors import (
    KeygenFailed,
    KeygenMissing,
    KeyNotInAgent,
    NoKey,
    SignedQueryTooLarge,
    SigningError,
    UnusableKey,
)
from gossipd.client.operations.signing_key import KEY_FILE_BYTES_MAX, SigningKey
from gossipd.ctl.text.output import INDENT, CommandFailed, Exit, warn, write_error

Advice = tuple[str, str]  # the prose, and the command that follows it or ""


def signing_failure(error: SigningError, key_source: str) -> CommandFailed:
    """Return the exception that ends the command. `key_source` is the option or variable that names a key file."""
    if isinstance(error, SignedQueryTooLarge):
        return CommandFailed(Exit.ERROR, str(error))
    text = f"cannot sign: {key_source} {error}" if isinstance(error, UnusableKey) else f"cannot sign: {error}"
    if advice := _advice(error):
        prose, command = advice
        return CommandFailed(Exit.ERROR, f"{text}; {prose}", command)
    return CommandFailed(Exit.ERROR, text)


def list_keys(key: SigningKey) -> None:
    """Write which key has signed a refused query, and the values that --key could have instead, if there are any."""
    used = key.selected_identity
    lines = [each.describe("  # ") + (" (used)" if each.blob == used else "") for each in key.agent_keys]
    if os.path.isfile(key.certificate_file):
        lines.append(quote(key.certificate_file))
    if lines:
        warn(f"signed with {key.name}; you have these keys:")
        write_error("".join(f"{INDENT}--key {printable(line)}\n" for line in lines))


def _advice(error: SigningError) -> Advice | None:
    match error:
        case NoKey():
            return _sudo_advice() or ("add a key with ssh-add, log in with ssh -A, or use --key FILE", "")
        case KeyNotInAgent():
            return _sudo_advice() or ("add it with ssh-add, or name the private key", "")
        case UnusableKey():
            return _sudo_advice()
        case KeygenMissing():
            return "it is in the package openssh-client (on Fedora, openssh)", ""
        case KeygenFailed():
            advice = (_key_file_advice(error.key_file) if error.key_file else None) or _sudo_advice()
            if advice is None and error.needs_terminal:
                return "without a terminal for the passphrase, add the key to an ssh-agent", ""
            return advice
    return None


def _sudo_advice() -> Advice | None:
    """Return how to get at the user's agent, if sudo has hidden it."""
    if "SUDO_USER" not in os.environ or os.environ.get("SSH_AUTH_SOCK"):
        return None
    return (
        "sudo hides your agent: join the group gossipctl and do without sudo, or run:",
        "sudo --preserve-env=SSH_AUTH_SOCK gossipctl",
    )


def _key_file_advice(path: str) -> Advice | None:
    """Return what is wrong with a private key file that ssh-keygen could not load, if anything is evident."""
    try:
        with open(path, "rb") as file:
            content = file.read(KEY_FILE_BYTES_MAX)
    except OSError:
        return None
    if b"BEGIN OPENSSH PRIVATE KEY" not in content:
        if os.path.exists(f"{path}.pub"):
            return None
        command = f"ssh-keygen -y -f {quote(path)} >{quote(path + '.pub')}"
        return "a key in PEM format needs its public key beside it; use ssh-add, or run:", command
    if b"\r\n" in content:
        return "the file has Windows line endings (CRLF), which OpenSSH cannot read; remove these with:", "tr -d '\\r'"
    if not content.startswith(b"-----BEGIN"):
        return "the file has a byte order mark or other text before the key, which OpenSSH cannot read", ""
    if not content.endswith(b"\n"):
        return "the file lacks its final newline, without which OpenSSH cannot read it", ""
    return None
