"""Logs the queries that gossipctl sends, so that the log shows where a deployment stopped if its terminal is lost."""

from __future__ import annotations

import logging
from collections.abc import Collection
from enum import Enum

from gossipd.core.commands import QueryAnswer, QueryOutcome, StartQuery
from gossipd.model.commands.command_text import CommandText
from gossipd.model.commands.copy_script import CopyStep
from gossipd.model.commands.handlers import EXEC_QUERY
from gossipd.model.signatures.statement import run_id_of

NAMES_MAX = 50  # Each list of members in a log line is cut off after this many names.
LABEL_MAX = 200  # The client's label is cut off after this many characters.

log = logging.getLogger("gossipd.query")


class _MemberResult(Enum):
    """What a query has achieved on one member. The values are the keys in the log line, in this order."""

    FAILED = "failed"  # A script has failed or timed out.
    NO_RESULT = "no_result"  # A script has started, but its result has not arrived.
    NO_ACK = "no_ack"  # The member has sent nothing.
    NO_HANDLER = "no_handler"  # The member has no handler for the query.
    UNSUPPORTED = "unsupported"  # The member cannot receive a large or signed query.
    UNKNOWN = "unknown"  # The member has only acknowledged the query.
    SUCCEEDED = "succeeded"


# Any of these results makes the final log line a warning.
_FAILURES = (_MemberResult.FAILED, _MemberResult.NO_RESULT, _MemberResult.NO_ACK, _MemberResult.UNSUPPORTED)


class QueryLog:
    """Writes one log line when a query is sent, and one when it ends, even if its client has disconnected.

    Neither line contains the payload or the responses, which may be secret. A signed command gets a line of its own.
    """

    def __init__(self, query: StartQuery, peer: str, label: str) -> None:
        """`peer` identifies the client as the kernel reports it. `label` is the client's own description of itself."""
        self._query = query
        self._client_fields = f"client={peer!r} label={label[:LABEL_MAX]!r}"
        self._common_fields = f"name={query.name!r} {self._client_fields}"
        self._results: dict[str, _MemberResult] = {}  # by member name
        self._command = CommandText(query.payload or b"") if query.name == EXEC_QUERY and query.signature else None
        self._level = logging.DEBUG if self._command and self._command.copy_step is CopyStep.PIECE else logging.INFO

    def log_start(self) -> None:
        """Log that the query has been sent or resumed, and which members it addresses."""
        query = self._query
        targets = []
        if query.nodes:
            targets.append(f"nodes={_format_names(query.nodes)}")
        if query.tags:
            targets.append(f"tags={query.tags!r}")
        verb = "resumed" if query.resumes else "sent"
        log.log(self._level, "%s %s %s", verb, self._common_fields, " ".join(targets) or "nodes=all")
        if self._command and not query.resumes:
            fields = f"{self._command.logged()} id={run_id_of(query.signature)} {self._client_fields}"
            log.log(self._level, "signed name=%r %s", query.name, fields)

    def note_response(self, response: QueryAnswer) -> None:
        """Update a member's result from its acknowledgement, progress report, script result or plain response."""
        name = response.source
        if response.result is not None:
            failed = response.result.status or response.result.timed_out
            self._results[name] = _MemberResult.FAILED if failed else _MemberResult.SUCCEEDED
        elif response.running:
            self._results[name] = _MemberResult.NO_RESULT
        elif response.unsupported:
            self._results[name] = _MemberResult.UNSUPPORTED
        elif response.ack:
            self._results.setdefault(name, _MemberResult.NO_HANDLER if response.declined else _MemberResult.UNKNOWN)
        elif self._results.get(name, _MemberResult.UNKNOWN) is _MemberResult.UNKNOWN:
            self._results[name] = _MemberResult.SUCCEEDED

    def log_end(self, outcome: QueryOutcome) -> None:
        """Log the members grouped by result, as a warning if any has failed, has not finished or has sent nothing."""
        groups: dict[_MemberResult, list[str]] = {result: [] for result in _MemberResult}
        for name, result in self._results.items():
            groups[result].append(name)
        expected = set(outcome.silent or ())
        if not self._query.tags:  # With a tag filter, a named member is silent by design if its tags do not match.
            expected.update(self._query.nodes)
        groups[_MemberResult.NO_ACK] = [name for name in expected if name not in self._results]
        level = logging.WARNING if any(groups[result] for result in _FAILURES) else self._level
        summary = " ".join(f"{result.value}={_format_names(names)}" for result, names in groups.items() if names)
        log.log(level, "ended %s %s", self._common_fields, summary or "without any response")


def _format_names(names: Collection[str]) -> str:
    """Return the sorted names as one quoted, comma-separated string, shortened to NAMES_MAX names and a count."""
    text = ",".join(sorted(names)[:NAMES_MAX])
    if len(names) > NAMES_MAX:
        text += f" and {len(names) - NAMES_MAX} more"
    return repr(text)
