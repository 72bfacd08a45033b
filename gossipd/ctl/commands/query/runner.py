"""Sends a query, and shows what arrives."""

from __future__ import annotations

import _signal as signal  # type: ignore[import-not-found]     # `import signal` takes 5 ms
import os
import sys
from math import inf
from time import monotonic

from gossipd.client.blocking import Answer, ClientError, ConnectionLost, Query
from gossipd.ctl.arguments import Arguments
from gossipd.ctl.commands.query.summary import QuerySummary
from gossipd.ctl.connection import connect, reconnect
from gossipd.ctl.output import json_line, json_text, printable, since_ms, warn
from gossipd.ctl.payload import payload_argument, payload_json, payload_lines
from gossipd.ctl.progress import Progress

RELAY_FACTOR_MAX = 255
AT_WORK_SHOWN = 5  # names in the progress message
INTERRUPT = "interrupted"
RETURN_S = 30.0  # how long the daemon here may take to restart


class QueryRunner:
    """Sends queries, and shows what arrives."""

    def __init__(self, arguments: Arguments) -> None:
        """Raises UsageError."""
        self._arguments, self.payload = arguments, payload_argument(arguments)
        self._relay_factor = arguments.number("relay_factor", 0, 0, RELAY_FACTOR_MAX)
        self._timeout_s, self._format = arguments.seconds("timeout", 0.0), arguments.text("output")
        self._begun = monotonic()
        self._answers: list[dict[str, object]] = []
        self._progress = Progress(self._describe)
        self._sent = self.resumed = False
        self.client = connect(arguments)
        self.query: Query

    def __enter__(self) -> QueryRunner:
        for number in (signal.SIGHUP, signal.SIGTERM):  # they also want to know what is done, and what is not
            signal.signal(number, signal.default_int_handler)
        self._progress.__enter__()
        return self

    def __exit__(self, *exception: object) -> None:
        self._progress.__exit__(*exception)
        self.client.close()

    def _describe(self) -> str:
        if not self._sent:
            return "sending query"
        query = self.query
        names, more = query.running[:AT_WORK_SHOWN], len(query.running) - AT_WORK_SHOWN
        return "".join(
            (
                f"{len(query.acked)} acked, {len(query.answered) + len(query.done)} answered",
                f", at work: {printable(', '.join(names))}" if names else "",
                f" and {more} more" if more > 0 else "",
            )
        )

    def ask(self, nodes: list[str], tags: dict[str, str], batch: str = "") -> str:
        """Show each Answer until the query ends. Returns what cuts it short: INTERRUPT, an error, or "".

        `batch` says for the daemon's log which part of a rolling run this is. Raises ClientError if it cannot be sent.
        """
        self.query, self.resumed = (
            self.client.query(
                self._arguments.words[0],
                self.payload,
                nodes=nodes,
                ack=not self._arguments.flag("no_ack"),
                tags=tags,
                relay_factor=self._relay_factor,
                timeout_s=self._timeout_s,
                results=True,
                label=f"{_user()}, {batch}" if batch else _user(),
            ),
            False,
        )
        self._sent = True
        until = monotonic() + (self._timeout_s or inf)
        try:
            while True:
                try:
                    for answer in self.query:
                        self._show(answer)
                    return ""
                except ClientError as error:
                    if self.query.sent is None:
                        raise  # Serf's agent, or nobody has acknowledged the query yet
                    if not isinstance(error, ConnectionLost) or not self._resume(until):
                        return "" if monotonic() >= until else str(error)
        except KeyboardInterrupt:
            return INTERRUPT

    def _resume(self, until: float) -> bool:
        """The daemon here restarts: scripts may upgrade it, and results still come. False if it does not return."""
        self.client.close()
        found = reconnect(
            self._arguments,
            min(RETURN_S, until - monotonic()),
            lambda client: client.resume_query(self.query, max(0.001, until - monotonic()) if self._timeout_s else 0.0),
        )
        if found is None:
            return False
        self.client, again = found
        again.go_on_from(self.query)
        self.query, self.resumed = again, True
        return True

    def _show(self, answer: Answer) -> None:
        if answer.running:
            return
        if self._format == "json":
            self._answers += [] if answer.ack else [_answer_json(answer, self._begun)]
            return
        self._progress.hide()
        sys.stdout.write(
            json_line(_answer_json(answer, self._begun)) if self._format == "jsonl" else _answer_text(answer)
        )
        sys.stdout.flush()

    def end(self, fates: QuerySummary) -> None:
        outcome = {**fates.json(), "duration_ms": since_ms(self._begun)}
        if self._format == "json":
            answers, results = ([one for one in self._answers if one["type"] == kind] for kind in ("answer", "result"))
            sys.stdout.write(
                json_text({"name": self._arguments.words[0], "answers": answers, "results": results, **outcome})
            )
        elif self._format == "jsonl":
            sys.stdout.write(json_line({"type": "done", **outcome}))
        else:
            sys.stdout.write(fates.text(not self._arguments.flag("no_ack")))
            if fates.unknown and not (fates.answered or fates.done):
                warn("no answer: the unknown members have no handler for this query, or it failed (their logs say why)")


def _user() -> str:
    """Who has typed the command, also through sudo."""
    from pwd import getpwuid

    try:
        name = getpwuid(os.getuid()).pw_name
    except KeyError:
        name = f"uid {os.getuid()}"
    caller = os.environ.get("SUDO_USER", name)
    return name if caller == name else f"{caller} as {name}"


def _answer_json(answer: Answer, begun: float) -> dict[str, object]:
    """As documented in docs/json.md; keys are only ever added."""
    kind = "ack" if answer.ack else "answer" if answer.whole else "result"
    record: dict[str, object] = {
        "type": kind,
        "node": answer.node,
        **payload_json(answer.payload),
        "after_ms": since_ms(begun),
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
    name = printable(answer.node)
    if answer.ack:
        return f"ack     {name}\n"
    word = "answer" if answer.whole else "failed" if answer.failed else "done"
    lines = payload_lines(answer.payload)
    if answer.left_out:
        lines.insert(0, f"[{answer.left_out} bytes left out]")
    if answer.failed:
        lines[0] = f"{_how_it_failed(answer)}: {lines[0]}".removesuffix(": ")
    first, *others = lines
    margin = " " * (len(name) + 10)
    return f"{word:6}  {name}  {first}".rstrip() + "\n" + "".join(f"{margin}{line}\n" for line in others)


def _how_it_failed(answer: Answer) -> str:
    status = answer.status or 0
    how = "timed out" if answer.timed_out else f"signal {-status}" if status < 0 else f"status {status}"
    return f"{how} after {answer.duration_s or 0.0:.1f} s"
