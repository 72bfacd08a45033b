"""SSH keys, signatures and a member with signed handlers, for the tests of signatures.

The signatures are built here from the documented format, so that these tests do not depend on gossipctl.
"""

from __future__ import annotations

import json
import os
import socket
import stat
import subprocess
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from functools import cache
from hashlib import sha256
from itertools import count
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import pytest
import trio

from gossipd.config.loader import load
from gossipd.core.commands import Command, Report
from gossipd.core.events import QueryEvent
from gossipd.daemon.handlers.dispatch.dispatcher import Dispatcher
from gossipd.daemon.handlers.dispatch.service_launcher import ServiceLauncher
from gossipd.daemon.handlers.launch.local_launcher import LocalLauncher
from gossipd.daemon.handlers.service.server import HandlerService
from tests.support.require import need_program
from tests.support.virtual import until
from tests.unit.daemon.handlers.support import an_engine, emit, recording, running

EVAL = 'eval "$(cat)"'
_numbers = count(1)


def ssh_keygen(*arguments: str, stdin: bytes = b"") -> bytes:
    """Run ssh-keygen without an agent and without a home directory, and return its output."""
    argv = [need_program("ssh-keygen", "signatures"), *arguments]
    return subprocess.run(argv, input=stdin, env={"HOME": "/nonexistent"}, capture_output=True, check=True).stdout


@cache
def _key_directory() -> TemporaryDirectory[str]:
    return TemporaryDirectory(prefix="gossipd-test-keys")


@dataclass(frozen=True)
class Key:
    """A key pair that was made for the tests."""

    path: str

    @property
    def line(self) -> str:
        """The public key with its comment, and a newline."""
        return Path(self.path + ".pub").read_text()

    @property
    def fingerprint(self) -> str:
        return ssh_keygen("-l", "-f", self.path + ".pub").split()[1].decode()

    def sign_line(self, line: bytes, namespace: str = "gossipd-query") -> bytes:
        return line + b"\n" + ssh_keygen("-Y", "sign", "-n", namespace, "-f", self.path, stdin=line)

    def sign(self, stdin: bytes, **changes: Any) -> bytes:
        """Return a signature for the query exec on the node ann, with `changes` to its statement."""
        return self.sign_line(json.dumps(statement(stdin, **changes)).encode())


def a_key(comment: str = "alice", key_type: str = "ed25519") -> Key:
    """Return the same key for the same arguments."""
    return _make_key(comment, key_type)


@cache
def _make_key(comment: str, key_type: str) -> Key:
    path = f"{_key_directory().name}/{comment}-{key_type}"
    ssh_keygen(
        "-q", "-t", key_type, *(["-b", "2048"] if key_type == "rsa" else []), "-N", "", "-C", comment, "-f", path
    )
    return Key(path)


def statement(stdin: bytes, age_s: int = 0, valid_s: int = 300, **changes: Any) -> dict[str, Any]:
    signed = int(time.time()) - age_s
    return {
        "query": "exec",
        "input_sha256": sha256(stdin).hexdigest(),
        "cluster": "",
        "nodes": ["ann"],
        "tags": {},
        "signed": signed,
        "expires": signed + valid_s,
        "nonce": f"{next(_numbers):032x}",
        **changes,
    }


def handler_table(run: str = EVAL, on: str = "query:exec", **more: object) -> str:
    settings = "".join(f"{key} = '{value}'\n" for key, value in more.items())
    return f"[[handler]]\non = ['{on}']\nrun = '''{run}'''\n{settings}"


