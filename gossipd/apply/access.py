"""Decides whether new settings would lock out the signer of an apply, or cut the member off from the cluster."""

from __future__ import annotations

import subprocess
import time
from collections.abc import Iterator
from contextlib import suppress
from typing import Any

from gossipd.apply.directory import RECORDS
from gossipd.apply.request import Request, Tables
from gossipd.base.memory_file import memory_file
from gossipd.daemon.handlers.signatures.certificates import certified_signers
from gossipd.daemon.handlers.signatures.claim import SSH_KEYGEN
from gossipd.daemon.handlers.signatures.revocations import KRL_START, read_revocations, revocations_path
from gossipd.daemon.handlers.signatures.signers_file import read_signers
from gossipd.errors import GossipdError
from gossipd.model.signatures.ssh_keys import format_key, parse_certificate


def loss_of_access(request: Request, before: list[Tables], after: list[Tables], staged: str) -> str:
    """Return why the next command may not reach this member as this one has, or "". `staged` has the new files."""

    def ways_in(settings: list[Tables], directory: str, identity: bytes) -> Iterator[tuple[Tables, str]]:
        for tables in settings:
            with suppress(TypeError, AttributeError):
                for handler in (one for one in tables.get("handler", []) if "query:exec" in one.get("on", "")):
                    signers = handler.get("signers", "").replace(f"{request.root}/", f"{directory}/")
                    for line in _accepting_lines(signers, identity) if signers else [""]:
                        yield handler | {"timeout": None}, line

    for identity in request.identities:
        if used := [*ways_in(before, request.root, identity)]:
            ways = [*ways_in(after, staged, identity)]
            if any(handler not in [known for known, _ in used] for handler, _ in ways):
                return "the handler for exec must stay as it is, and be the only one that accepts your key"
            is_open = any(way in used for way in ways)
            break
    else:  # The files have been edited since the daemon loaded them, or are not the daemon's.
        if not RECORDS.exists():
            return f"{request.root} has no handler for exec that accepts your key; is it the settings directory?"
        is_open = any(any(ways_in(after, staged, identity)) for identity in request.identities)
    if not is_open:
        return "you could be locked out; the handler for exec must stay as it is, and accept the key that you sign with"
    if _membership(before) != _membership(after):
        return "a change of node.name or [encryption] could cut this member off"
    return ""


def _accepting_lines(path: str, identity: bytes) -> list[str]:
    """Return the lines of a file of signers that accept a key or a certificate, without principals and comments."""
    try:
        file = read_signers(path)
        if certificate := parse_certificate(identity):
            signers = certified_signers(certificate, file, time.time())
        else:
            signers = [signer for key, signer in file.signers.items() if key == identity]
        if (list_path := revocations_path(path)) and _is_revoked(list_path, identity):
            return []
    except GossipdError:
        return []
    return [signer.allowed_signers.split(maxsplit=1)[1] for signer in signers]


def _is_revoked(path: str, identity: bytes) -> bool:
    """Raises ConfigError for a list that cannot be used."""
    revocations = read_revocations(path, SSH_KEYGEN)
    if revocations.startswith(KRL_START):
        with memory_file(format_key(identity).encode()) as key:
            argv = [SSH_KEYGEN, "-Q", "-f", path, "/dev/stdin"]
            return subprocess.run(argv, stdin=key, capture_output=True).returncode != 0
    certificate = parse_certificate(identity)
    keys = [certificate.key, certificate.authority] if certificate else [identity]
    return any(format_key(key).encode() in revocations for key in keys)


def _membership(settings: list[Tables]) -> dict[str, Any]:
    """Return the settings by which the other members recognize this one."""
    found: dict[str, Any] = {}
    for tables in settings:
        with suppress(TypeError, AttributeError):
            found |= tables.get("encryption", {})
            found |= {key: value for key, value in tables.get("node", {}).items() if key == "name"}
    return found
