"""Builders and a fake launcher for the tests of handlers."""

from __future__ import annotations

import logging
import time
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import asynccontextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest
import trio

from gossipd.config.handlers import Handler, parse_handler_spec
from gossipd.core.commands import Command
from gossipd.core.effects import Emit, Reply
from gossipd.core.events import Event, QueryEvent, UserEvent
from gossipd.daemon.engine import Engine
from gossipd.daemon.handlers.alerts.alerter import AlertSources
from gossipd.daemon.handlers.dispatch.dispatcher import Dispatcher, run_handlers
from gossipd.daemon.handlers.launch.launcher import Launcher
from gossipd.daemon.handlers.launch.local_launcher import LocalLauncher
from gossipd.daemon.handlers.launch.process import NEAR_TIMEOUT_FRACTION, ProcessResult
from gossipd.daemon.lifecycle import Lifecycle
from tests.support.fakenode import FakeNode, saved
from tests.support.memory import MemoryNetwork
from tests.support.subsystems import FakeReadiness
from tests.support.virtual import until


@dataclass
class Script:
    """The behaviour of a fake script."""

    duration_s: float = 1.0
    status: int = 0
    output: bytes = b""
    left_out: int = 0
    error: Exception | None = None  # This is raised after `duration_s`, in place of a result.


@dataclass
class Run:
    """One run of a fake script, with virtual times."""

    script: str
    variables: Mapping[bytes, bytes]
    stdin: bytes
    start: float
    end: float | None = None  # This stays None if the run is cancelled.
    status: int = 0


class FakeLauncher(Launcher):
    """Records runs instead of starting processes. A script that is not given as an argument succeeds after 1 s."""

    def __init__(self, **scripts: Script) -> None:
        self.scripts = scripts
        self.runs: list[Run] = []
        self.discarded: list[bytes] = []
        self.accepted_settings = 0

    def timeline(self) -> list[tuple[str, float, float | None]]:
        return [(run.script, run.start, run.end) for run in self.runs]

    def starts(self) -> list[float]:
        return [run.start for run in self.runs]

    async def start(self, handler, variables, stdin, token=b"", claim=None):
        script = self.scripts.get(handler.script, Script())
        run = Run(handler.script, variables, stdin, trio.current_time(), status=script.status)
        self.runs.append(run)

        async def finish(timeout_s, on_near_timeout):
            if script.duration_s > NEAR_TIMEOUT_FRACTION * timeout_s:
                await trio.sleep(NEAR_TIMEOUT_FRACTION * timeout_s)
                on_near_timeout()
            duration_s = min(script.duration_s, timeout_s)
            await trio.sleep_until(run.start + duration_s)
            run.end = trio.current_time()
            if script.error:
                raise script.error
            timed_out = script.duration_s > timeout_s
            status = -15 if timed_out else script.status
            return ProcessResult(status, script.output, duration_s, timed_out, script.left_out)

        return finish

    async def accept_settings(self):
        self.accepted_settings += 1

    async def discard_result(self, token):
        self.discarded.append(token)


def user(name: str, ltime: int = 1, payload: bytes = b"") -> UserEvent:
    return UserEvent(name, payload, ltime, False)


def query(id: int, name: str = "load") -> QueryEvent:
    return QueryEvent(id, name, None, 1, "bea", 1e9)


def table(script: str, *filters: tuple[str, str], **settings: Any) -> Handler:
    """Return a handler as a [[handler]] table defines it. Unlike one in Serf's notation, it has no queue by default."""
    return Handler(filters or (("*", ""),), script, **settings)


def an_engine(on_command: Callable[[Command, int], list[Any]] = lambda command, id: [Reply(id)]) -> Any:
    node = FakeNode()
    node.on_command = on_command
    port = MemoryNetwork(refuses=False).port(("127.0.0.1", 7946))
    return Engine(node, port, Lifecycle(), trio.current_time, time.time)  # type: ignore[arg-type]


def recording(commands: list[Command]) -> Callable[[Command, int], list[Any]]:
    """Return an `on_command` that accepts every command and appends it to `commands`."""

    def record(command: Command, id: int) -> list[Any]:
        commands.append(command)
        return [Reply(id)]

    return record


def emit(engine: Any, *events: Event) -> None:
    """Make the engine's fake node emit these events."""
    engine.node.on_datagram = lambda data: [Emit(event) for event in events]
    engine.receive(b"x", ("127.0.0.2", 7946))


@asynccontextmanager
async def running(
    engine: Any,
    *specs: str | Handler,
    launcher: Launcher | None = None,
    readiness: Any = None,
    save: Any = saved,
    snapshot_path: str = "",
) -> AsyncIterator[Dispatcher]:
    """Run a dispatcher with these handlers, and close it when the block ends. Strings are in Serf's notation."""
    handlers = [
        handler for spec in specs for handler in ([spec] if isinstance(spec, Handler) else parse_handler_spec(spec))
    ]
    async with trio.open_nursery() as nursery:
        dispatcher = await nursery.start(
            run_handlers,
            engine,
            launcher or LocalLauncher(),
            readiness or FakeReadiness(),
            save,
            AlertSources(list, snapshot_path),
        )
        dispatcher.start(handlers)
        yield dispatcher
        await dispatcher.close()


async def lines(path: Path, count: int) -> list[str]:
    """Wait until the file has at least `count` lines, and return its lines."""
    await until(lambda: path.exists() and path.read_text().count("\n") >= count)
    return path.read_text().splitlines()


def until_exists(path: Path) -> str:
    """Return a shell command that blocks until the test creates `path`."""
    return f"until test -e {path}; do sleep 0.01; done"


def alive(pid: int) -> bool:
    try:
        with open(f"/proc/{pid}/stat") as file:
            return file.read().rpartition(")")[2].split()[0] != "Z"
    except (FileNotFoundError, ProcessLookupError):
        return False


def logged(caplog: pytest.LogCaptureFixture, level: int = logging.DEBUG) -> list[str]:
    """Return the captured messages of at least this level."""
    return [record.getMessage() for record in caplog.records if record.levelno >= level]
