"""Keeps a rolling run connected to its daemon, and announced to the other administrators of the cluster."""

from __future__ import annotations

from gossipd.client.blocking import Client, ClientError, ConnectionLost
from gossipd.client.daemon_state import DaemonState
from gossipd.client.operations.query_progress import Observer, Step
from gossipd.client.operations.query_sender import QuerySender, invoking_user
from gossipd.client.operations.reconnection import RESTART_TIMEOUT_S


class RollingConnection:
    """Has the sender reconnect when the daemon has restarted, and announces the run on each new connection."""

    def __init__(self, sender: QuerySender, observer: Observer) -> None:
        self._sender = sender
        self._observer = observer
        self._is_first_announcement = True
        sender.on_reconnect = self._announce

    def open(self) -> None:
        """Announce the run, and report other runs of the same query that are under way. Raises ClientError."""
        try:
            self._announce(self._sender.client)
        except ConnectionLost:
            self.client()

    def client(self, within_s: float = RESTART_TIMEOUT_S) -> Client:
        """Return a client that has just had a reply, waiting up to `within_s` for a restart. Raises ClientError."""
        try:
            self._sender.client.stats()
        except ClientError as error:
            with self._observer.during(Step.RECONNECTING):
                if self._sender.reconnect(within_s, lambda client: client) is None:
                    address = self._sender.client.address
                    raise ConnectionLost(f"the daemon at {address} has stopped responding") from error
        return self._sender.client

    def _announce(self, client: Client) -> None:
        """Announce the run on `client`. Raises ClientError."""
        # Serf's agent would log the request as an error.
        if not DaemonState(client.stats()).is_gossipd:
            return
        name = self._sender.request.name
        others = client.announce_rolling_run(name, invoking_user())
        if self._is_first_announcement and others:
            self._observer.on_other_runs(name, others)
        self._is_first_announcement = False
