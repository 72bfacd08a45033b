"""Drives the state machine for handlers with `once` (core/once.py), and logs why this member does not run one."""

from __future__ import annotations

import logging
from collections.abc import Callable
from math import inf

import trio

from gossipd.core.effects import Effect
from gossipd.core.event_filters import kind_and_name
from gossipd.core.events import MemberEvent
from gossipd.core.once import DecidedEvent, Once, OnceDecision, SharedEvent
from gossipd.daemon.engine import Engine
from gossipd.daemon.handlers.launch.log_text import LOGGED_NAME_MAX, NAMES_LOGGED
from gossipd.daemon.log.throttle import Throttle, suppressed_suffix
from gossipd.daemon.member_list_readiness import ViewReadiness
from gossipd.daemon.tasks import Tasks

_LOG_LINES = {
    OnceDecision.TAKE_OVER: (logging.INFO, "once handler taken over from a member that may not have run it"),
    OnceDecision.HOLD: (logging.DEBUG, "once handler left to another member"),
    OnceDecision.WAIT: (logging.DEBUG, "once handler deferred until another member is found"),
    OnceDecision.SKIP: (logging.DEBUG, "once handler skipped for members that joined before this node"),
    OnceDecision.OVERFLOW: (logging.INFO, "once handler has too many held events, the oldest cannot be taken over"),
}

log = logging.getLogger("gossipd.handlers")


class Standby:
    """Passes on the events for which this member runs its `once` handlers. Without such handlers, it does nothing."""

    def __init__(
        self, engine: Engine, readiness: ViewReadiness, tasks: Tasks, run: Callable[[str, SharedEvent], None]
    ) -> None:
        """`run(once, event)` queues the runs for a held event of the handlers that have this `once` name."""
        self._engine = engine
        self._readiness = readiness
        self._tasks = tasks
        self._run = run
        self._once: Once | None = None
        self._info_lines = Throttle()
        self._timer_scope = trio.CancelScope()

    def set_names(self, names: list[str]) -> None:
        """Follow these `once` names from now on."""
        if self._once is None and names:
            self._once = Once(self._engine.node, self._readiness.may_have_cluster, self._engine.clock())
            self._engine.node.host.set_observer(self._once)
            self._tasks.start(self._run_timers)
        if self._once is not None:
            self._once.set_names(names)

    async def _run_timers(self) -> None:
        """Advance the state machine at its deadlines, until `stop` is called."""
        with self._timer_scope:
            await self._engine.run_timers(self)

    def first(self, once: str) -> str:
        """Return the name of the member that runs the `members` handlers with this `once` name."""
        assert self._once is not None
        return self._once.first(once)

    def candidates(self, once: str, count: int) -> list[str]:
        return self._once.candidates(once, count) if self._once else []

    def select(self, once: str, event: SharedEvent) -> SharedEvent | None:
        """Return the part of a new event, if any, for which the handlers with this name run now, and hold the rest."""
        assert self._once is not None
        now = self._engine.clock()
        self._apply(self._once.advance(now))  # Earlier events must run first.
        decisions = self._once.on_event(once, event, now)
        self._apply([decided for decided in decisions if decided.decision is not OnceDecision.RUN])
        return next((decided.event for decided in decisions if decided.decision is OnceDecision.RUN), None)

    def stop(self) -> None:
        """Run the held events that would otherwise be lost when the daemon stops, and drop the others."""
        self._timer_scope.cancel()
        if self._once is not None:
            self._apply(self._once.stop(self._engine.clock()))

    def next_deadline(self) -> float:
        return self._once.next_deadline() if self._once else inf

    def advance(self, now: float, out: list[Effect]) -> None:
        if self._once is not None:
            self._apply(self._once.advance(now))

    def _apply(self, decisions: list[DecidedEvent]) -> None:
        for decided in decisions:
            with self._engine.guard:
                if decided.decision in (OnceDecision.RUN, OnceDecision.TAKE_OVER):
                    self._run(decided.once, decided.event)
                if decided.decision is not OnceDecision.RUN:
                    self._log(decided)

    def _log(self, decided: DecidedEvent) -> None:
        """Log a decision. Peers can cause any number of them, so the lines above debug level are rate-limited."""
        level, phrase = _LOG_LINES[decided.decision]
        if not log.isEnabledFor(level):
            return
        suppressed = self._info_lines.admit(phrase, self._engine.clock()) if level > logging.DEBUG else 0
        if suppressed is not None:
            runner = f" member={decided.runner[:LOGGED_NAME_MAX]!r}" if decided.runner else ""
            event = _describe(decided.event)
            log.log(level, "%s once=%s%s %s%s", phrase, decided.once, runner, event, suppressed_suffix(suppressed))


def _describe(event: SharedEvent) -> str:
    """Return the fields that identify an event in the log."""
    kind, name = kind_and_name(event)
    if isinstance(event, MemberEvent):
        names = [member.name[:LOGGED_NAME_MAX] for member in event.members[:NAMES_LOGGED]]
        return f"event={kind} members={len(event.members)} names={names!r}"
    return f"event={kind} name={name[:LOGGED_NAME_MAX]!r} ltime={event.ltime}"
