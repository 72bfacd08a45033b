"""Decides when a member starts a job that has a schedule, and keeps the job's due time in the table.

Theory of operation
-------------------

A job has one due time in the whole cluster, `Due` in the job table. It moves on only after a start or a skip, so it is
not lost in a restart, a suspension or a step of a clock. Of the due times that pass meanwhile, only the last counts. It
is skipped if it is over GRACE_S ago, unless the job catches up. One in a pause is dropped without a trace.

A run is a local event whose payload is its due time, so the claim of record.py lets only one member start it. The
members with the job act one after the other, so the second takes over whatever has kept the first.

The schedule follows the wall clock of one member, the *planner*, which keeps the countdown of `Due` in step with it.
The others read the time from that countdown, and states.py finds a miss by it, so their clocks do not matter. A member
whose clock agrees becomes the planner when it moves the plan on. Any member does if the planner has been gone for a
while, or has resigned because its clock has jumped or it cannot follow the schedule.
"""

from __future__ import annotations

from collections.abc import Callable
from math import ceil, inf
from typing import NamedTuple

from gossipd.base.text import rfc3339
from gossipd.core.events import UserEvent
from gossipd.core.jobs.record import payload_digest
from gossipd.core.jobs.requests import unsuccessful
from gossipd.core.jobs.states import member_or_departed, pause_of
from gossipd.core.jobs.table import SAME_TIME_S, SECONDS_MAX, Due, JobState, Skip
from gossipd.core.node import Node
from gossipd.model.health.jobs import GRACE_S

TURN_S = 10.0  # Each member with the job waits this much longer than the one before it.
TURNS_MAX = 5  # Further members act together, so that they still do so before a start counts as missed.
RUNNER_AWAY_S = 30.0  # An open run holds the next one back until its member has been departed for this long.
PLANNER_AWAY_S = 600.0  # A member follows the countdown for this long after it has last seen the planner.
CORRECTION_S = 3 * 3600.0  # As in cron, a due time runs again if the clock has gone back to more than this before it.


class Calendar(NamedTuple):
    """The functions of base/schedules.py for one schedule."""

    next_due: Callable[[float], int]
    last_due: Callable[[float], int]
    catches_up: bool = False


class Step(NamedTuple):
    """What a member has to do now."""

    due: Due | None = None  # Enter this into the table.
    skip: Skip = Skip()  # Enter this with it.
    event: UserEvent | None = None  # Queue a run for this.
    pause_s: float = inf  # Ask again after this time, or when the job or the members change.


def due_event(name: str, due: int, attempt: int = 0) -> UserEvent:
    return UserEvent(name, rfc3339(due).encode(), 0, False, attempt=attempt)


def is_running(node: Node, state: JobState, now: float) -> bool:
    """Return True if the last run is taken to continue."""
    member = member_or_departed(node, state.start.member) if state.is_open else None
    return member is not None and (member.status not in ("failed", "left") or now < member.since + RUNNER_AWAY_S)


def is_outdated(node: Node, name: str, event: UserEvent, earliest: int, now: float) -> bool:
    """Return True if a run that has waited must not start. The first for an event that a member has sent always may.

    `earliest` is that of this member's planner, which queues a run for a due time again if it is still owed.
    """
    state = node.jobs.get(name, now)
    if event.ltime:
        return bool(event.attempt) and payload_digest(event) not in unsuccessful(state)
    is_passed = (event.payload or b"") < rfc3339(max(state.due.at, earliest)).encode()
    return (is_passed and event.attempt in (0, state.due.attempt)) or is_running(node, state, now)


def resignation(due: Due) -> Due:
    return due._replace(order=due.order + 1, member="")


