"""A member that runs the program of `gossipctl apply` in this process, and checks with the real loader."""

from __future__ import annotations

import shutil
import signal
from pathlib import Path

import pytest

from gossipd.apply import main
from gossipd.apply.request import NotApplied, Request
from gossipd.config.loader import load
from gossipd.ctl.commands.apply.sources import SECRET_PATTERN, read_directory
from gossipd.errors import ConfigError
from gossipd.model.signatures.ssh_keys import decode_key
from tests.support.ssh_keys import make_keys


class Member:
    """`root` has exec.toml and the key one. `loaded` has the names of the checks after each reload."""

    def __init__(self, directory: Path, keys: Path) -> None:
        self.keys = keys
        self.source = directory / "source"
        self.root = directory / "etc"
        self.root.mkdir()
        self.root.chmod(0o755)
        self.exec_toml = f'[[handler]]\non = ["query:exec"]\nrun = "sh"\nsigners = "{self.root}/signers"\n'
        put(self.root, {"gossipd.toml": "", "exec.toml": self.exec_toml, "signers": self.line("one")})
        self.loaded: list[list[str]] = []
        self.reload_error = ""

    def line(self, key: str) -> str:
        return (self.keys / f"{key}.pub").read_text()

    def run(self, *command: str) -> tuple[int, list[str]]:
        is_reload = command == ("gossipctl", "reload")
        try:
            config = load([str(self.root) if is_reload else command[-1]])
        except ConfigError as error:
            return 78, str(error).splitlines()
        if is_reload and self.reload_error:
            return 1, [self.reload_error]
        self.loaded += [[check.name for check in config.checks]] if is_reload else []
        return 0, []  # The output of a real reload is in tests/packages/test_apply.py.

    def apply(self, files, name="common", keys=("one",), dry_run=False, diff=False) -> list[str]:
        """Apply a directory with these files, and return the report."""
        shutil.rmtree(self.source, ignore_errors=True)
        self.source.mkdir()
        put(self.source, files)
        sent = read_directory(self.source, str(self.root), allows_private=True)
        identities = [decode_key(self.line(key).split()[1]) for key in keys]
        report = main.apply(Request(name, str(self.root), sent, identities, SECRET_PATTERN, dry_run or diff, diff))
        return [line for line in report if line != "not from apply: exec.toml"]

    def refuses(self, files, **options) -> str:
        """Assert that an apply is refused and changes nothing, and return the reason."""
        before = self.state()
        with pytest.raises(NotApplied) as refusal:
            self.apply(files, **options)
        assert self.state() == before
        return refusal.value.args[0]

    def state(self) -> dict:
        return {
            path: (path.read_bytes(), status.st_ino, status.st_mode, status.st_mtime_ns) if path.is_file() else None
            for path in self.root.rglob("*")
            for status in [path.lstat()]
        }

    def mode(self, path: str) -> int:
        return (self.root / path).stat().st_mode & 0o777


def put(directory: Path, files: dict) -> None:
    """Create files, each from its content or from its content and mode."""
    for name, file in files.items():
        content, mode = file if isinstance(file, tuple) else (file, 0o644)
        (path := directory / name).parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(content if isinstance(content, bytes) else content.encode())
        path.chmod(mode)


@pytest.fixture(scope="session")
def keys(tmp_path_factory):
    return make_keys(tmp_path_factory.mktemp("keys"))


@pytest.fixture
def member(tmp_path, keys, monkeypatch):
    member = Member(tmp_path.resolve(), keys)
    monkeypatch.chdir(member.root)
    monkeypatch.setattr(main, "_run", member.run)
    mask = signal.pthread_sigmask(signal.SIG_BLOCK, [])
    yield member
    signal.pthread_sigmask(signal.SIG_SETMASK, mask)
