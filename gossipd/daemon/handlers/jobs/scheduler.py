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
from gossipd.core.jobs.states import is_cut_off_from_runners
from gossipd.core.jobs.table import JUST_NOW, SECONDS_MAX, JobState
from gossipd.core.serf.ledger_exchange import SharedLedger
from gossipd.daemon.engine import Engine
from gossipd.daemon.handlers.jobs.keeper import JobKeeper, schedule_fault, script_checksum
from gossipd.daemon.handlers.jobs.requests import is_spared
from gossipd.daemon.handlers.jobs.runs import Job
from gossipd.daemon.health.faults import Fault
from gossipd.model.health.advice import advise, command
from gossipd.model.health.jobs import GRACE_S
from gossipd.model.health.troubles import TroubleCause

TICK_S = 10.0  # The wall clock and the member list are read at least this often.
PAUSE_S = 0.05  # They are read at most this often, whatever peers send.
JOINING_S = 60.0  # After its start, a member waits at most this long for the cluster's plan.
JUMP_S = 30.0  # After its wall clock has jumped by more than this, as in a suspension, a member waits for as long.
DIFFERENCE_S = 600.0  # An edit of the schedule or the script has this long to reach a member.
LEAD_S = 5.0  # A run holds up those with later due times for this long, unless it ends sooner.
COMPARED_TIMES = 8  # Two schedules count as one if so many of their next due times are equal.


class Scheduler:
    def __init__(
        self,
        engine: Engine,
        job: Job,
        keeper: JobKeeper,
        enqueue: Callable[[Handler, UserEvent], None],
        awaits_members: Callable[[], bool],
        first_owed_at: Callable[[], float],
    ) -> None:
        """`first_owed_at` returns the earliest `owed_at` of this member's schedulers."""
        self.job = job
        self.owed_at = 0.0  # The due time of a run that is about to start. It is 0 if unknown, and inf for none.
        self._first_owed_at = first_owed_at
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
        self._engine.faults.clear(self._planner)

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
        owed_at, self.owed_at = self.owed_at, inf
        self.job.earliest_due = SECONDS_MAX
        self._compare_scripts(state, wall_time)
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
            self.owed_at = 0.0
            return 1.0
        if is_cut_off_from_runners(node, self._name, now):
            return 1.0
        if not self._compare_schedules(state, wall_time):
            self._resign(state)
            return TICK_S
        return self._follow_plan(state, owed_at, wall_time, now)

    def _follow_plan(self, state: JobState, last_owed_at: float, wall_time: float, now: float) -> float:
        text, catches_up = state.schedule.text, self.job.handler.catch_up
        calendar = Calendar(partial(next_due, text), partial(last_due, text), catches_up)
        step = self._planner.step(calendar, wall_time, now)
        self.job.earliest_due = self._planner.earliest
        is_leading = self.job.queued and state.is_open and 0 < state.start.age_s < JUST_NOW + LEAD_S
        self.owed_at = last_owed_at if is_leading else self._planner.owed_at
        if step.due:
            self._keeper.put(self._name, JobState(due=step.due, skip=step.skip))
        if step.event and not self.job.queued:
            is_urgent = not catches_up and state.due.late_s > GRACE_S / 2  # It must not wait until it is too late.
            if is_urgent or self.owed_at <= self._first_owed_at():
                self._enqueue(self.job.handler, step.event)
        return min(step.pause_s, 1.0 if step.event or is_leading else TICK_S)

    def _compare_scripts(self, state: JobState, wall_time: float) -> None:
        """Report a fault if another member has another script or user, unless that is a recent edit."""
        handler, shared = self.job.handler, state.script
        is_recent = abs(shared.order / 1000 - wall_time) < DIFFERENCE_S
        if is_recent or not handler.schedule or shared.checksum in ("", script_checksum(handler)):
            self._engine.faults.clear(self._planner)
            return
        reason = f"the job {self._name} has another run or user on {shared.member}, and only one member runs it"
        remedy = "give different tasks different names, or else all members the same run and user; then run:"
        advice = advise(remedy, command("systemctl reload gossipd"))
        fault = Fault(TroubleCause.HANDLER, f"script of {self._name}", reason, advice)
        self._engine.faults.report(self._planner, fault, after_s=TICK_S)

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
        event = self._last_due_event(state) or self.job.last_event()
        if event is None and (state.payloads.last or state.payloads.order != state.start.order):
            return None
        if event is None or not handler.matches(event):
            event = UserEvent(handler.filters[0][1] or self._name, event.payload if event else None, 0, False)
        return replace(event, ltime=0, is_replay=False, attempt=state.start.order or state.setup.order)

    def _last_due_event(self, state: JobState) -> UserEvent | None:
        """Return the event of the last due time if that has had no run, or if the last run was for it."""
        try:
            event = due_event(self._name, last_due(state.schedule.text, self._engine.wall_time()))
        except ValueError:  # The job has no schedule that this member can follow.
            return None
        has_had_none = state.has_skipped or (state.due.at and state.due.late_s > GRACE_S)
        return event if has_had_none or payload_digest(event) == state.payloads.last else None


def _next_times(schedule: str, after: float) -> list[float]:
    return [*accumulate(range(COMPARED_TIMES), lambda due, _: float(next_due(schedule, due)), initial=after)]
