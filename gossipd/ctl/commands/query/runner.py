"""Sends queries to the daemon, and prints the acknowledgements and responses as they arrive."""

from __future__ import annotations

import os
import sys
from math import inf
from time import monotonic

from gossipd.client.blocking import Answer, Client, ClientError, ConnectionLost, Query
from gossipd.cpython import signal
from gossipd.ctl.arguments import Arguments
from gossipd.ctl.commands.query.summary import QuerySummary
from gossipd.ctl.connection import connect, reconnect
from gossipd.ctl.output import elapsed_ms, json_line, json_text, printable, warn
from gossipd.ctl.payload import payload_json, payload_lines, read_payload
from gossipd.ctl.progress import Progress

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable

RELAY_FACTOR_MAX = 255  # the protocol stores it in one byte
RUNNING_NAMES_MAX = 5  # how many members the progress message names
RESTART_TIMEOUT_S = 30.0  # how long to wait for the daemon if it restarts during a query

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

    As a context manager, it shows a progress message and closes the connection at the end.
    """

    def __init__(self, arguments: Arguments) -> None:
        """Read the payload and the options, and connect to the daemon. Raises UsageError or ClientError."""
        self._arguments = arguments
        self.payload = read_payload(arguments)
        self._relay_factor = arguments.integer("relay_factor", default=0, minimum=0, maximum=RELAY_FACTOR_MAX)
        self._timeout_s = arguments.seconds("timeout", default=0.0)  # 0 leaves the time limit to the daemon
        self._format = arguments.text("output")
        self._started = monotonic()
        self._records: list[dict[str, object]] = []  # with -o json, the responses and results to print at the end
        self._progress = Progress(self._describe_progress)
        self._current: Query | None = None  # the query that the progress message describes
        self.client = connect(arguments)
        self.on_reconnect: Callable[[Client], None] | None = None  # is called before a query is resumed on a new client

    def __enter__(self) -> QueryRunner:
        # Treat these signals like Ctrl-C, so that the summary still says which members are done.
        for number in (signal.SIGHUP, signal.SIGTERM):
            signal.signal(number, signal.default_int_handler)
        self._progress.__enter__()
        return self

    def __exit__(self, *exception: object) -> None:
        self._progress.__exit__(*exception)
        self.client.close()

    def _describe_progress(self) -> str:
        """Return the progress message: how many members have acknowledged and answered, and which are still busy."""
        query = self._current
        if query is None:
            return "sending query"
        text = f"{len(query.acked)} acked, {len(query.answered) + len(query.done)} answered"
        if query.running:
            text += f", still running: {printable(', '.join(query.running[:RUNNING_NAMES_MAX]))}"
        if len(query.running) > RUNNING_NAMES_MAX:
            text += f" and {len(query.running) - RUNNING_NAMES_MAX} more"
        return text

    def run(self, nodes: list[str], tags: dict[str, str], batch_label: str = "", signature: bytes = b"") -> QueryResult:
        """Send the query to the members that `nodes` and `tags` select, and print the responses as they arrive.

        The query is resumed if the daemon restarts. `batch_label`, such as "batch 2 of 4", appears in the daemon's log.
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
        deadline = monotonic() + (self._timeout_s or inf)
        was_resumed = False
        interruption: Interruption | None = None
        try:
            while True:
                try:
                    for answer in query:
                        self._show_answer(answer)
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
        return resumed

    def _show_answer(self, answer: Answer) -> None:
        """Print an acknowledgement, response or result immediately. With -o json, save all but acks for the end."""
        if answer.running:
            return
        if self._format == "json":
            if not answer.ack:
                self._records.append(_answer_json(answer, self._started))
            return
        self._progress.hide()
        sys.stdout.write(
            json_line(_answer_json(answer, self._started)) if self._format == "jsonl" else _answer_text(answer)
        )
        sys.stdout.flush()

    def show_summary(self, summary: QuerySummary) -> None:
        """Print the final summary in the requested format. With -o json, this prints the whole document."""
        outcome = {**summary.to_json(), "duration_ms": elapsed_ms(self._started)}
        if self._format == "json":
            answers = [record for record in self._records if record["type"] == "answer"]
            results = [record for record in self._records if record["type"] == "result"]
            sys.stdout.write(
                json_text({"name": self._arguments.words[0], "answers": answers, "results": results, **outcome})
            )
        elif self._format == "jsonl":
            sys.stdout.write(json_line({"type": "done", **outcome}))
        else:
            sys.stdout.write(summary.to_text(acks_requested=not self._arguments.flag("no_ack")))
            if summary.unknown and not (summary.answered or summary.done):
                warn(
                    "no answer: the members listed as unknown have no handler for this query, or it failed "
                    "(see their logs)"
                )


def invoking_user() -> str:
    """Return the name of the user who runs this command, as in "alice as root" if it runs through sudo."""
    from pwd import getpwuid

    try:
        name = getpwuid(os.getuid()).pw_name
    except KeyError:
        name = f"uid {os.getuid()}"
    caller = os.environ.get("SUDO_USER", name)
    return name if caller == name else f"{caller} as {name}"


def _answer_json(answer: Answer, started: float) -> dict[str, object]:
    """Return the JSON record of an acknowledgement, response or result, as docs/json.md describes it.

    `started` is the start of the command in monotonic seconds. Keys may be added, but never removed.
    """
    if answer.ack:
        kind = "ack"
    elif answer.whole:
        kind = "answer"
    else:
        kind = "result"
    record: dict[str, object] = {
        "type": kind,
        "node": answer.node,
        **payload_json(answer.payload),
        "after_ms": elapsed_ms(started),
    }
    if not answer.ack:
        record |= {
            "status": answer.status,
            "timed_out": answer.timed_out,
            "left_out": answer.left_out,
            "script_ms": None if answer.duration_s is None else round(answer.duration_s * 1000, 3),
        }
    return record


def _answer_text(answer: Answer) -> str:
    """Format an acknowledgement, response or result, with further payload lines indented under the first."""
    name = printable(answer.node)
    if answer.ack:
        return f"ack     {name}\n"
    if answer.whole:
        label = "answer"
    elif answer.failed:
        label = "failed"
    else:
        label = "done"
    lines = payload_lines(answer.payload)
    if answer.left_out:
        lines.insert(0, f"[{answer.left_out} bytes left out]")
    if answer.failed:
        lines[0] = f"{_describe_failure(answer)}: {lines[0]}".removesuffix(": ")
    first, *others = lines
    margin = " " * (len(name) + 10)
    return f"{label:6}  {name}  {first}".rstrip() + "\n" + "".join(f"{margin}{line}\n" for line in others)


def _describe_failure(answer: Answer) -> str:
    """Describe how a member's handler failed and when, such as "status 1 after 0.3 s"."""
    status = answer.status or 0
    if answer.timed_out:
        cause = "timed out"
    elif status < 0:
        cause = f"signal {-status}"
    else:
        cause = f"status {status}"
    return f"{cause} after {answer.duration_s or 0.0:.1f} s"
