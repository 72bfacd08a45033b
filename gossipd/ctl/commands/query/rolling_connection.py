"""Keeps a batched run connected to its daemon, and announced to the other administrators of the cluster."""

from __future__ import annotations

from gossipd.client.blocking import Client, ClientError, ConnectionLost, RollingRun
from gossipd.ctl.cli.arguments import Arguments
from gossipd.ctl.commands.query.runner import QueryRunner, invoking_user
from gossipd.ctl.connection import RESTART_TIMEOUT_S, reconnect
from gossipd.ctl.text.output import warn
from gossipd.ctl.text.progress import Progress
from gossipd.text import format_duration


class RollingConnection:
    """Replaces the runner's client when the daemon has restarted, and announces the run on each new connection."""

    def __init__(self, arguments: Arguments, runner: QueryRunner) -> None:
        self._arguments = arguments
        self._runner = runner
        self._is_first_announcement = True
        self._skips_announcement = False
        runner.on_reconnect = self._announce

    def open(self) -> None:
        """Announce the run, and warn if another run of the same query is under way. Raises ClientError."""
        try:
            self._announce(self._runner.client)
        except ConnectionLost:
            self.client()

    def client(self, within_s: float = RESTART_TIMEOUT_S) -> Client:
        """Return a client that has just had a reply, waiting up to `within_s` for a restart. Raises ClientError."""
        try:
            self._runner.client.stats()
        except ClientError as error:
            self._runner.client.close()
            with Progress(lambda: "waiting for the daemon to restart"):
                reconnected = reconnect(self._arguments, within_s, self._announce)
            if reconnected is None:
                address = self._runner.client.address
                raise ConnectionLost(f"the daemon at {address} has stopped responding") from error
            self._runner.client = reconnected[0]
        return self._runner.client

    def _announce(self, client: Client) -> None:
        """Announce the run on `client`. Raises ConnectionLost if the caller must go on with another connection."""
        is_serf = "gossipd" not in client.stats()  # its agent would log the request as an error
        if is_serf or self._skips_announcement:
            self._skips_announcement = False
            return
        try:
            others = client.announce_rolling_run(self._arguments.words[0], invoking_user())
        except ClientError as error:
            # An earlier daemon closes the connection after a request that it does not know, so the next connection
            # does without it. The one after that may be to a daemon that this run has upgraded.
            self._skips_announcement = True
            client.close()
            raise ConnectionLost(str(error)) from None
        if self._is_first_announcement and others:
            self._warn_of(others)
        self._is_first_announcement = False

    def _warn_of(self, others: list[RollingRun]) -> None:
        """Warn of the oldest of the `others`."""
        first = others[0]
        more = f", and {len(others) - 1} more since then" if len(others) > 1 else ""
        with Progress(None):
            warn(
                f"warning: another rolling run of {self._arguments.words[0]} is under way: "
                f"{first.label or 'someone'} started it on {first.node} {format_duration(first.age_s)} ago{more}. "
                "Together, the runs may take out more members than one batch"
            )
