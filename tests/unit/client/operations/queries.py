"""Runs queries as a Python program would, and keeps what the operations report."""

from __future__ import annotations

from contextlib import contextmanager
from inspect import signature

from gossipd.client.operations.arrivals import Receiver
from gossipd.client.operations.query import run_unsigned
from gossipd.client.operations.query_progress import Observer
from gossipd.client.operations.query_sender import QuerySender, Request
from gossipd.client.operations.rolling import run_in_batches
from gossipd.client.operations.signing import run_signed
from gossipd.client.operations.targets import Targets

WEB_SERVERS = {"role": "web"}


class Recorder:
    """Stands in for an Observer. It appends the name and the arguments of each call to `events`, and "ended" too."""

    def __init__(self, events):
        self._events = events

    def __getattr__(self, name):
        def record(*arguments, **keywords):
            self._events.append((name, *signature(getattr(Observer(), name)).bind(*arguments, **keywords).args))
            return self._until_ended()

        return record

    @contextmanager
    def _until_ended(self):
        try:
            yield
        finally:
            self._events.append(("ended",))


class Caller(Receiver):
    """Keeps the latest arrival from each member, and all events."""

    def __init__(self, connect):
        self._connect = connect
        self.arrivals = {}
        self.events = []

    def receive(self, arrival):
        self.arrivals[arrival.answer.node] = arrival

    def run(self, plan=None, *, nodes=(), tags=None, payload=None, skipped=(), **options):
        """Send the query "deploy", in batches if there is a `plan`, and return its summary."""
        with QuerySender(self._connect, Request("deploy", payload, **options), self) as self.sender:
            targets = self.targets = Targets(self.sender.client.members(unlisted=True), list(nodes), tags or {})
            if plan:
                return run_in_batches(self.sender, targets, plan, Recorder(self.events))
            if self.sender.request.is_signed:
                return run_signed(self.sender, targets, Recorder(self.events))
            return run_unsigned(self.sender, targets, skipped)

    def reported(self, *methods):
        """Return the arguments of each call of these methods of the observer."""
        return [event[1:] for event in self.events if event[0] in methods]

    def steps(self, *kinds):
        return [step for (step,) in self.reported("during") if step in kinds]


def groups(summary):
    """Return the lists of a summary that have members, except `acked`."""
    return {key: value for key, value in vars(summary).items() if value and isinstance(value, list) and key != "acked"}
