"""Sends queries to the daemon, and passes what arrives to the view that the options select."""

from __future__ import annotations

import os
import sys
from math import inf
from time import monotonic

from gossipd.client.blocking import Answer, Client, ClientError, ConnectionLost, Query
from gossipd.cpython import signal
from gossipd.ctl.cli.arguments import Arguments
from gossipd.ctl.cli.spec_types import FOLD, JSON, JSONL
from gossipd.ctl.commands.query.names import list_ranges
from gossipd.ctl.commands.query.summary import QuerySummary, Targets
from gossipd.ctl.commands.query.views import INTERRUPTED, Arrival, TextView, View
from gossipd.ctl.connection import RESTART_TIMEOUT_S, connect, reconnect
from gossipd.ctl.text.output import elapsed_ms, warn_verbatim
from gossipd.ctl.text.payload import read_payload
from gossipd.ctl.text.progress import Progress
from gossipd.model.ranges import fold
from gossipd.text import pluralize, printable

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable

    from gossipd.ctl.commands.query.fetcher import Fetcher

RELAY_FACTOR_MAX = 255  # the protocol stores it in one byte
RUNNING_NAMES_MAX = 1000  # beyond this, the progress message only counts the busy members, as folding takes time
SIGNAL_COPY_S = 0.1  # a signal that follows another within this time is not a second Ctrl-C

# The `left_out_why` of an output that was cut, but has no reference.
CUT_BY_EARLIER_VERSION = "an earlier version of gossipd, on the member or on this machine, passes on only the end"

# The exceptions that can end a query early without discarding the results so far.
Interruption = KeyboardInterrupt | ClientError


class QueryResult:
    """The outcome of one query.

    `query` holds the results of the members. `silent` names the members that did not respond according to the daemon,
    or is None if the daemon cannot tell. `interruption` is the exception that ended the query early, if any.
    """

    def __init__(self, query: Query, silent: list[str] | None, interruption: Interruption | None) -> None:
        self.query = query
        self.silent = silent
        self.interruption = interruption


