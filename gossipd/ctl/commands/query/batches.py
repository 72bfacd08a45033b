"""Sends a query to its members one batch at a time, with the pauses and waits in between."""

from __future__ import annotations

from time import monotonic, sleep

from gossipd.client.blocking import Client, ClientError, ConnectionLost, Query, TimedOut
from gossipd.ctl.cli.arguments import Arguments
from gossipd.ctl.commands.query.names import clause
from gossipd.ctl.commands.query.options import QueryOptions
from gossipd.ctl.commands.query.rolling_connection import RollingConnection
from gossipd.ctl.commands.query.runner import QueryRunner
from gossipd.ctl.commands.query.summary import QuerySummary, Targets
from gossipd.ctl.text.output import CommandFailed, warn
from gossipd.ctl.text.progress import Progress
from gossipd.text import format_duration

TYPE_CHECKING = False
if TYPE_CHECKING:  # these are slow to import, and most runs need neither
    from gossipd.ctl.commands.query.readiness import Readiness
    from gossipd.ctl.commands.query.signer import Signer

PAUSE_POLL_INTERVAL_S = 1.0  # during a pause, how often to test the connection, on which the announcement depends
REJOIN_S = 10.0  # how long a restarted daemon gets to find the members of the next batch again
REJOIN_POLL_INTERVAL_S = 0.1
CLAUSES_MAX = 8  # how many different problems of members the reason for a stop names


