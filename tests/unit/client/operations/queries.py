"""Runs queries as a Python program would, and keeps what the operations report."""

from __future__ import annotations

from gossipd.client.operations.arrivals import Receiver
from gossipd.client.operations.query import run_at_once
from gossipd.client.operations.query_sender import QuerySender, Request
from gossipd.client.operations.rolling import run_in_batches
from gossipd.client.operations.targets import Targets

WEB_SERVERS = {"role": "web"}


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
            targets = Targets(self.sender.client, list(nodes), tags or {})
            if plan is None:
                return run_at_once(self.sender, targets, self.events.append, skipped)
            return run_in_batches(self.sender, targets, plan, self.events.append)

    def reported(self, kind):
        return [event for event in self.events if isinstance(event, kind)]


def groups(summary):
    """Return the lists of a summary that have members, except `acked`."""
    return {key: value for key, value in vars(summary).items() if value and isinstance(value, list) and key != "acked"}
