"""A fake daemon in a thread: the real RPC session behind a real unix socket, with a fake cluster."""

from __future__ import annotations

import socket
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

from gossipd.core.commands import AnnounceRollingRun, Command, EndRollingRun, SetTags
from gossipd.core.events import Event
from gossipd.core.serf.tags import encode_tags
from gossipd.daemon.engine import OnPartialResult, OnResult
from gossipd.daemon.rpc.commands import Session
from gossipd.model.services.tags import published_tags
from tests.support.subsystems import a_session
from tests.unit.daemon.rpc.fakes import FakeBackend, NoLog, a_member


class EngineWithoutOtherRuns:
    """Answers the announcements of rolling runs itself, so that `backend` gets only the commands under test."""

    def __init__(self, backend: FakeBackend) -> None:
        self._backend = backend

    def __getattr__(self, name: str) -> Any:
        return getattr(self._backend, name)

    def submit(self, command: Command, done: OnResult, *part: OnPartialResult | None) -> None:
        if isinstance(command, AnnounceRollingRun | EndRollingRun):
            done([], "")
        else:
            self._backend.submit(command, done, *part)


class FakeDaemon:
    """Serves one connection at a time on the unix socket `path`, with the data of `backend`."""

    def __init__(self, path: Path, backend: FakeBackend, **options: Any) -> None:
        self.path, self.backend, self._options = str(path), backend, {"log": NoLog()} | options
        backend.engine = EngineWithoutOtherRuns(backend)  # type: ignore[assignment]
        self.events: list[Event] = []  # sent to every stream as soon as it is opened
        self.hangs_up = True  # close the connection after sending the events
        # If set, the daemon restarts as soon as a command is waiting, and then has these partial results.
        self.after_restart: list[object] | None = None
        self._listener = socket.socket(socket.AF_UNIX)
        self._listener.bind(self.path)
        self._listener.listen()
        self._thread = threading.Thread(target=self._serve, daemon=True)
        self._thread.start()

    def stop(self) -> None:
        self._listener.shutdown(socket.SHUT_RDWR)
        self._listener.close()
        self._thread.join(5)

    def _serve(self) -> None:
        while True:
            try:
                connection, _ = self._listener.accept()
            except OSError:
                return
            with connection, suppress(ConnectionError):  # the client has gone
                self._talk(connection)

    def _talk(self, connection: socket.socket) -> None:
        session = a_session(self.backend, "test", **self._options)
        while not session.closed and (data := connection.recv(65536)):
            session.receive(data, now=1.0)
            self._write(connection, session)
            if self.backend.waiting and self.after_restart is not None:
                self.backend.slow, self.backend.parts, self.after_restart = False, self.after_restart, None
                return
            if session._streams or session._monitor:
                for event in self.events:
                    session.on_event(event, now=2.0)
                self._write(connection, session)
                if self.hangs_up:
                    return

    def _write(self, connection: socket.socket, session: Session) -> None:
        while data := session.take_output():
            connection.sendall(data)


def keep_tags(backend: FakeBackend, tags: dict[str, str]) -> dict[str, str]:
    """Give the backend's first member these tags, and make it apply and announce changes as a node does.

    Returns the tags as they are stored. A test may change them, and announce that by submitting an empty `SetTags`.
    """
    stored = dict(tags)
    submit = backend.submit

    def announce() -> None:
        backend.tags = published_tags(stored, {})
        backend.member_list[0] = a_member(backend.name, 11, tags=backend.tags)

    def apply_and_submit(command: Command, done: OnResult, part: OnPartialResult | None = None) -> None:
        if isinstance(command, SetTags) and not backend.refuse:
            changed = {key: value for key, value in stored.items() if key not in command.deleted} | command.tags
            encode_tags(changed, protocol=5)  # As in Serf's agent, a drain needs room.
            stored.clear()
            stored.update(changed)
            announce()
        submit(command, done, part)

    backend.submit = apply_and_submit  # type: ignore[method-assign]
    announce()
    return stored


@contextmanager
def running_fake_daemon(path: Path, backend: FakeBackend | None = None, **options: Any) -> Iterator[FakeDaemon]:
    """Run a FakeDaemon on the socket `path` for the duration of the block."""
    daemon = FakeDaemon(path, backend or FakeBackend(), **options)
    try:
        yield daemon
    finally:
        daemon.stop()
