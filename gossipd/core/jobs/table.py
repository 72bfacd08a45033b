"""What every member knows of each `unique` job, whether or not it has the handler. Copies merge in any order.

A change is broadcast, and push/pulls repair what was missed. Each part of a job's state begins with its *order*, and
the greater part wins. An order lies above all that its writer knew of, so the members' clocks need not agree. The order
of a run and its result is its time in record.py.

Some parts end with an age, which every copy lets grow by its monotonic clock. The merge keeps the greatest, so an age
counts the time during which any member was running, whatever the wall clocks do.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from enum import StrEnum
from functools import partial
from math import inf
from operator import add
from typing import Any, NamedTuple

from gossipd.base.text import to_bytes, to_text
from gossipd.core.jobs.lists import JobLists
from gossipd.core.wire.codec import NAME_MAX
from gossipd.model.json_values import JSON_ERRORS, read_number, read_text
from gossipd.model.services.tags import is_job_name

JOBS_MAX = 200  # A further job displaces a removed one, or else is not followed.
ROW_BYTES_MAX = 4000
ORDER_MAX = 2**53
SECONDS_MAX = 2**35
EARLIER_PAYLOADS_MAX = 8
SAME_TIME_S = 5.0  # Two clocks agree, and so do a time and an age, if they differ by no more than this.


class Setup(NamedTuple):
    order: int = 0
    member: str = ""
    is_active: int = 0  # This is 0 once the last handler has been removed.
    overdue_s: int = 0


class Start(NamedTuple):
    order: int = 0
    at: int = 0  # In Unix seconds, by the member's clock.
    member: str = ""
    timeout_s: int = 0
    age_s: float = 0  # This is 0 if it is unknown, and begins at JUST_NOW.


class Result(NamedTuple):
    order: int = 0
    at: int = 0
    member: str = ""
    failure: str = ""  # Such as "timed out".
    age_s: float = 0


JUST_NOW = 1


def time_of(part: Start | Result, wall_time: float) -> int:
    """Return the time of a start or a result by this member's clock, which may differ or may have been stepped."""
    return _local_time(part.at, wall_time - (part.age_s - JUST_NOW)) if part.age_s else part.at


def _local_time(recorded: int, by_age: float) -> int:
    return recorded if abs(by_age - recorded) <= SAME_TIME_S else max(int(by_age), 0)


class Dismissal(NamedTuple):
    order: int = 0  # That of the last failure which is dismissed.


class Reset(StrEnum):
    """Why a wait has begun. The values are part of the protocol."""

    ADDED = ""
    SUCCEEDED = "succeeded"
    DISMISSED = "dismissed"


class Wait(NamedTuple):
    order: int = 0
    reset: str = Reset.ADDED
    waited_s: float = 0


class Schedule(NamedTuple):
    order: int = 0
    member: str = ""
    text: str = ""  # See base/schedules.py. It is empty for a job that only events start.


class Due(NamedTuple):
    """The first due time that has had no start, with a countdown for members that have no calendar. See plan.py."""

    order: int = 0
    at: int = 0  # In Unix seconds, or 0 if there is no plan.
    member: str = ""  # The planner, whose wall clock the countdown follows.
    gap_s: int = 0  # The time from this due time to the following one.
    lead_s: int = 0  # The value of `waited_s` at the due time.
    attempt: int = 0  # This is not 0 if a clock that was far ahead has already caused a run for the due time.
    excused_s: int = 0  # This much of a delay is no miss.
    waited_s: float = 0

    @property
    def late_s(self) -> float:
        """The time since the due time, which is negative before it."""
        return self.waited_s - self.lead_s

    def local_time(self, wall_time: float) -> int:
        """Return the due time by this member's clock, or 0 if there is no plan."""
        return _local_time(self.at, wall_time - self.late_s) if self.at else 0


class Payloads(NamedTuple):
    """The digests (see record.py) of the events that may be sent again."""

    order: int = 0  # That of the start for which `last` stands.
    last: str = ""
    revision: int = 0  # This grows when a late success takes a digest out of `earlier`.
    earlier: str = ""  # Those whose runs have not succeeded, separated by spaces.
    label: str = ""  # That of `last` (see failed_runs.py). It is empty for a job with a schedule.
    owed: str = ""  # The labels of the earlier payloads that keep the job failed.