class Planner:
    """This member's part in the schedule of one job."""

    def __init__(self, node: Node, name: str, has_started: Callable[[UserEvent], bool]) -> None:
        self._node = node
        self._name = name
        self._has_started = has_started
        self.earliest = SECONDS_MAX  # According to the last step, no run may start for a due time before this one.
        self.owed_at = inf  # The due time for which it has found that a run can start.
        self._waiting: tuple[object, float] | None = None  # What needs doing, and since when.
        self._last_planner = "", -inf  # The last one that was alive, and when.

    def step(self, calendar: Calendar, wall_time: float, now: float) -> Step:
        node = self._node
        state = node.jobs.get(self._name, now)
        due = state.due
        members = node.job_members.live(self._name)
        agrees = abs(due.at + due.late_s - wall_time) <= SAME_TIME_S
        has_planner = self._has_planner(due, members, agrees, now)
        is_planner = has_planner and due.member == node.name
        has_own_time = is_planner or agrees or not has_planner
        clock = wall_time if has_own_time else due.at + due.late_s
        owed_at = self._owed_at(calendar, due, clock, now)
        is_too_late = 0 < owed_at < clock - GRACE_S and not calendar.catches_up
        owed = self._event(due, owed_at) if owed_at and not is_too_late else None
        is_paused = pause_of(node, self._name, now)
        self.earliest = SECONDS_MAX if is_too_late or is_paused else owed_at
        self.owed_at = owed_at if owed and not (is_paused or is_running(node, state, now)) else inf
        at, attempt = (due.at, due.attempt) if owed else self._upcoming(calendar, due, clock)
        rank = members.index(node.name) if node.name in members else TURNS_MAX
        turn_s = min(rank, TURNS_MAX) * TURN_S

        # Only the planner changes a time ahead, or members with different versions of tzdata would take turns at it.
        has_changed = (at, attempt) != (due.at, due.attempt) and (is_planner or self._is_over(due, clock))
        if has_changed or not has_planner or (is_planner and not agrees):
            is_urgent = is_planner or not due.at or (at > due.at and state.start.member == node.name)
            if pause_s := self._wait_s(due.order, 0.0 if is_urgent else turn_s, now):
                return Step(pause_s=pause_s)
            moved = _moved(due, node.name if has_own_time else due.member, at, calendar.next_due(at) - at, clock)
            is_news = is_too_late and not state.has_skipped
            skip = Skip(state.start.order, owed_at, member=node.name) if is_news else Skip()
            return Step(due=moved._replace(attempt=attempt), skip=skip, pause_s=0.0)
        if self.owed_at == inf:
            self._waiting = None
            return Step(pause_s=inf if owed else due.at - clock)
        pause_s = self._wait_s((at,), turn_s, now)
        return Step(pause_s=pause_s) if pause_s else Step(event=owed)

    def _has_planner(self, due: Due, members: list[str], agrees: bool, now: float) -> bool:
        """Return False if a member should take over. One whose clock differs does not do so during a reboot."""
        if due.at and due.member in members:
            self._last_planner = due.member, now
            return True
        name, seen_at = self._last_planner
        return not agrees and due.member == name and now < seen_at + PLANNER_AWAY_S

    def _event(self, due: Due, at: int) -> UserEvent:
        return due_event(self._name, at, due.attempt if at == due.at else 0)

    def _is_over(self, due: Due, clock: float) -> bool:
        return due.at <= clock or self._has_started(self._event(due, due.at))

    def _owed_at(self, calendar: Calendar, due: Due, clock: float, now: float) -> int:
        """Return the last due time outside the pauses if it has passed without a run, and otherwise 0."""
        until = clock
        while 0 < due.at <= until:
            at = max(calendar.last_due(until), due.at)  # An edit does not cancel a run that is due.
            if not (pause := pause_of(self._node, self._name, now, clock - at)):
                return 0 if self._has_started(self._event(due, at)) else at
            until = min(clock - (now - pause.since), at - 1)
        return 0

    def _upcoming(self, calendar: Calendar, due: Due, clock: float) -> tuple[int, int]:
        """Return the next due time that needs a run, and its attempt. Some have had one if the clock has gone back."""
        at = calendar.next_due(clock)
        while self._has_started(event := self._event(due, at)):
            if at > clock + CORRECTION_S:
                return at, due.order + 1
            at = calendar.next_due(at)
        return at, event.attempt

    def _wait_s(self, task: object, turn_s: float, now: float) -> float:
        """Return the time until this member's turn for a task, counted from the first call for it."""
        since = self._waiting[1] if self._waiting and self._waiting[0] == task else now
        self._waiting = task, since
        return max(since + turn_s - now, 0.0)


def _moved(due: Due, planner: str, at: int, gap_s: int, clock: float) -> Due:
    """Return a plan whose countdown follows `clock`. The time for which no member was running is no delay."""
    lead_s = max(ceil(at - clock), 0)
    late_s = clock - at
    excused_s = 0
    if at == due.at and late_s > 0:
        excused_s = max(due.excused_s + int(late_s - max(due.late_s, 0.0)), 0)
    return Due(due.order + 1, at, planner, gap_s, lead_s, excused_s=excused_s, waited_s=lead_s + late_s)
