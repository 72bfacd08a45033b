"""Runs the script of a handler when it is its turn, and logs how it ended."""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable, Sequence
from contextlib import AbstractAsyncContextManager

import trio

from gossipd.config.handlers import Handler
from gossipd.core.event_filters import kind_and_name
from gossipd.core.events import Event, MemberEvent, QueryEvent
from gossipd.daemon.engine import Engine
from gossipd.daemon.handlers.environment import standard_input, variables
from gossipd.daemon.handlers.local_launcher import LocalLauncher
from gossipd.daemon.handlers.ordering import RunOrder
from gossipd.daemon.handlers.process import SLOW_S, ProcessResult, not_run
from gossipd.daemon.handlers.user import HandlerError
from gossipd.daemon.log.throttle import Throttle, suppressed_suffix

CHILDREN_MAX = 64  # at once, of all scripts together
WAITS_LOG_INTERVAL_S = 60.0  # for each script that others wait for
LOGGED_BYTES_MAX = 1000  # of a failed script's output, its last

log = logging.getLogger("gossipd.handlers")

SaveSnapshot = Callable[[], Awaitable[None]]
"""A function that returns when the snapshot is on the disk, or after a short timeout."""


class Executor:
    def __init__(self, engine: Engine, launcher: LocalLauncher, save_snapshot: SaveSnapshot) -> None:
        self._save_snapshot = save_snapshot
        self._engine, self._launcher = engine, launcher
        self._room = trio.Semaphore(CHILDREN_MAX)
        self.turns = RunOrder(self._log_wait)  # for `run`
        self._waits = Throttle(WAITS_LOG_INTERVAL_S)
        self._released = False  # scripts run on without the daemon, which ends
        self._awaited: set[trio.CancelScope] = set()  # one for each script that runs

    def check(self, handlers: Sequence[Handler]) -> None:
        for handler in handlers:
            try:
                self._launcher.check(handler)
            except HandlerError as error:
                log.error("handler cannot run script=%r error=%r", handler.script, str(error))

    def stop(self) -> None:
        """From now on, do not wait for scripts that run on without the daemon."""
        self._released = self._launcher.outlives_daemon
        for patience in self._awaited if self._released else ():
            patience.cancel()

    def _log_wait(self, script: str, slow: str) -> None:
        held = self._waits.admit(slow, self._engine.clock()) if script != slow else None  # else it is logged as slow
        if held is not None:
            log.warning(
                "handler waits for another one script=%r slow=%r%s; if that one is stuck, kill it, or set its timeout",
                script,
                slow,
                suppressed_suffix(held),
            )

    async def run(
        self,
        handler: Handler,
        event: Event,
        turn: AbstractAsyncContextManager[None],
        begins: Callable[[], None] = lambda: None,
    ) -> ProcessResult | None:
        """None if the daemon ends first. `begins` is called when it is the script's turn."""
        outcome: ProcessResult | None = not_run("internal error")
        async with turn, self._room:
            begins()
            with self._engine.guard:
                outcome = await self._run(handler, event)
        return outcome

    async def _run(self, handler: Handler, event: Event) -> ProcessResult | None:
        self._engine.count("handler runs")
        environment = variables(event, self._engine.node.name, self._engine.tags)
        phase, outcome = "not started", None
        await self._save_snapshot()  # else a script that ends this machine would run again after each start
        try:
            token = event.token if isinstance(event, QueryEvent) else b""
            finish = await self._launcher.start(handler, environment, standard_input(event), token)
            phase = "failed"
            with trio.CancelScope() as patience:
                self._awaited.add(patience)
                if self._released:
                    patience.cancel()
                try:
                    outcome = await finish(
                        handler.timeout_s, lambda: log.warning("handler slow %s", about(handler, event))
                    )
                finally:
                    self._awaited.discard(patience)
        except HandlerError as error:
            self._engine.count("handler failures")
            log.warning("handler %s %s error=%r", phase, about(handler, event), str(error))
            return not_run(str(error))
        except trio.Cancelled:
            log.warning("handler killed, as the daemon stops %s", about(handler, event))
            raise
        if outcome is not None:
            self._conclude(handler, event, outcome)
        return outcome

    def _conclude(self, handler: Handler, event: Event, outcome: ProcessResult) -> None:
        facts = {"script": handler.script, "event": kind_and_name(event)[0], "outcome": outcome}
        if not outcome.succeeded:
            self._engine.count("handler timeouts" if outcome.timed_out else "handler failures")
            log.warning(
                "handler %s %s %s after_s=%.3f output=%r",
                "timed out" if outcome.timed_out else "failed",
                about(handler, event),
                outcome.describe(),
                outcome.duration_s,
                output_tail(outcome.output),
                extra=facts,
            )
        elif log.isEnabledFor(level := logging.INFO if outcome.duration_s > SLOW_S else logging.DEBUG):
            log.log(
                level,
                "handler done %s after_s=%.3f output=%r",
                about(handler, event),
                outcome.duration_s,
                output_tail(outcome.output),
                extra=facts if level == logging.DEBUG else None,
            )


def about(handler: Handler, event: Event) -> str:
    """A run in a log line: `script='x.sh' event=user:deploy ltime=7`."""
    kind, name = kind_and_name(event)
    if isinstance(event, MemberEvent):
        return f"script={handler.script!r} event={kind} members={len(event.members)}"
    return f"script={handler.script!r} event={kind}:{name} ltime={event.ltime}"


def output_tail(output: bytes) -> str:
    return output[-LOGGED_BYTES_MAX:].decode("utf-8", "backslashreplace").rstrip()
