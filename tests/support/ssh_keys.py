"""SSH keys for tests that sign queries with the real ssh-keygen."""

from __future__ import annotations

import json
import shutil
import subprocess
from pathlib import Path
from typing import Any

from tests.support.require import need_program


def make_keys(directory: Path) -> Path:
    """Fill `directory` with the keys one, two and locked, and a certificate for two, and return it."""
    need_program("ssh-keygen", "signed queries")
    for name, passphrase in (("one", ""), ("two", ""), ("locked", "sesame")):
        subprocess.run(
            ["ssh-keygen", "-q", "-t", "ed25519", "-a1", "-N", passphrase, "-f", directory / name], check=True
        )
    subprocess.run(["ssh-keygen", "-q", "-s", directory / "one", "-I", "me", directory / "two.pub"], check=True)
    return directory


def make_home(directory: Path, monkeypatch: Any, keys: Path) -> Path:
    """Hide the user's own keys and agent, and return a ~/.ssh in `directory` that has the key one as id_ed25519."""
    for name in ("SSH_AUTH_SOCK", "GOSSIPCTL_KEY", "SUDO_USER", "SSH_ASKPASS", "SSH_ASKPASS_REQUIRE"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setenv("HOME", str(directory))
    (directory / ".ssh").mkdir()
    shutil.copy(keys / "one", directory / ".ssh/id_ed25519")
    return directory / ".ssh"


def statement_of(signature: bytes) -> Any:
    return json.loads(signature.partition(b"\n")[0])


def signed_by(signature: bytes, keys: Path) -> str | None:
    """Verify the signature of a query, and return the name of the key in `keys` that has made it."""
    statement, _, armored = signature.partition(b"\n")
    (keys / "signature").write_bytes(armored)
    for name in ("one", "two"):
        (keys / "allowed").write_text(f"me {(keys / f'{name}.pub').read_text()}")
        argv = ["ssh-keygen", "-Y", "verify", "-n", "gossipd-query", "-I", "me", "-f", "allowed", "-s", "signature"]
        if subprocess.run(argv, input=statement, cwd=keys, capture_output=True).returncode == 0:
            return name
    return None