class Streak(NamedTuple):
    order: int = 0  # That of a failure which has followed others without a success.
    failing_s: int = 0  # The time from the first of those to this one.


class Script(NamedTuple):
    order: int = 0
    member: str = ""
    checksum: str = ""  # Of `run` and `user`. It is too short to confirm the guess of a password.


class Skip(NamedTuple):
    """The first due time since the last start that was too late to run."""

    order: int = 0  # That of the start. A run of which the writer did not know therefore outdates this.
    at: int = 0  # In Unix seconds.
    is_dismissed: int = 0
    member: str = ""


class JobState(NamedTuple):
    """The state of a job, or a change of it, which leaves the other parts at their defaults."""

    setup: Setup = Setup()
    start: Start = Start()
    failure: Result = Result()
    success: Result = Result()
    dismissal: Dismissal = Dismissal()
    wait: Wait = Wait()
    schedule: Schedule = Schedule()
    due: Due = Due()
    payloads: Payloads = Payloads()
    streak: Streak = Streak()
    script: Script = Script()
    skip: Skip = Skip()

    def failing_s(self, wall_time: float) -> float:
        """Return the time since the first failure in a row, or 0 if the job has not failed."""
        earlier_s = self.streak.failing_s if self.streak.order == self.failure.order else 0
        return max(wall_time - time_of(self.failure, wall_time), 0.0) + earlier_s if self.has_failed else 0.0

    @property
    def is_open(self) -> bool:
        """True if the last run has no result yet."""
        return self.start.order > max(self.failure.order, self.success.order)

    @property
    def has_failed(self) -> bool:
        """A scheduled run makes up for an earlier one, but the run for another payload does not."""
        is_owed = self.payloads.owed and not self.schedule.text
        return self.failure.order > max(0 if is_owed else self.success.order, self.dismissal.order)

    @property
    def has_skipped(self) -> bool:
        return bool(self.skip.at and self.skip.order >= self.start.order and not self.skip.is_dismissed)

    @property
    def was_dismissed(self) -> bool:
        """True if a dismissal rather than a success has ended the last trouble. The job must have none now."""
        return self.wait.reset == Reset.DISMISSED or self.failure.order > self.success.order

    @property
    def is_overdue(self) -> bool:
        return self.wait.waited_s > (self.setup.overdue_s or inf)

    @property
    def last_order(self) -> int:
        """The greatest order, apart from that of the settings."""
        return max(self.start.order, self.failure.order, self.success.order, self.wait.order)

    def with_waited(self, waited_s: float) -> JobState:
        return self._replace(wait=self.wait._replace(waited_s=waited_s))

    def with_ages(self, of_wait: Callable[[float], float], of_run: Callable[[float], float]) -> JobState:
        """Return the state with these functions applied to the two waits, and to the known ages of the runs."""
        start, failure, success, due = self.start, self.failure, self.success, self.due
        return self._replace(
            start=start._replace(age_s=of_run(start.age_s)) if start.age_s else start,
            failure=failure._replace(age_s=of_run(failure.age_s)) if failure.age_s else failure,
            success=success._replace(age_s=of_run(success.age_s)) if success.age_s else success,
            wait=self.wait._replace(waited_s=of_wait(self.wait.waited_s)),
            due=due._replace(waited_s=of_wait(due.waited_s)) if due.at else due,
        )


def _zero(age_s: float) -> float:
    return 0


def succeeded(result: Result) -> JobState:
    return JobState(success=result, wait=Wait(result.order, Reset.SUCCEEDED))


class _Entry(NamedTuple):
    state: JobState
    merged_at: float
    suspended_s: float


