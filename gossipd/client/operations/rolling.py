"""Sends a query to its targets one batch at a time, with the pauses and waits in between."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from time import monotonic, sleep

from gossipd.client.blocking import Client, ClientError, ConnectionLost, Query, TimedOut
from gossipd.client.daemon_state import DaemonState
from gossipd.client.operations.plan import Plan
from gossipd.client.operations.query_progress import Observer, Obstacle, Step, Unready
from gossipd.client.operations.query_sender import QuerySender
from gossipd.client.operations.query_summary import QuerySummary
from gossipd.client.operations.readiness import Readiness
from gossipd.client.operations.rolling_connection import RollingConnection
from gossipd.client.operations.rolling_order import choose_batches
from gossipd.client.operations.signing import Signer
from gossipd.client.operations.signing_errors import SigningError
from gossipd.client.operations.targets import Targets
from gossipd.model.signatures.statement import VALID_MAX_S

PAUSE_POLL_INTERVAL_S = 1.0  # during a pause, how often to test the connection, on which the announcement depends
REJOIN_S = 10.0  # how long a restarted daemon gets to find the members of the next batch again
REJOIN_POLL_INTERVAL_S = 0.1

AfterOwnBatch = Callable[[QuerySummary, bool], None]
"""Gets the results so far when the daemon's own node has succeeded in a paced run, before the pause that follows.

The second argument is True if that was the last batch. The summary then lacks only the members that are not back.
"""


def run_in_batches(
    sender: QuerySender, targets: Targets, plan: Plan, observer: Observer, after_own_batch: AfterOwnBatch | None = None
) -> QuerySummary:
    """Query the live targets, and stop after a batch in which a member does not succeed, or does not come back.

    Raises ClientError or SigningError if the run fails before any member has acknowledged. A later
    error, and a KeyboardInterrupt, become the `interruption` of the result.
    """
    summary = _RollingRun(sender, targets, plan, observer, after_own_batch).run() if targets.alive else QuerySummary()
    summary.add_not_alive(targets, is_rolling=True)
    return summary


def preview_batches(sender: QuerySender, targets: Targets, plan: Plan, observer: Observer) -> list[list[str]]:
    """Return the batches of a run that would start now, which must have live targets. Raises ClientError."""
    connection = RollingConnection(sender, observer)
    readiness = None if plan.wait_s is None else Readiness(connection, targets.alive, plan, observer)
    return choose_batches(_own_name(sender.client, plan), targets, plan, readiness, observer)


def _own_name(client: Client, plan: Plan) -> str | None:
    """Return the name of the daemon's node, or None if the run is not paced, and treats it like any other."""
    return DaemonState(client.stats()).name if plan.is_paced else None


