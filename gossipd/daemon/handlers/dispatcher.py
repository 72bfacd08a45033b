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

from gossipd.config.handlers import Hook
from gossipd.core.commands import Report, Respond, ScriptResult
from gossipd.core.event_filters import ANY, QUERY
from gossipd.core.events import MEMBER_FAILED, MEMBER_LEAVE, MEMBER_REAP, MEMBERS, Event, MemberEvent, QueryEvent
from gossipd.daemon.engine import Engine
from gossipd.daemon.handlers.environment import describe, has_safe_name
from gossipd.daemon.handlers.executor import Scripts, about
from gossipd.daemon.handlers.local_launcher import Launcher
from gossipd.daemon.handlers.process import Outcome
from gossipd.daemon.handlers.reconciler import Follower
from gossipd.daemon.handlers.results import responses_in, result_of
from gossipd.daemon.log.throttle import Throttle, more
from gossipd.daemon.tasks import Tasks, open_tasks
from gossipd.errors import CommandError

EVENTS_MAX = 2048               # that wait for one script; further ones are dropped, counted and warned of
STOP_GRACE_S = 2.0              # for the scripts that still run, and what waits for them, when the daemon ends
PATIENCE = 0.75                 # of a query's time limit; then a script that still runs does not hold back the response
UNSAFE_NAMES_LOGGED = 5         # of one event
LOGGED_NAME_MAX = 200           # characters

ENDS = (MEMBER_FAILED, MEMBER_LEAVE, MEMBER_REAP)
Turn = AbstractAsyncContextManager[None]

log = logging.getLogger("gossipd.handlers")