class JobTable:
    """The states by `once` name. The `listeners` get the name of a job whose state has changed, other than by time."""

    def __init__(self, suspended_s: Callable[[], float] = float) -> None:
        """`suspended_s` is that of `Node`. A run grows older during a suspension, but nothing is waited for."""
        self.listeners: list[Callable[[str], None]] = []
        self.refused = ""  # The last job for which there was no room.
        self.lists = JobLists()
        self.moves = 0  # How often this node has entered another cluster.
        self._suspended_s = suspended_s
        self._entries: dict[str, _Entry] = {}

    def __contains__(self, name: str) -> bool:
        return name in self._entries

    def names(self) -> list[str]:
        """Return the jobs that have not been removed."""
        return sorted(name for name, entry in self._entries.items() if entry.state.setup.is_active)

    def get(self, name: str, now: float) -> JobState:
        if name not in self._entries:
            return JobState()
        state, merged_at, suspended_s = self._entries[name]
        waited_s = now - merged_at if state.setup.is_active else 0.0
        elapsed_s = now - merged_at + self._suspended_s() - suspended_s
        return state.with_ages(partial(add, waited_s), partial(add, elapsed_s))

    def merge(self, name: str, news: JobState, now: float) -> bool:
        """Add what another copy knows, and return True if that is more than greater ages."""
        if name not in self._entries and len(self._entries) >= JOBS_MAX:
            removed = self._entries.keys() - self.names()
            if not news.setup.is_active:
                return False
            if not removed:
                self.refused = name
                return False
            del self._entries[min(removed)]
        known = self.get(name, now)
        state = JobState._make(map(max, known, news))
        is_change = state.with_ages(_zero, _zero) != known.with_ages(_zero, _zero)
        self._entries[name] = _Entry(state, now, self._suspended_s())
        if is_change:
            self._announce(name)
        return is_change

    def keep_only(self, names: Iterable[str]) -> None:
        """Drop the other jobs, because they belong to a cluster of which this node is no longer a member."""
        for name in sorted(self._entries.keys() - names):
            del self._entries[name]
            self._announce(name)

    def forget_cluster(self) -> None:
        self.moves += 1
        self.keep_only(())

    def _announce(self, name: str) -> None:
        for listener in self.listeners:
            listener(name)

    def rows(self, now: float) -> list[bytes]:
        rows = (encode_row(name, self.get(name, now)) for name in self._entries)
        return [row for row in rows if len(row) <= ROW_BYTES_MAX]

    def merge_rows(self, rows: Sequence[bytes], now: float, off_s: float | None = None) -> None:
        """Merge the valid rows, of jobs and of lists.

        If they were stored for `off_s`, the ages of runs are unknown, and a wait with a shorter limit begins anew.
        """
        self.lists.merge_rows(rows)
        for row in rows:
            with suppress(*JSON_ERRORS):
                name, state = _decode_row(row)
                if off_s is not None:
                    is_excused = off_s > state.setup.overdue_s and not state.is_overdue
                    state = (state.with_waited(0) if is_excused else state).with_ages(float, _zero)
                self.merge(name, state, now)


def encode_row(name: str, state: JobState) -> bytes:
    """Return a JSON array of the name and the parts, which are arrays too. Defaults at their ends are left out."""
    parts = [*map(_trimmed, state.with_ages(int, int), JobState())]
    row = [name, *_trimmed(parts, [[]] * len(parts))]
    return to_bytes(json.dumps(row, ensure_ascii=False, separators=(",", ":")))


def _trimmed(values: Sequence[object], defaults: Sequence[object]) -> list[object]:
    kept = [*values]
    while kept and kept[-1] == defaults[len(kept) - 1]:
        kept.pop()
    return kept


def _decode_row(row: bytes) -> tuple[str, JobState]:
    """Ignore further parts and values, which a later version may add. Raises one of JSON_ERRORS."""
    name, *parts = json.loads(to_text(row[:ROW_BYTES_MAX]))
    if not is_job_name(name):
        raise ValueError(name)
    return name, JobState(*map(_decode_part, JobState(), parts))


def _decode_part(default: Any, values: list[object]) -> Any:
    limits = (ORDER_MAX, *[SECONDS_MAX] * len(default))
    return type(default)(*map(_decode_value, default, values, limits))


def _decode_value(default: object, value: object, maximum: int) -> str | int:
    return read_text(value, NAME_MAX) if isinstance(default, str) else read_number(value, maximum)
