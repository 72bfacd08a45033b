"""A node with services and a clock, for the tests of the drain operations and of their commands."""

from __future__ import annotations

from gossipd.client.operations import drain, reconnection
from gossipd.core.commands import QueryAnswer, SetTags
from tests.unit.daemon.rpc.fakes import FakeBackend, a_member

SERVICES = {"service:web": "8080", "service:api": "9000"}


class Clock:
    """Replaces the clock of the operations. `on_sleep` runs at each pause."""

    def __init__(self, monkeypatch) -> None:
        self.now = 0.0
        self.on_sleep = lambda: None
        for module in (drain, reconnection):
            monkeypatch.setattr(module, "sleep", self.sleep)
            monkeypatch.setattr(module, "monotonic", lambda: self.now)

    def sleep(self, seconds: float) -> None:
        self.now += seconds
        self.on_sleep()


def add_peer(backend: FakeBackend) -> FakeBackend:
    """Give alpha the only peer beta, which has SERVICES and db and responds to pings. Return `backend`."""
    backend.member_list[1:] = [a_member("beta", 12, tags=SERVICES | {"service:db": "5432"})]
    backend.parts = [QueryAnswer("beta", ack=True)]
    backend.numbers["keeps_tags"] = "true"
    return backend


def change(backend: FakeBackend, changes: dict[str, str], deleted=()) -> None:
    """Change the tags as another client would."""
    backend.submit(SetTags(changes, list(deleted)), lambda result, error: None)
