"""Confirms the timeout of a check with a second check that overlaps it, so that a hung service is down sooner.

A slow service must not suffer from that. A check is therefore doubled only if the one before it was quick, and a server
with one worker gets time for a request that has been abandoned.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import suppress
from math import inf

import trio

from gossipd.daemon.checks.command import CannotCheck
from gossipd.daemon.services.checks import CheckResult
from gossipd.daemon.tasks import Tasks
from gossipd.model.services.tags import TIMEOUT

SLOW_SHARE = 0.2  # After this share of its timeout, a check is joined by the one that would confirm its failure.


class OverlappingChecks:
    """Performs the checks of one instance."""

    def __init__(self, check: Callable[[], Awaitable[CheckResult]], timeout_s: float, tasks: Tasks) -> None:
        self._check = check
        self._slow_s = SLOW_SHARE * timeout_s
        self._tasks = tasks
        self._was_quick = False
        self._not_before = -inf

    async def run(self, *, may_overlap: bool) -> list[CheckResult]:
        """Return the result of a check and, if it has timed out, that of any second one. Raises CannotCheck."""
        if trio.current_time() < self._not_before:
            await trio.sleep_until(self._not_before)
        began_at = trio.current_time()
        overlaps = may_overlap and self._was_quick
        results = await self._check_and_confirm() if overlaps else [await self._check()]
        took_s = trio.current_time() - began_at
        self._was_quick = took_s < self._slow_s
        if overlaps and not self._was_quick and not results[0].reason:
            self._not_before = trio.current_time() + took_s
        return results

    async def _check_and_confirm(self) -> list[CheckResult]:
        confirmation: list[CheckResult] = []
        scope = trio.CancelScope()
        ended = trio.Event()

        async def confirm() -> None:
            try:
                with scope, suppress(CannotCheck):
                    await trio.sleep(self._slow_s)
                    confirmation.append(await self._check())
            finally:
                ended.set()

        self._tasks.start(confirm)
        try:
            result = await self._check()
            if result.reason != TIMEOUT:
                return [result]
            await ended.wait()
            return [result, *confirmation]
        finally:
            scope.cancel()
