"""Handlers for `members`: a script that gets the whole list, so that a file can follow the cluster."""

from __future__ import annotations

import logging
from copy import copy
from math import inf

import trio

from gossipd.config.handlers import Handler
from gossipd.core.events import MEMBERS, MemberEvent
from gossipd.daemon.engine import Engine
from gossipd.daemon.handlers.environment import has_safe_name
from gossipd.daemon.handlers.executor import Executor
from gossipd.daemon.handlers.process import ProcessResult
from gossipd.daemon.readiness import ViewReadiness
from gossipd.daemon.tasks import open_tasks
from gossipd.panic_threshold import Failure, serving_members

LOOK_S = 0.5  # between looks whether the list is certain
SETTLE_S = 2.0  # from then on, in which further members are found
RETRY_MAX_S = 600.0  # between attempts of a script that fails, from its interval on, doubling

log = logging.getLogger("gossipd.handlers")


class Reconciler:
    """Runs one script when the cluster is found, and after changes: one run at a time, which covers all changes before
    it. None while the list is a guess."""

    def __init__(self, engine: Engine, handler: Handler, scripts: Executor, readiness: ViewReadiness) -> None:
        self._readiness = readiness
        self._engine, self._handler, self._scripts = engine, handler, scripts
        self._changed = trio.Event()
        self._failures: dict[str, Failure] = {}
        self._scope = trio.CancelScope()
        self._script_runs = self._stopped = False

    def run_again(self) -> None:
        """Soon, whether anything has changed or not."""
        self._changed.set()

    def stop(self) -> None:
        """Start no further run. A script that is running may finish."""
        self._stopped = True
        if not self._script_runs:
            self._scope.cancel()

    async def run(self) -> None:
        """Until `stop`."""
        with self._scope:
            async with open_tasks(self._engine.guard) as tasks:
                tasks.start_loop(self._follow)

    async def _follow(self) -> None:
        self.run_again()  # the first run needs no change
        retry_s = 0.0
        while True:
            with trio.move_on_after(retry_s or inf):
                await self._changed.wait()
            await self._wait_for_certainty()
            self._changed = trio.Event()
            begun = trio.current_time()
            listed = self._engine.node.members()
            chosen, self._failures = serving_members(listed, listed, self._failures, self._engine.clock())
            members = [copy(member) for member in chosen if self._handler.unsafe_names or has_safe_name(member)]
            outcome = await self._run_script(MemberEvent(MEMBERS, members))
            succeeded = outcome is not None and outcome.succeeded
            retry_s = 0.0 if succeeded else min(2 * retry_s or self._handler.interval_s, RETRY_MAX_S)
            await trio.sleep_until(begun + self._handler.interval_s)

    async def _run_script(self, event: MemberEvent) -> ProcessResult | None:
        def begins() -> None:
            self._script_runs = True

        try:
            return await self._scripts.run(self._handler, event, self._scripts.turns.enqueue(self._handler, []), begins)
        finally:
            self._script_runs = False
            if self._stopped:
                self._scope.cancel()

    async def _wait_for_certainty(self) -> None:
        if not (until := self._readiness.not_ready_reason()):
            return
        log.info("files wait until %s script=%r", until, self._handler.script)
        while self._readiness.not_ready_reason():
            await trio.sleep(LOOK_S)
        await trio.sleep(SETTLE_S)