class QueryRunner:
    """Sends the query of a command line, once or once per batch, and prints what arrives.

    As a context manager, it shows a progress message and closes the connection at the end. Call `expect` before
    the first query.
    """

    def __init__(self, arguments: Arguments) -> None:
        """Read the payload and the options, and connect to the daemon.

        Raises UsageError or ClientError, or CommandFailed if the directory of --output-dir cannot be used.
        """
        self._arguments = arguments
        self.payload = read_payload(arguments)
        self._relay_factor = arguments.integer("relay_factor", default=0, minimum=0, maximum=RELAY_FACTOR_MAX)
        self._timeout_s = arguments.seconds("timeout", default=0.0)  # 0 leaves the time limit to the daemon
        self._started = monotonic()
        self._progress = Progress(self._describe_progress)
        self._current: Query | None = None  # the query that the progress message describes
        self._view = _choose_view(arguments, self._progress)
        self._fetcher: Fetcher | None = None  # created when the first long output is announced
        self._restarted_at = -inf  # when a query was last resumed
        self._interrupted_at = -inf
        self._ended: set[str] = set()
        self._failed: set[str] = set()
        self._fetching: set[str] = set()
        self._incomplete: dict[str, list[str]] = {}  # the members whose output is incomplete, by the reason
        self._member_count = 0  # in all batches
        self._batch_label = ""
        self.client = connect(arguments)
        self.on_reconnect: Callable[[Client], None] | None = None  # is called before a query is resumed on a new client

    def __enter__(self) -> QueryRunner:
        # Treat all of these like Ctrl-C, so that the summary still says which members are done.
        for number in (signal.SIGHUP, signal.SIGINT, signal.SIGTERM):
            if signal.getsignal(number) != signal.SIG_IGN:  # under nohup, a run must outlast its terminal
                signal.signal(number, self._interrupt)
        self._progress.__enter__()
        return self

    def _interrupt(self, signal_number: int, frame: object) -> None:
        """Raise KeyboardInterrupt, except for a copy of the last signal, which wrappers such as `timeout` send."""
        if monotonic() - self._interrupted_at > SIGNAL_COPY_S:
            self._interrupted_at = monotonic()
            raise KeyboardInterrupt

    def __exit__(self, *exception: object) -> None:
        self._progress.__exit__(*exception)
        self.client.close()

    @property
    def lost_output(self) -> bool:
        """True if an output could not be written to its file."""
        return self._view.failed

    def expect(self, targets: Targets) -> None:
        """Pass the members of all batches to the progress message and the view."""
        self._member_count = len(targets.alive)
        self._view.expect(targets)

    def _describe_progress(self) -> str:
        """Return the progress message, such as "12 of 50 ended, 1 failed, at work: web[13-50]"."""
        query = self._current
        if query is None:
            return "sending query"
        ended = len(self._ended)
        # More members than expected may respond, if some have joined in the meantime.
        parts = [f"{ended} of {max(self._member_count, ended)} ended" if self._member_count else f"{ended} ended"]
        if self._batch_label:
            parts.append(self._batch_label)
        if self._failed:
            parts.append(f"{len(self._failed)} failed")
        if self._fetching:
            parts.append(f"fetching {pluralize(len(self._fetching), 'output')}")
        if len(query.running) > RUNNING_NAMES_MAX:
            parts.append(f"at work: {len(query.running)} members")
        elif query.running:
            parts.append(f"at work: {printable(fold(query.running))}")
        return ", ".join(parts)

    def run(self, nodes: list[str], tags: dict[str, str], batch_label: str = "", signature: bytes = b"") -> QueryResult:
        """Send the query to the members that `nodes` and `tags` select, and print the responses as they arrive.

        The query is resumed if the daemon restarts. `batch_label`, such as "batch 2 of 4", appears in the daemon's log.
        All long outputs have been fetched, or given up, when this returns.
        Raises ClientError if the query cannot be sent, or if the connection fails before it can be resumed.
        """
        query = self.client.query(
            self._arguments.words[0],
            self.payload,
            nodes=nodes,
            ack=not self._arguments.flag("no_ack"),
            tags=tags,
            relay_factor=self._relay_factor,
            timeout_s=self._timeout_s,
            results=True,
            label=f"{invoking_user()}, {batch_label}" if batch_label else invoking_user(),
            signature=signature,
        )
        self._current = query
        self._batch_label = batch_label
        deadline = monotonic() + (self._timeout_s or inf)
        was_resumed = False
        interruption: Interruption | None = None
        try:
            while True:
                try:
                    for answer in query:
                        self._receive(answer)
                    break
                except ClientError as error:
                    if query.sent is None:
                        raise  # the daemon is Serf's agent, or no member has acknowledged the query yet
                    resumed = self._resume(query, deadline) if isinstance(error, ConnectionLost) else None
                    if resumed is None:
                        interruption = error if monotonic() < deadline else None
                        break
                    query = self._current = resumed
                    was_resumed = True
        except KeyboardInterrupt as interrupt:
            interruption = interrupt
        if self._fetcher is not None:
            interruption = self._fetcher.finish(isinstance(interruption, KeyboardInterrupt)) or interruption
        # A restarted daemon does not know which members the query was sent to.
        return QueryResult(query, None if was_resumed else query.silent, interruption)

    def _resume(self, query: Query, deadline: float) -> Query | None:
        """Reconnect to a restarting daemon and return the continuation of `query`, or None if it does not come back.

        A handler may restart the daemon, for example to upgrade it, while the results of other members are still to
        come. `deadline` is the end of the query in monotonic seconds.
        """

        def request_resumption(client: Client) -> Query:
            if self.on_reconnect is not None:
                self.on_reconnect(client)
            timeout_s = max(0.001, deadline - monotonic()) if self._timeout_s else 0.0
            return client.resume_query(query, timeout_s)

        self.client.close()
        reconnected = reconnect(self._arguments, min(RESTART_TIMEOUT_S, deadline - monotonic()), request_resumption)
        if reconnected is None:
            return None
        self.client, resumed = reconnected
        resumed.go_on_from(query)
        self._restarted_at = monotonic()
        return resumed

    def _receive(self, answer: Answer) -> None:
        """Count an acknowledgement, response or result, and have it shown as soon as its output is there."""
        if answer.running:
            return
        if not answer.ack or answer.declined or answer.unsupported:
            self._ended.add(answer.node)
        if answer.failed:
            self._failed.add(answer.node)
        arrival = Arrival(answer, elapsed_ms(self._started))
        if answer.reference:
            self._fetching.add(answer.node)
            try:
                self._fetcher = self._fetcher or self._create_fetcher()
            except KeyboardInterrupt:  # it arrived during the imports, and the summary will list this member
                arrival.left_out_why = INTERRUPTED
                self._show(arrival)
                raise
        elif answer.left_out:
            arrival.left_out_why = CUT_BY_EARLIER_VERSION
        if self._fetcher is None:
            self._show(arrival)
        else:
            self._fetcher.add(arrival)

    def _create_fetcher(self) -> Fetcher:
        from gossipd.ctl.commands.query.fetcher import Fetcher

        return Fetcher(lambda: connect(self._arguments), lambda: self._restarted_at, self._view, self._show)

    def _show(self, arrival: Arrival) -> None:
        """Pass an arrival to the view. Once there is a fetcher, its thread calls this."""
        answer = arrival.answer
        if not answer.ack:
            self._fetching.discard(answer.node)
        if arrival.left_out_why:
            self._incomplete.setdefault(arrival.left_out_why, []).append(answer.node)
        self._view.add(arrival)

    def show_summary(self, summary: QuerySummary) -> None:
        """Print what the format has left for the end, the summary, and which outputs are incomplete."""
        self._view.finish(summary, elapsed_ms(self._started))
        for reason, names in self._incomplete.items():
            warn_verbatim(printable(f"output of {list_ranges(names)} is incomplete: {reason}"))


def _choose_view(arguments: Arguments, progress: Progress) -> View:
    """Return the view that the options select. Only its own module is imported, which keeps the start fast."""
    acks_requested = not arguments.flag("no_ack")
    output_format = arguments.text("output")
    if directory := arguments.text("output_dir"):
        from gossipd.ctl.commands.query.directory_view import DirectoryView

        return DirectoryView(directory, acks_requested)
    if output_format == FOLD:
        from gossipd.ctl.commands.query.fold_view import FoldView

        return FoldView(acks_requested)
    if output_format in (JSON, JSONL):
        from gossipd.ctl.commands.query.json_views import JsonLinesView, JsonView

        return JsonView(arguments.words[0]) if output_format == JSON else JsonLinesView(progress)
    if sys.stdout.isatty():
        from gossipd.ctl.commands.query.member_lines import TerminalTextView

        return TerminalTextView(progress, acks_requested)
    return TextView(progress, acks_requested)


def invoking_user() -> str:
    """Return the name of the user who runs this command, as in "alice as root" if it runs through sudo."""
    from pwd import getpwuid

    try:
        name = getpwuid(os.getuid()).pw_name
    except KeyError:
        name = f"uid {os.getuid()}"
    caller = os.environ.get("SUDO_USER", name)
    return name if caller == name else f"{caller} as {name}"
