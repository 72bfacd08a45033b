"""Event handlers: which events run which scripts, and who gets their results.

A run may last as long as `timeout` of its [[handler]] says; the default is in config/handlers.py.
"""

from __future__ import annotations

import logging
from collections import Counter
from collections.abc import Callable, Sequence
from contextlib import AbstractAsyncContextManager, suppress
from functools import partial

import trio

from gossipd.config.handlers import Handler
from gossipd.core.commands import Report, Respond, ScriptResult
from gossipd.core.event_filters import ANY, QUERY
from gossipd.core.events import MEMBER_FAILED, MEMBER_LEAVE, MEMBER_REAP, MEMBERS, Event, MemberEvent, QueryEvent
from gossipd.daemon.engine import Engine
from gossipd.daemon.handlers.environment import has_safe_name
from gossipd.daemon.handlers.executor import Executor, SaveSnapshot, about
from gossipd.daemon.handlers.local_launcher import LocalLauncher
from gossipd.daemon.handlers.process import ProcessResult
from gossipd.daemon.handlers.reconciler import Reconciler
from gossipd.daemon.handlers.results import responses_in, result_of
from gossipd.daemon.log.throttle import Throttle, suppressed_suffix
from gossipd.daemon.readiness import ViewReadiness
from gossipd.daemon.tasks import Tasks, open_tasks
from gossipd.errors import CommandError

EVENTS_MAX = 2048  # that wait for one script; further ones are dropped, counted and warned of
STOP_GRACE_S = 2.0  # for the scripts that still run, and what waits for them, when the daemon ends
PATIENCE = 0.75  # of a query's time limit; then a script that still runs does not hold back the response
UNSAFE_NAMES_LOGGED = 5  # of one event
LOGGED_NAME_MAX = 200  # characters

ENDS = (MEMBER_FAILED, MEMBER_LEAVE, MEMBER_REAP)
Turn = AbstractAsyncContextManager[None]

log = logging.getLogger("gossipd.handlers")