class Machine:
    """The files of the node ann. They appear to be root's alone, except for the paths in `not_roots`."""

    def __init__(self, directory: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self.directory = directory
        self.not_roots: set[Path] = set()
        self.settings = directory / "etc"
        self.signers = directory / "signers"
        self.state = directory / "state"
        self.socket = directory / "sock"
        self.settings.mkdir(0o755)
        self.state.mkdir(0o700)
        self.write(self.signers, a_key().line)
        self.write(self.settings / "node.toml", "[node]\nname = 'ann'\n")
        self.configure(handler_table(signers=self.signers))
        monkeypatch.setenv("STATE_DIRECTORY", str(self.state))
        monkeypatch.delenv("SSH_AUTH_SOCK", raising=False)
        real_lstat = os.lstat

        def lstat(path: str, **options: Any) -> os.stat_result:
            found = real_lstat(path, **options)
            is_above = Path(path) != directory and directory.is_relative_to(path)
            mode = stat.S_IFDIR | 0o755 if is_above else found.st_mode
            return os.stat_result((mode, *found[1:4], 1000 if Path(path) in self.not_roots else 0, *found[5:]))

        monkeypatch.setattr(os, "lstat", lstat)

    def write(self, path: Path, text: str) -> None:
        path.write_text(text)
        path.chmod(0o644)

    def configure(self, *tables: str) -> None:
        self.write(self.settings / "handlers.toml", "".join(tables))

    @asynccontextmanager
    async def service(self) -> AsyncIterator[ServiceLauncher]:
        """Run a handler service, and yield a launcher that uses it."""
        self.socket.unlink(missing_ok=True)
        with socket.socket(socket.AF_UNIX) as listener:
            listener.bind(str(self.socket))
            listener.listen()
            async with trio.open_nursery() as nursery:
                nursery.start_soon(HandlerService(listener, [str(self.settings)]).run)
                yield ServiceLauncher(str(self.socket), "/run/rpc.sock")
                nursery.cancel_scope.cancel()

    @asynccontextmanager
    async def daemon(self, with_service: bool) -> AsyncIterator[Daemon]:
        """Run the handler subsystem of a daemon with the current settings."""
        if with_service:
            async with self.service() as launcher, self.daemon_using(launcher) as daemon:
                yield daemon
        else:
            async with self.daemon_using(LocalLauncher()) as daemon:
                yield daemon

    @asynccontextmanager
    async def daemon_using(self, launcher: Any) -> AsyncIterator[Daemon]:
        commands: list[Command] = []
        engine = an_engine(recording(commands))
        async with running(engine, *load([str(self.settings)]).handlers, launcher=launcher) as dispatcher:
            await dispatcher.confirm_handlers()
            yield Daemon(self, engine, dispatcher, commands)


@dataclass
class Daemon:
    """A running handler subsystem, on a fake node."""

    machine: Machine
    engine: Any
    dispatcher: Dispatcher
    commands: list[Command] = field(repr=False)

    def send(self, payload: bytes, signature: bytes = b"", name: str = "exec", has_body: bool = True) -> bytes:
        """Deliver a query whose sender wants the result, and return its token."""
        number = next(_numbers)
        token = b"token%d" % number
        emit(self.engine, QueryEvent(number, name, payload, number, "bea", 1e9, token, has_body, signature))
        return token

    def report(self, token: bytes) -> Any:
        """Return the report with the result of a query, or None if there is none yet."""
        reports = (command for command in self.commands if isinstance(command, Report))
        return next((report for report in reports if report.token == token and report.result), None)

    async def result(self, token: bytes) -> tuple[int, str]:
        """Wait for the result of a query, and return its status and its output."""
        await until(lambda: self.report(token))
        return self.report(token).result.status, self.report(token).output.decode()

    async def ask(self, payload: bytes, signature: bytes = b"", name: str = "exec") -> tuple[int, str]:
        return await self.result(self.send(payload, signature, name))

    async def refusal(self, payload: bytes, signature: bytes = b"", name: str = "exec") -> str:
        """Return the reason for which a query is refused, and fail if it is not."""
        status, output = await self.ask(payload, signature, name)
        assert (status, output[:9]) == (127, "refused: "), output
        return output[9:]

    async def reload(self, *tables: str) -> None:
        if tables:
            self.machine.configure(*tables)
        self.dispatcher.replace(load([str(self.machine.settings)]).handlers)
        await self.dispatcher.confirm_handlers()

    def troubles(self) -> list[str]:
        return [f"{trouble.reason}: {trouble.advice}" for trouble in self.engine.faults.troubles()]
