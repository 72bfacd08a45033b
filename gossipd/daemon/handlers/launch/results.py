"""Combines the results of all handlers that ran for one query, and keeps them while the daemon restarts."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from enum import Enum, auto
from functools import partial

import trio

from gossipd.config.handlers import Handler
from gossipd.core.event_filters import QUERY
from gossipd.daemon.handlers.launch.process import OUTPUT_BYTES_MAX, RESULT_BYTES_MAX, ProcessResult, not_run
from gossipd.daemon.handlers.launch.user import HandlerError
from gossipd.daemon.handlers.signatures.claim import Refused
from gossipd.model.commands.exec_payload import is_control_request
from gossipd.model.commands.handlers import EXEC_QUERY

KEPT_QUERIES_MAX = 256  # The service keeps the results of this many queries, and then drops the oldest.
# Finished scripts whose results cannot be reported yet keep this much output in all. Beyond that, 8 KiB of each remain.
HELD_OUTPUT_BYTES_MAX = 32 << 20
JOB_PREFIX = "job."  # The result of a handler with `once` is kept too, under a token that begins like this.
# So is that of any other run for a user event. The service takes it for a job's, and waits for the daemon.
EVENT_PREFIX = JOB_PREFIX + " "
POLL_INTERVAL_S = 0.1  # `KeptResults.wait` checks this often whether all scripts of a query have finished.

_PARTIAL_NOTE = b"another handler for this query has succeeded on this member"


def output_bytes_max(token: bytes) -> int:
    """Return how much output the daemon needs of a run with this token."""
    return RESULT_BYTES_MAX if token and not token.startswith(EVENT_PREFIX.encode()) else OUTPUT_BYTES_MAX


def result_for_error(error: HandlerError) -> ProcessResult:
    """Return the failed result that stands in for a run without an exit status."""
    return replace(not_run(str(error)), refused=isinstance(error, Refused))


def candidate_responses(results: Sequence[ProcessResult | None], in_order: bool) -> Iterator[tuple[int, bytes]]:
    """Yield the index and output of each script that succeeded and printed something.

    `results` is in the order of the handlers in the settings, which also determines the response in Serf. It has None
    for a script that is still running. If `in_order` is True, nothing after the first such script is yielded.
    """
    for index, result in enumerate(results):
        if result is None and in_order:
            return
        if result is not None and result.succeeded and result.output:
            yield index, result.output


def decisive_result(results: Sequence[ProcessResult]) -> ProcessResult:
    """Return the result that represents the whole query: a failure if there is one, otherwise a success.

    Within each of these groups, the first result with output is preferred, and then the first result.
    """
    return min(results, key=lambda result: (result.succeeded, not result.output))


class Role(Enum):
    """What a handler's result says about a query."""

    OBSERVER = auto()  # The handler takes queries of any name, and needs no signature.
    PART = auto()  # It does a part of the work, so its success does not make up for another handler's refusal.
    WHOLE = auto()  # It runs a signed command. Other handlers for that are alternatives, as for other users.
    NONE = auto()  # It has no signers, and so cannot list or cancel commands.


@dataclass(frozen=True, slots=True)
class Source:
    """The handler that a result comes from."""

    role: Role = Role.PART
    signed_script: str = ""  # This is empty if the handler has no signers.


def source_of(handler: Handler, query_name: str, payload: bytes) -> Source:
    is_named = (QUERY, query_name) in handler.filters
    if is_control_request(query_name, payload):
        role = Role.WHOLE if handler.signers else Role.NONE
    elif handler.signers:
        role = Role.WHOLE if is_named and query_name == EXEC_QUERY else Role.PART
    else:
        role = Role.PART if is_named else Role.OBSERVER
    return Source(role, handler.script if handler.signers else "")


def relevant_results(runs: Sequence[tuple[Source, ProcessResult]]) -> list[ProcessResult]:
    """Return the results that the sender may get.

    A refusal does not count if another handler has accepted the signature for the same work. The remaining refusals
    are merged, because the signer may have meant any of their handlers. A failure says if it is not the only outcome.
    """
    if not any(source.signed_script for source, _ in runs):
        return [result for _, result in runs]
    runs = [(source, result) for source, result in runs if source.role is not Role.NONE]
    accepted = [source for source, result in runs if not result.refused]
    results = [result for _, result in runs if not result.refused]
    refusals = [
        result
        for source, result in runs
        if result.refused
        and not any(other.role is Role.WHOLE or other.signed_script == source.signed_script != "" for other in accepted)
    ]
    if refusals:
        results.append(replace(refusals[0], output=b"\n".join(dict.fromkeys(each.output for each in refusals))))
    if any(result.succeeded and source.role is not Role.OBSERVER for source, result in runs):
        return [each if each.succeeded else each.with_note(_PARTIAL_NOTE).cut_to(RESULT_BYTES_MAX) for each in results]
    return results


@dataclass(slots=True)
class _KeptRun:
    source: Source
    result: ProcessResult | None = None  # This stays None until the script has finished.


class KeptResults:
    """The handler service's store of query results, by token, that no daemon has reported yet.

    A script may restart or upgrade the daemon. The new daemon then fetches the result from here.
    """

    def __init__(self) -> None:
        self._queries: dict[bytes, list[_KeptRun]] = {}

    @property
    def tokens(self) -> list[bytes]:
        """The tokens of the stored queries, oldest first."""
        return [*self._queries]

    def add_run(self, token: bytes, source: Source) -> Callable[[ProcessResult], None]:
        """Register one more script for the query `token`, and return the function that stores its result."""
        if len(self._queries) >= KEPT_QUERIES_MAX and token not in self._queries:
            del self._queries[next(iter(self._queries))]
        run = _KeptRun(source)
        self._queries.setdefault(token, []).append(run)
        return partial(self._store, run)

    def _store(self, finished: _KeptRun, result: ProcessResult) -> None:
        """Store a script's result, and cut the long outputs of the oldest queries if there is too much output."""
        finished.result = result
        if len(result.output) <= OUTPUT_BYTES_MAX:
            return
        room = HELD_OUTPUT_BYTES_MAX
        for runs in reversed(self._queries.values()):
            for run in runs:
                if run.result and len(run.result.output) > room:
                    run.result = run.result.cut_to(OUTPUT_BYTES_MAX)
                elif run.result:
                    room -= len(run.result.output)

    async def wait(self, token: bytes) -> ProcessResult | None:
        """Wait for all scripts of the query `token` and return the decisive result, or None if the query is unknown."""
        runs = self._queries.get(token, [])
        while any(run.result is None for run in runs):
            await trio.sleep(POLL_INTERVAL_S)
        results = relevant_results([(run.source, run.result) for run in runs if run.result])
        return decisive_result(results) if results else None

    def drop(self, token: bytes) -> None:
        """Forget the query `token`, if it is stored."""
        self._queries.pop(token, None)