class Dispatcher:
    """All handlers. Turns has the order in which their scripts run."""

    def __init__(
        self,
        engine: Engine,
        launcher: LocalLauncher,
        readiness: ViewReadiness,
        save_snapshot: SaveSnapshot,
        tasks: Tasks,
    ) -> None:
        """`tasks`: for scripts that wait or run."""
        self._readiness = readiness
        self._handlers: tuple[Handler, ...] = ()
        self._confirmed: tuple[Handler, ...] = ()
        self._engine, self._launcher, self._tasks = engine, launcher, tasks
        self._scripts = Executor(engine, launcher, save_snapshot)
        self._waiting: Counter[str] = Counter()  # runs that are not over, by script
        self._followers: dict[Handler, Reconciler] = {}
        self._drops, self._unsafe_names = Throttle(), Throttle()
        self.stopped, self.idle = trio.Event(), trio.Event()
        engine.add_listener(self.on_event)
        engine.add_responder(self.may_respond)

    def begin(self, handlers: Sequence[Handler]) -> None:
        """With these handlers. Scripts run from the next checkpoint on."""
        self.replace(handlers)
        if any(kind in (ANY, QUERY) for handler in handlers for kind, _ in handler.filters):
            self._tasks.start(self._launcher.take_over, self._report, self._engine.guard)

    def replace(self, handlers: Sequence[Handler]) -> None:
        """Use these handlers from the next event on. Queued events still run the previous ones."""
        self._handlers = tuple(handlers)
        self._scripts.check(handlers)
        self._follow()

    async def confirm(self) -> None:
        """Make the launcher keep the present handlers if the settings files get a mistake. Raises HandlerError."""
        if self._handlers or self._confirmed:
            await self._launcher.accept_settings()
            self._confirmed = self._handlers

    def _follow(self) -> None:
        """Begin with new handlers for `members`, and end those that are gone."""
        handlers = [
            handler for handler in self._handlers if (MEMBERS, "") in handler.filters and not self.stopped.is_set()
        ]
        for handler in [handler for handler in self._followers if handler not in handlers]:
            self._followers.pop(handler).stop()
        for handler in handlers:
            if handler not in self._followers:
                self._followers[handler] = Reconciler(self._engine, handler, self._scripts, self._readiness)
                self._tasks.start(self._followers[handler].run)

    def run_for_members(self) -> None:
        """All handlers for `members`, as their templates may have changed."""
        for follower in self._followers.values():
            follower.run_again()

    def on_event(self, event: Event) -> None:
        if self.stopped.is_set():
            return
        if isinstance(event, MemberEvent):
            self.run_for_members()
        wanting = [handler for handler in self._handlers if handler.wants(event)]
        if isinstance(event, QueryEvent):
            self._on_query(event, wanting)
        elif wanting and isinstance(event, MemberEvent) and not all(map(has_safe_name, event.members)):
            self._add_with_unsafe_names(event, wanting)
        else:
            for handler in wanting:
                self._add(handler, event)

    def _add(self, handler: Handler, event: Event) -> None:
        if not self._has_room(handler):
            return
        members = event.members if isinstance(event, MemberEvent) else []
        turn, begins = self._scripts.turns.enqueue(handler, [member.name for member in members]), lambda: None
        if isinstance(event, MemberEvent) and event.kind in ENDS:
            self._engine.node.pin_departed(members)
            begins = partial(self._engine.node.unpin_departed, members)
        self._tasks.start(self._run, handler, event, turn, begins)

    async def _run(
        self, handler: Handler, event: Event, turn: Turn, begins: Callable[[], None] = lambda: None
    ) -> ProcessResult | None:
        try:
            return await self._scripts.run(handler, event, turn, begins)
        finally:
            self._waiting[handler.script] -= 1

    def _has_room(self, handler: Handler) -> bool:
        """Else the event is dropped."""
        if self._waiting[handler.script] <= EVENTS_MAX:  # one of them runs
            self._waiting[handler.script] += 1
            return True
        self._engine.count("handler events dropped")
        held = self._drops.admit(handler.script, self._engine.clock())
        if held is not None:
            log.warning(
                "handler too slow, events dropped script=%r dropped=%d waiting=%d", handler.script, held + 1, EVENTS_MAX
            )
        return False

    def _add_with_unsafe_names(self, event: MemberEvent, wanting: list[Handler]) -> None:
        """A joining node chooses its name: only handlers with `unsafe_names` get names that a shell could execute."""
        safe = MemberEvent(event.kind, [member for member in event.members if has_safe_name(member)])
        unsafe = [member.name for member in event.members if not has_safe_name(member)]
        for handler in wanting:
            if handler.unsafe_names:
                self._add(handler, event)
            elif safe.members:
                self._add(handler, safe)
        held = self._unsafe_names.admit(unsafe[0], self._engine.clock())
        if held is not None:
            passed = sum(handler.unsafe_names for handler in wanting)
            log.warning(
                "member names unsafe in scripts event=%s members=%d names=%s handlers_run=%d handlers_skipped=%d%s",
                event.kind,
                len(unsafe),
                ascii([name[:LOGGED_NAME_MAX] for name in unsafe[:UNSAFE_NAMES_LOGGED]]),
                passed,
                len(wanting) - passed,
                suppressed_suffix(held),
            )

    # queries

    def may_respond(self, query: QueryEvent) -> bool:
        return not self.stopped.is_set() and any(handler.wants(query) for handler in self._handlers)

    def _on_query(self, query: QueryEvent, wanting: list[Handler]) -> None:
        handlers = [handler for handler in wanting if self._has_room(handler)]
        if handlers:
            turns = [self._scripts.turns.enqueue(handler, None) for handler in handlers]
            self._tasks.start(self._report_to if query.token else self._answer, query, handlers, turns)
        elif wanting:
            self._engine.decline(query, self.may_respond)

    async def _answer(self, query: QueryEvent, handlers: list[Handler], turns: list[Turn]) -> None:
        """Run these scripts, and respond as soon as it is clear with what."""
        responded, patient = False, len(handlers) > 1
        tried: set[int] = set()

        def respond() -> None:
            nonlocal responded
            for index, output in responses_in(outcomes, patient):
                if not responded and index not in tried:
                    tried.add(index)
                    responded = self._respond(handlers[index], query, output)

        async def lose_patience() -> None:
            nonlocal patient
            await trio.sleep(PATIENCE * max(query.deadline - self._engine.clock(), 0.0))
            patient = False
            respond()

        outcomes: list[ProcessResult | None] = [None] * len(handlers)
        async with open_tasks(self._engine.guard) as tasks:
            if patient:
                tasks.start(lose_patience)
            await self._run_all(query, handlers, turns, outcomes, respond)
            tasks.cancel_scope.cancel()
        if not responded:
            self._engine.decline(query, self.may_respond)

    async def _report_to(self, query: QueryEvent, handlers: list[Handler], turns: list[Turn]) -> None:
        """Run these scripts, and have the sender of the query know how they are doing."""
        self._report(query.token)
        outcomes: list[ProcessResult | None] = [None] * len(handlers)
        await self._run_all(query, handlers, turns, outcomes, lambda: None)
        ended = [outcome for outcome in outcomes if outcome is not None]
        cut_short = self.stopped.is_set() and any(outcome.timed_out for outcome in ended)
        if len(ended) == len(handlers) and not cut_short:  # else nobody knows here how they would have ended
            result = result_of(ended)
            others = [
                one.output
                for one in ended
                if result.succeeded and one is not result and one.output and not one.left_out
            ]
            self._report(query.token, result, self._engine.is_only_responder(query, self.may_respond), others)
            await self._launcher.reported(query.token)

    async def _run_all(
        self,
        query: QueryEvent,
        handlers: list[Handler],
        turns: list[Turn],
        outcomes: list[ProcessResult | None],
        ended: Callable[[], None],
    ) -> None:
        """At the same time. `ended` is called whenever there is one more of the `outcomes`."""

        async def run(index: int) -> None:
            outcomes[index] = await self._run(handlers[index], query, turns[index])
            ended()

        async with open_tasks(self._engine.guard) as tasks:
            for index in range(len(handlers)):
                tasks.start(run, index)

    def _report(
        self, token: bytes, outcome: ProcessResult | None = None, last: bool = True, other_outputs: Sequence[bytes] = ()
    ) -> None:
        """`outcome`: None while scripts run."""
        result = (
            None
            if outcome is None
            else ScriptResult(outcome.status, outcome.duration_s, outcome.timed_out, outcome.left_out)
        )
        with suppress(CommandError):
            self._engine.submit(
                Report(token, result, outcome.output if outcome else b"", last, [*other_outputs]),
                lambda result, error: None,
            )

    def _respond(self, handler: Handler, query: QueryEvent, output: bytes) -> bool:
        """Return False if the response was refused, for example because it is too large."""

        def done(result: object, error: str) -> None:
            if error:
                log.warning("handler response not sent %s error=%r", about(handler, query), error)

        try:
            self._engine.submit(Respond(query.id, output), done)
        except CommandError as error:
            done(None, str(error))
            return False
        return True

    # the end

    async def close(self) -> None:
        """No more events. Scripts that run or wait get STOP_GRACE_S, then TERM, then KILL."""
        self.stopped.set()
        self._follow()
        self._scripts.stop()
        self._tasks.cancel_scope.deadline = trio.current_time() + STOP_GRACE_S
        await self.idle.wait()


async def run_handlers(
    engine: Engine,
    launcher: LocalLauncher,
    readiness: ViewReadiness,
    save_snapshot: SaveSnapshot,
    *,
    task_status: trio.TaskStatus[Dispatcher] = trio.TASK_STATUS_IGNORED,
) -> None:
    """Run scripts until closed."""
    async with open_tasks(engine.guard) as tasks:
        handlers = Dispatcher(engine, launcher, readiness, save_snapshot, tasks)
        task_status.started(handlers)
        await handlers.stopped.wait()
    handlers.idle.set()