class BatchedRun:
    """One run of `--batch`. It stops after a batch in which a member does not succeed, or does not come back.

    The results go into `summary`. Afterwards, `interruption` is the exception that ended the run early, if any, and
    `wait_clauses` has a phrase for each problem of --wait, such as "web1 is not back after 1m: it has failed".
    """

    def __init__(
        self,
        arguments: Arguments,
        options: QueryOptions,
        runner: QueryRunner,
        signer: Signer | None,
        summary: QuerySummary,
    ) -> None:
        self._options = options
        self._runner = runner
        self._signer = signer
        self._summary = summary
        self._connection = RollingConnection(arguments, runner)
        self._readiness: Readiness | None = None
        self._names: list[str] = []  # all members, in the order in which they are queried
        self._sent_count = 0  # how many of them have been sent the query
        self._unverified: list[str] = []  # the last batch, until it has settled
        self._is_wait_over = False  # True if --wait has run out of time
        self._synced_client = runner.client  # the daemon behind this client is known to have a member list
        self.interruption: KeyboardInterrupt | ClientError | CommandFailed | None = None
        self.wait_clauses: list[str] = []

    def run(self, targets: Targets) -> None:
        """Query the live `targets`. Raises ClientError or CommandFailed if that fails before any has acknowledged."""
        batches = self._plan(targets.alive)
        self._names = [name for batch in batches for name in batch]
        try:
            if batches:
                self._prepare(targets)
                self._run_batches(batches)
        except KeyboardInterrupt as interrupt:
            self.interruption = interrupt
        except (ClientError, CommandFailed) as error:
            if not self._summary.acked:
                raise
            self.interruption = error
        self._summary.add_not_asked(self._names[self._sent_count :])
        self._record_wait_problems()

    def _plan(self, names: list[str]) -> list[list[str]]:
        """Divide the members into batches. In a paced run, the daemon's own node is the last batch, by itself."""
        size = self._options.batch_size(len(names))
        own_name = self._runner.client.stats()["agent"]["name"] if self._options.is_paced else None
        others = [name for name in names if name != own_name]
        batches = [others[start : start + size] for start in range(0, len(others), size)]
        if own_name is not None and len(others) < len(names):
            batches.append([own_name])
            with Progress(None):
                warn(
                    f"note: {own_name} comes last, because this command runs through it. If the script shuts it "
                    "down, this command cannot verify that it comes back"
                )
        return batches

    def _prepare(self, targets: Targets) -> None:
        """Announce the run and note the state of the services, so that all warnings precede the first prompt."""
        self._connection.open()
        self._synced_client = self._runner.client
        if self._options.is_paced and targets.expected_back:
            with Progress(None):
                warn(f"warning: {clause(targets.expected_back, 'is', 'are')} not alive, and will be left out")
        if self._options.wait_s is not None:
            from gossipd.ctl.commands.query.readiness import Readiness

            self._readiness = Readiness(self._connection, self._names, self._options.wait_s)
            self._readiness.record_start()

    def _run_batches(self, batches: list[list[str]]) -> None:
        readiness = self._readiness
        for number, batch in enumerate(batches, 1):
            label = f"batch {number} of {len(batches)}"
            if not self._get_ready(batch) or not self._send(batch, label):
                return
            if self._options.pause_s and (readiness or number < len(batches)):
                self._pause(self._options.pause_s, label)
            if readiness and not readiness.wait_for_batch(batch):
                self._is_wait_over = True
                return
            self._unverified = []
        self._is_wait_over = readiness is not None and not readiness.wait_for_all()

    def _get_ready(self, batch: list[str]) -> bool:
        """Get a fresh signature, and wait until all members are in order. Return False if they are not in time."""
        # A prompt can last long enough for a member to fail, and a wait long enough for the signature to expire.
        for _ in range(2):
            self._renew_signature()
            if self._readiness and not self._readiness.wait_for_all():
                self._is_wait_over = True
                return False
            if not (self._signer and self._signer.is_due()):
                break
        self._renew_signature()
        if self._readiness:
            self._readiness.expect_services_of(batch)
        client = self._connection.client()
        if client is not self._synced_client:
            self._adopt_restarted_daemon(client, batch)
        return True

    def _renew_signature(self) -> None:
        """Sign for the members that are still to be queried, unless the signature will last."""
        if self._signer and self._signer.is_due():
            self._signer.sign(self._names[self._sent_count :])

    def _adopt_restarted_daemon(self, client: Client, batch: list[str]) -> None:
        """Check that the daemon still passes signatures on, and give it time to find the members of the batch."""
        if self._signer:
            from gossipd.ctl.commands.query.signer import require_signature_support

            require_signature_support(client)
        deadline = monotonic() + REJOIN_S
        with Progress(lambda: "waiting for the restarted daemon to find the members"):
            while monotonic() < deadline and set(batch) - {member.name for member in client.members(status="alive")}:
                sleep(REJOIN_POLL_INTERVAL_S)
        self._synced_client = client

    def _send(self, batch: list[str], label: str) -> bool:
        """Query one batch, and return True if the run may go on."""
        try:
            result = self._runner.run(batch, {}, label, self._signer.signature if self._signer else b"")
        except (ConnectionLost, TimedOut, KeyboardInterrupt):
            self._record(batch, Query(iter(())))  # the daemon may have sent it, so these are not "not asked"
            raise
        self._record(batch, result.query)
        self.interruption = result.interruption
        return self.interruption is None and not self._summary.unsuccessful(self._options.requires_handler)

    def _record(self, batch: list[str], query: Query) -> None:
        self._sent_count += len(batch)
        self._unverified = batch
        self._summary.add(query, batch)

    def _pause(self, pause_s: float, label: str) -> None:
        end = monotonic() + pause_s
        with Progress(lambda: f"pausing for {format_duration(pause_s)} after {label}"):
            while (left_s := end - monotonic()) > 0:
                sleep(min(left_s, PAUSE_POLL_INTERVAL_S))
                try:
                    self._connection.client(within_s=PAUSE_POLL_INTERVAL_S)
                except ClientError:
                    pass  # the daemon is not needed until the pause is over

    def _record_wait_problems(self) -> None:
        """Put the members that --wait has not seen in order into the summary and into `wait_clauses`."""
        if self._readiness is None:
            return
        sent = set(self._names[: self._sent_count])
        after = f" after {format_duration(self._options.wait_s or 0.0)}" if self._is_wait_over else ""
        groups: dict[tuple[str, str], list[str]] = {}
        for node, why, services in self._readiness.problems:
            self._summary.not_back.append({"node": node, "services": list(services), "why": why})
            groups.setdefault((f"not back{after}" if node in sent else f"not ready{after}", why), []).append(node)
        for (state, why), names in list(groups.items())[:CLAUSES_MAX]:
            self.wait_clauses.append(clause(names, f"is {state}: {why}", f"are {state} (for each, {why})"))
        if len(groups) > CLAUSES_MAX:
            rest = [name for names in list(groups.values())[CLAUSES_MAX:] for name in names]
            self.wait_clauses.append(clause(rest, "has another problem", "have other problems"))
        reported = {problem.node for problem in self._readiness.problems}
        reported.update(self._summary.unsuccessful(require_handler=True))
        if unverified := [name for name in self._unverified if name not in reported]:
            why = "the run ended before it had settled"
            self._summary.not_back += [{"node": name, "services": [], "why": why} for name in unverified]
            self.wait_clauses.append(clause(unverified, "has", "have") + " not been verified to be back")