class Handlers:
    """All handlers. Turns has the order in which their scripts run."""

    def __init__(self, engine: Engine, launcher: Launcher, tasks: Tasks) -> None:
        """`tasks`: for scripts that wait or run."""
        self._hooks: tuple[Hook, ...] = ()
        self._confirmed: tuple[Hook, ...] = ()
        self._engine, self._launcher, self._tasks = engine, launcher, tasks
        self._scripts = Scripts(engine, self._launcher)
        self._waiting: Counter[str] = Counter()     # runs that are not over, by script
        self._followers: dict[Hook, Follower] = {}
        self._drops, self._unsafe_names = Throttle(), Throttle()
        self.stopped, self.idle = trio.Event(), trio.Event()
        engine.listeners.append(self.on_event)
        engine.responders.append(self.may_answer)

    def begin(self, hooks: Sequence[Hook]) -> None:
        """With these handlers. Scripts run from the next checkpoint on."""
        self.replace(hooks)
        if any(kind in (ANY, QUERY) for hook in hooks for kind, _ in hook.filters):
            self._tasks.start(self._launcher.take_over, self._report, self._engine.guard)

    def replace(self, hooks: Sequence[Hook]) -> None:
        """Use these handlers from the next event on. Queued events still run the previous ones."""
        self._hooks = tuple(hooks)
        self._engine.event_handlers = describe(self._hooks)
        self._scripts.check(hooks)
        self._follow()

    async def confirm(self) -> None:
        """Make the launcher keep the present handlers if the settings files get a mistake. Raises HandlerError."""
        if self._hooks or self._confirmed:
            await self._launcher.accept_settings()
            self._confirmed = self._hooks

    def _follow(self) -> None:
        """Begin with new handlers for `members`, and end those that are gone."""
        hooks = [hook for hook in self._hooks if (MEMBERS, "") in hook.filters and not self.stopped.is_set()]
        for hook in [hook for hook in self._followers if hook not in hooks]:
            self._followers.pop(hook).stop()
        for hook in hooks:
            if hook not in self._followers:
                self._followers[hook] = Follower(self._engine, hook, self._scripts)
                self._tasks.start(self._followers[hook].run)

    def run_for_members(self) -> None:
        """All handlers for `members`, as their templates may have changed."""
        for follower in self._followers.values():
            follower.run_again()

    def on_event(self, event: Event) -> None:
        if self.stopped.is_set():
            return
        if isinstance(event, MemberEvent):
            self.run_for_members()
        wanting = [hook for hook in self._hooks if hook.wants(event)]
        if isinstance(event, QueryEvent):
            self._on_query(event, wanting)
        elif wanting and isinstance(event, MemberEvent) and not all(map(has_safe_name, event.members)):
            self._add_with_unsafe_names(event, wanting)
        else:
            for hook in wanting:
                self._add(hook, event)

    def _add(self, hook: Hook, event: Event) -> None:
        if not self._has_room(hook):
            return
        members = event.members if isinstance(event, MemberEvent) else []
        turn, begins = self._scripts.turns.take(hook, [member.name for member in members]), lambda: None
        if isinstance(event, MemberEvent) and event.kind in ENDS:
            self._engine.node.hold_ends(members)
            begins = partial(self._engine.node.release_ends, members)
        self._tasks.start(self._run, hook, event, turn, begins)

    async def _run(self, hook: Hook, event: Event, turn: Turn,
                   begins: Callable[[], None] = lambda: None) -> Outcome | None:
        try:
            return await self._scripts.run(hook, event, turn, begins)
        finally:
            self._waiting[hook.script] -= 1

    def _has_room(self, hook: Hook) -> bool:
        """Else the event is dropped."""
        if self._waiting[hook.script] <= EVENTS_MAX:        # one of them runs
            self._waiting[hook.script] += 1
            return True
        self._engine.count("handler events dropped")
        held = self._drops.admit(hook.script, self._engine.clock())
        if held is not None:
            log.warning("handler too slow, events dropped script=%r dropped=%d waiting=%d",
                        hook.script, held + 1, EVENTS_MAX)
        return False

    def _add_with_unsafe_names(self, event: MemberEvent, wanting: list[Hook]) -> None:
        """A joining node chooses its name: only handlers with `unsafe_names` get names that a shell could execute."""
        safe = MemberEvent(event.kind, [member for member in event.members if has_safe_name(member)])
        unsafe = [member.name for member in event.members if not has_safe_name(member)]
        for hook in wanting:
            if hook.unsafe_names:
                self._add(hook, event)
            elif safe.members:
                self._add(hook, safe)
        held = self._unsafe_names.admit(unsafe[0], self._engine.clock())
        if held is not None:
            passed = sum(hook.unsafe_names for hook in wanting)
            log.warning("member names unsafe in scripts event=%s members=%d names=%s handlers_run=%d "
                        "handlers_skipped=%d%s", event.kind, len(unsafe),
                        ascii([name[:LOGGED_NAME_MAX] for name in unsafe[:UNSAFE_NAMES_LOGGED]]),
                        passed, len(wanting) - passed, more(held))

    # queries

    def may_answer(self, query: QueryEvent) -> bool:
        return not self.stopped.is_set() and any(hook.wants(query) for hook in self._hooks)

    def _on_query(self, query: QueryEvent, wanting: list[Hook]) -> None:
        hooks = [hook for hook in wanting if self._has_room(hook)]
        if hooks:
            turns = [self._scripts.turns.take(hook, None) for hook in hooks]
            self._tasks.start(self._report_to if query.token else self._answer, query, hooks, turns)
        elif wanting:
            self._engine.decline(query, self.may_answer)

    async def _answer(self, query: QueryEvent, hooks: list[Hook], turns: list[Turn]) -> None:
        """Run these scripts, and respond as soon as it is clear with what."""
        responded, patient = False, len(hooks) > 1
        tried: set[int] = set()

        def respond() -> None:
            nonlocal responded
            for index, output in responses_in(outcomes, patient):
                if not responded and index not in tried:
                    tried.add(index)
                    responded = self._respond(hooks[index], query, output)

        async def lose_patience() -> None:
            nonlocal patient
            await trio.sleep(PATIENCE * max(query.deadline - self._engine.clock(), 0.0))
            patient = False
            respond()

        outcomes: list[Outcome | None] = [None] * len(hooks)
        async with open_tasks(self._engine.guard) as tasks:
            if patient:
                tasks.start(lose_patience)
            await self._run_all(query, hooks, turns, outcomes, respond)
            tasks.cancel_scope.cancel()
        if not responded:
            self._engine.decline(query, self.may_answer)

    async def _report_to(self, query: QueryEvent, hooks: list[Hook], turns: list[Turn]) -> None:
        """Run these scripts, and have the sender of the query know how they are doing."""
        self._report(query.token)
        outcomes: list[Outcome | None] = [None] * len(hooks)
        await self._run_all(query, hooks, turns, outcomes, lambda: None)
        ended = [outcome for outcome in outcomes if outcome is not None]
        cut_short = self.stopped.is_set() and any(outcome.timed_out for outcome in ended)
        if len(ended) == len(hooks) and not cut_short:      # else nobody knows here how they would have ended
            result = result_of(ended)
            others = [one.output for one in ended
                      if result.succeeded and one is not result and one.output and not one.left_out]
            self._report(query.token, result, self._engine.is_last(query, self.may_answer), others)
            await self._launcher.reported(query.token)

    async def _run_all(self, query: QueryEvent, hooks: list[Hook], turns: list[Turn], outcomes: list[Outcome | None],
                       ended: Callable[[], None]) -> None:
        """At the same time. `ended` is called whenever there is one more of the `outcomes`."""
        async def run(index: int) -> None:
            outcomes[index] = await self._run(hooks[index], query, turns[index])
            ended()

        async with open_tasks(self._engine.guard) as tasks:
            for index in range(len(hooks)):
                tasks.start(run, index)

    def _report(self, token: bytes, outcome: Outcome | None = None, last: bool = True,
                other_outputs: Sequence[bytes] = ()) -> None:
        """`outcome`: None while scripts run."""
        result = None if outcome is None else ScriptResult(
            outcome.status, outcome.duration_s, outcome.timed_out, outcome.left_out)
        with suppress(CommandError):
            self._engine.submit(Report(token, result, outcome.output if outcome else b"", last, [*other_outputs]),
                                lambda result, error: None)

    def _respond(self, hook: Hook, query: QueryEvent, output: bytes) -> bool:
        """Return False if the response was refused, for example because it is too large."""
        def done(result: object, error: str) -> None:
            if error:
                log.warning("handler response not sent %s error=%r", about(hook, query), error)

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
    engine: Engine, launcher: Launcher,
    *,
    task_status: trio.TaskStatus[Handlers] = trio.TASK_STATUS_IGNORED,
) -> None:
    """Run scripts until closed."""
    async with open_tasks(engine.guard) as tasks:
        handlers = Handlers(engine, launcher, tasks)
        task_status.started(handlers)
        await handlers.stopped.wait()
    handlers.idle.set()