class _RollingRun:
    """The state of one run that has live targets."""

    def __init__(
        self,
        sender: QuerySender,
        targets: Targets,
        plan: Plan,
        observer: Observer,
        after_own_batch: AfterOwnBatch | None,
    ) -> None:
        """Select the key."""
        self._sender = sender
        self._targets = targets
        self._plan = plan
        self._observer = observer
        self._after_own_batch = after_own_batch
        self._own_name: str | None = None  # in a paced run
        self._signer = Signer(sender, targets.tags, VALID_MAX_S, observer) if sender.request.is_signed else None
        self._batches: list[list[str]] = []
        self._names = targets.alive  # in the order of the batches, once those are known
        self._connection = RollingConnection(sender, observer)
        self._readiness = None if plan.wait_s is None else Readiness(self._connection, self._names, plan, observer)
        self._summary = QuerySummary()
        self._sent_count = 0  # how many of the names have been sent the query
        self._unverified: list[str] = []  # the last batch, until it has settled
        self._synced_client = sender.client  # the daemon behind this client is known to have a member list

    def run(self) -> QuerySummary:
        summary = self._summary
        summary.signing_key = self._signer.key if self._signer else None
        try:
            self._prepare()
            self._run_batches()
        except KeyboardInterrupt as interrupt:
            summary.interruption = interrupt
        except (ClientError, SigningError) as error:
            if not summary.acked:
                raise
            summary.interruption = error
        summary.not_asked = self._names[self._sent_count :]
        if self._readiness:
            summary.not_back = self._readiness.unready + self._unverified_members(self._readiness.unready)
            summary.is_wait_over = self._readiness.has_timed_out
            summary.needs_force = self._readiness.needs_force()
        return summary

    def _prepare(self) -> None:
        """Announce the run and divide its members into batches, so that all notices precede the first prompt."""
        self._connection.open()
        self._synced_client = self._sender.client
        if self._plan.is_paced and self._targets.expected_back:
            self._observer.on_members_left_out(self._targets.expected_back)
        self._own_name = _own_name(self._sender.client, self._plan)
        self._batches = choose_batches(self._own_name, self._targets, self._plan, self._readiness, self._observer)
        self._names = [name for batch in self._batches for name in batch]
        if self._readiness and self._own_name in self._batches[-1]:
            self._readiness.shutdowns.last_own_name = self._own_name

    def _run_batches(self) -> None:
        readiness = self._readiness
        for number, batch in enumerate(self._batches, 1):
            if not self._get_ready(batch) or not self._send(batch, number):
                return
            is_last = number == len(self._batches)
            goes_on = readiness is not None or not is_last
            if self._after_own_batch and self._own_name in batch and goes_on:
                self._summary.add_not_alive(self._targets, is_rolling=True)
                self._after_own_batch(self._summary, is_last)
            if self._plan.pause_s and goes_on:
                self._pause(self._plan.pause_s)
            if readiness and not readiness.wait_for_batch(batch):
                return
            self._unverified = []
        if readiness:
            readiness.wait_for_all(next_batch=[])

    def _get_ready(self, batch: list[str]) -> bool:
        """Wait until the batch may be sent, and begin it. Return False if that is not in time."""
        while self._sign_and_wait(batch):
            if self._readiness is None:
                return True
            # A prompt or a restart of the daemon may have followed the wait, and a job can start at any moment.
            if not self._readiness.held_by_jobs(batch):
                self._readiness.begin_batch(batch)
                return True
        return False

    def _sign_and_wait(self, batch: list[str]) -> bool:
        """Get a fresh signature, and wait until all members are ready. Return False if they are not in time."""
        # A prompt can last long enough for a member to fail, and a wait long enough for the signature to expire.
        for _ in range(2):
            self._renew_signature()
            if self._readiness and not self._readiness.wait_for_all(batch):
                return False
            if not (self._signer and self._signer.is_due()):
                break
        self._renew_signature()
        client = self._connection.client()
        if client is not self._synced_client:
            self._adopt_restarted_daemon(client, batch)
        return True

    def _renew_signature(self) -> None:
        """Sign for the members that are still to be queried, unless the signature will last."""
        if self._signer and self._signer.is_due():
            self._signer.sign(self._names[self._sent_count :])

    def _adopt_restarted_daemon(self, client: Client, batch: list[str]) -> None:
        """Verify that the daemon still passes signatures on, and give it time to find the members of the batch."""
        if self._signer:
            self._signer.require_support(client)
        deadline = monotonic() + REJOIN_S
        with self._observer.during(Step.REJOINING):
            while monotonic() < deadline and set(batch) - {member.name for member in client.members(status="alive")}:
                sleep(REJOIN_POLL_INTERVAL_S)
        self._synced_client = client

    def _send(self, batch: list[str], number: int) -> bool:
        """Query one batch, and return True if the run may go on."""
        self._observer.on_batch(number, len(self._batches))
        label = f"batch {number} of {len(self._batches)}"
        try:
            query, interruption = self._sender.send(batch, {}, label, self._signer.signature if self._signer else b"")
        except (ConnectionLost, TimedOut, KeyboardInterrupt):
            self._record(batch, Query(iter(())))  # the daemon may have sent it, so these are not "not asked"
            raise
        self._record(batch, query)
        self._summary.interruption = interruption
        return interruption is None and not self._summary.unsuccessful(self._plan.requires_handler)

    def _record(self, batch: list[str], query: Query) -> None:
        self._sent_count += len(batch)
        self._unverified = batch
        self._summary.add(query, batch)

    def _pause(self, pause_s: float) -> None:
        end = monotonic() + pause_s
        with self._observer.during_pause(pause_s):
            while (left_s := end - monotonic()) > 0:
                sleep(min(left_s, PAUSE_POLL_INTERVAL_S))
                with suppress(ClientError):  # the daemon is not needed until the pause is over
                    self._connection.client(within_s=PAUSE_POLL_INTERVAL_S)

    def _unverified_members(self, unready: list[Unready]) -> list[Unready]:
        """Return the members that have run the script without having settled, and about which nothing else is known."""
        reported = {member.node for member in unready}
        reported.update(self._summary.unsuccessful(require_handler=True))
        return [Unready(name, Obstacle.UNVERIFIED) for name in self._unverified if name not in reported]
