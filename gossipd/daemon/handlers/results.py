"""What the scripts for one query come to."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from functools import partial

import trio

from gossipd.daemon.handlers.process import ProcessResult

KEPT_MAX = 256  # queries; then the oldest is dropped
LOOK_S = 0.1  # between looks whether all scripts of a query have ended


def responses_in(outcomes: Sequence[ProcessResult | None], patient: bool = True) -> Iterator[tuple[int, bytes]]:
    """Index and output of the scripts that succeeded and printed something, in the order of the configuration, as in
    Serf. If we are `patient`, only of those before the first script that still runs (None)."""
    for index, outcome in enumerate(outcomes):
        if outcome is None and patient:
            return
        if outcome is not None and outcome.succeeded and outcome.output:
            yield index, outcome.output


def result_of(outcomes: Sequence[ProcessResult]) -> ProcessResult:
    """The first that failed, else the first that printed something."""
    return min(outcomes, key=lambda outcome: (outcome.succeeded, not outcome.output))


class KeptResults:
    """Results of queries, by token, until a daemon has reported them: a script may restart or upgrade the daemon."""

    def __init__(self) -> None:
        self._queries: dict[bytes, list[ProcessResult | None]] = {}  # None: still runs

    @property
    def tokens(self) -> list[bytes]:
        return [*self._queries]

    def begin(self, token: bytes) -> Callable[[ProcessResult], None]:
        """A script for this query runs. Call the function with its outcome."""
        if len(self._queries) >= KEPT_MAX and token not in self._queries:
            del self._queries[next(iter(self._queries))]
        outcomes = self._queries.setdefault(token, [])
        outcomes.append(None)
        return partial(outcomes.__setitem__, len(outcomes) - 1)

    async def wait(self, token: bytes) -> ProcessResult | None:
        """When all its scripts have ended. None if there is no such query."""
        outcomes = self._queries.get(token, [])
        while None in outcomes:
            await trio.sleep(LOOK_S)
        return result_of([outcome for outcome in outcomes if outcome]) if outcomes else None

    def drop(self, token: bytes) -> None:
        self._queries.pop(token, None)
