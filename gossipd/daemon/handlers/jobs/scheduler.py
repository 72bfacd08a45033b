"""Queues the runs of a `unique` job that no event brings: those that are due, and those that a member requests."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from functools import partial
from itertools import accumulate
from math import inf

import trio

from gossipd.base.schedules import last_due, next_due
from gossipd.config.handlers import Handler
from gossipd.core.events import UserEvent
from gossipd.core.jobs.plan import Calendar, Planner, due_event, resignation
from gossipd.core.jobs.record import payload_digest
from gossipd.core.jobs.requests import Answer, Request, request_key
from gossipd.core.jobs.table import JobState
from gossipd.core.serf.ledger_exchange import SharedLedger
from gossipd.daemon.engine import Engine
from gossipd.daemon.handlers.jobs.keeper import JobKeeper, schedule_fault
from gossipd.daemon.handlers.jobs.requests import is_spared
from gossipd.daemon.handlers.jobs.runs import Job
from gossipd.daemon.health.faults import Fault
from gossipd.model.health.advice import advise, command
from gossipd.model.health.troubles import TroubleCause

TICK_S = 10.0  # The wall clock and the member list are read at least this often.
PAUSE_S = 0.05  # They are read at most this often, whatever peers send.
JOINING_S = 60.0  # After its start, a member waits at most this long for the cluster's plan.
JUMP_S = 30.0  # After its wall clock has jumped by more than this, as in a suspension, a member waits for as long.
DIFFERENCE_S = 600.0  # An edit of the schedule has this long to reach a member.
COMPARED_TIMES = 8  # Two schedules count as one if so many of their next due times are equal.


class Scheduler:
    def __init__(
        self,
        engine: Engine,
        job: Job,
        keeper: JobKeeper,
        enqueue: Callable[[Handler, UserEvent], None],
        awaits_members: Callable[[], bool],
    ) -> None:
        self.job = job
        self._engine = engine
        self._keeper = keeper
        self._enqueue = enqueue
        self._awaits_members = awaits_members
        self._name = job.handler.once
        self._planner = Planner(engine.node, self._name, job.has_started)
        now = engine.clock()
        self._joining_until = now + JOINING_S
        self._offset_s = engine.wall(now) - now
        self._calm_at = -inf
        self._changed = trio.Event()
        self._scope = trio.CancelScope()

    def wake(self) -> None:
        self._changed.set()

    def stop(self) -> None:
        self._scope.cancel()
        self._engine.node.ledger_exchange.responders.pop(request_key(self._name), None)
        self._engine.faults.clear(self)

    async def run(self) -> None:
        with self._scope:
            await self.job.loaded.wait()
            self._engine.node.ledger_exchange.responders[request_key(self._name)] = self._respond
            while True:
                self._changed = trio.Event()
                pause_s = TICK_S
                with self._engine.guard:
                    pause_s = self._review()
                await trio.sleep(PAUSE_S)
                with trio.move_on_after(max(pause_s - PAUSE_S, 0.0)):
                    await self._changed.wait()

    def _review(self) -> float:
        """Do what is due, and return the time until the next review."""
        node, now = self._engine.node, self._engine.clock()
        wall_time = self._engine.wall(now)
        state = self._keeper.state(self._name)
        has_jumped = abs(wall_time - now - self._offset_s) > JUMP_S
        self._offset_s = wall_time - now
        if fault := schedule_fault(self.job.handler, wall_time):
            self._engine.faults.report(self, fault)
            self._resign(state)
            return TICK_S
        if not (self.job.handler.schedule and state.schedule.text and state.setup.is_active):
            self._engine.faults.clear(self)
            self._resign(state)
            return inf
        if has_jumped and state.due.at:
            self._calm_at = now + JUMP_S
            self._resign(state)
        if now < self._calm_at or node.is_adding_members or (now < self._joining_until and self._awaits_members()):
            return 1.0
        if not self._compare_schedules(state, wall_time):
            self._resign(state)
            return TICK_S
        calendar = Calendar(partial(next_due, state.schedule.text), partial(last_due, state.schedule.text))
        step = self._planner.step(calendar, wall_time, now)
        if step.due:
            self._keeper.put(self._name, JobState(due=step.due))
        if step.event and not self.job.queued:
            self._enqueue(self.job.handler, step.event)
        return min(step.pause_s, 1.0 if step.event else TICK_S)

    def _resign(self, state: JobState) -> None:
        """Let another member become the planner, if this one is."""
        if state.due.member == self._engine.node.name:
            self._keeper.put(self._name, JobState(due=resignation(state.due)))

    def _compare_schedules(self, state: JobState, wall_time: float) -> bool:
        """Report a fault if the cluster's schedule is not this member's. Return False if it cannot be followed here."""
        own, shared = self.job.handler.schedule, state.schedule
        is_equal = is_usable = True
        if own != shared.text:
            try:
                is_equal = _next_times(own, wall_time) == _next_times(shared.text, wall_time)
            except ValueError:  # This machine may lack the time zone.
                is_equal = is_usable = False
        if is_equal:
            self._engine.faults.clear(self)
        else:
            reason = f'the job {self._name} follows the schedule "{shared.text}" of {shared.member}, not "{own}"'
            advice = advise("give all members one schedule and timezone, and run:", command("gossipctl reload"))
            fault = Fault(TroubleCause.HANDLER, f"schedule of {self._name}", reason, advice)
            self._engine.faults.report(self, fault, after_s=DIFFERENCE_S)
        return is_usable

    def _respond(self, request: SharedLedger) -> SharedLedger:
        """Raises WireError."""
        self._engine.node.jobs.merge_rows([request.row], self._engine.clock())
        return SharedLedger(request.handler, self._answer(Request.decode(request.ledger)).encode())

    def _answer(self, request: Request) -> Answer:
        event = request.event or self._repetition()
        if event is None:
            return Answer.UNKNOWN
        if not self.job.handler.matches(event) or (request.is_handover and is_spared(self._engine)):
            return Answer.DECLINED
        if self.job.has_started(event):
            return Answer.REPEAT
        self._enqueue(self.job.handler, event)
        return Answer.ACCEPTED

    def _repetition(self) -> UserEvent | None:
        """Return the event for a repetition of the last run. All members give it the same attempt."""
        handler, state = self.job.handler, self._keeper.state(self._name)
        event = self.job.last_event() or self._last_due_event(state)
        if event is None and (state.payloads.last or state.payloads.order != state.start.order):
            return None
        if event is None or not handler.matches(event):
            event = UserEvent(handler.filters[0][1] or self._name, event.payload if event else None, 0, False)
        return replace(event, ltime=0, is_replay=False, attempt=state.start.order or state.setup.order)

    def _last_due_event(self, state: JobState) -> UserEvent | None:
        """Return the event of the last due time if the last run was for that. A new member has no record of it."""
        try:
            event = due_event(self._name, last_due(state.schedule.text, self._engine.wall_time()))
        except ValueError:  # The job has no schedule that this member can follow.
            return None
        return event if payload_digest(event) == state.payloads.last else None


def _next_times(schedule: str, after: float) -> list[float]:
    return [*accumulate(range(COMPARED_TIMES), lambda due, _: float(next_due(schedule, due)), initial=after)]
