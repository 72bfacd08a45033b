"""What every member knows of each `unique` job, whether or not it has the handler. Copies merge in any order.

A change is broadcast, and push/pulls repair what was missed. Each part of a job's state begins with its *order*, and
the greater part wins. An order lies above all that its writer knew of, so the members' clocks need not agree. The order
of a run and its result is its time in job_record.py. The wait for a success is an age, which grows only while members
are running.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Iterable
from contextlib import suppress
from enum import StrEnum
from math import inf
from typing import Any, NamedTuple

from gossipd.base.text import to_bytes, to_text
from gossipd.core.wire.codec import NAME_MAX
from gossipd.model.json_values import JSON_ERRORS, read_number, read_text
from gossipd.model.services.tags import is_service_name

JOBS_MAX = 200  # A further job displaces a removed one, or else is not followed.
ROW_BYTES_MAX = 4000
ORDER_MAX = 2**53
SECONDS_MAX = 2**35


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


class Result(NamedTuple):
    order: int = 0
    at: int = 0
    member: str = ""
    failure: str = ""  # Such as "timed out".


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


class JobState(NamedTuple):
    """The state of a job, or a change of it, which leaves the other parts at their defaults."""

    setup: Setup = Setup()
    start: Start = Start()
    failure: Result = Result()
    success: Result = Result()
    dismissal: Dismissal = Dismissal()
    wait: Wait = Wait()

    @property
    def is_open(self) -> bool:
        """True if the last run has no result yet."""
        return self.start.order > max(self.failure.order, self.success.order)

    @property
    def has_failed(self) -> bool:
        return self.failure.order > max(self.success.order, self.dismissal.order)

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


def succeeded(result: Result) -> JobState:
    return JobState(success=result, wait=Wait(result.order, Reset.SUCCEEDED))


class _Entry(NamedTuple):
    state: JobState
    merged_at: float


class JobTable:
    """The states by `once` name. The `listeners` get the name of a job whose state has changed, other than by time."""

    def __init__(self) -> None:
        self.listeners: list[Callable[[str], None]] = []
        self._entries: dict[str, _Entry] = {}

    def __contains__(self, name: str) -> bool:
        return name in self._entries

    def names(self) -> list[str]:
        """Return the jobs that have not been removed."""
        return sorted(name for name, entry in self._entries.items() if entry.state.setup.is_active)

    def get(self, name: str, now: float) -> JobState:
        if name not in self._entries:
            return JobState()
        state, merged_at = self._entries[name]
        return state.with_waited(state.wait.waited_s + now - merged_at) if state.setup.is_active else state

    def merge(self, name: str, news: JobState, now: float) -> bool:
        """Add what another copy knows, and return True if that is more than a longer wait."""
        if name not in self._entries and len(self._entries) >= JOBS_MAX:
            removed = self._entries.keys() - self.names()
            if not (removed and news.setup.is_active):
                return False
            del self._entries[min(removed)]
        known = self.get(name, now)
        state = JobState._make(map(max, known, news))
        is_change = state.with_waited(0) != known.with_waited(0)
        self._entries[name] = _Entry(state, now)
        if is_change:
            self._announce(name)
        return is_change

    def keep_only(self, names: Iterable[str]) -> None:
        """Drop the other jobs, because they belong to a cluster of which this node is no longer a member."""
        for name in sorted(self._entries.keys() - names):
            del self._entries[name]
            self._announce(name)

    def _announce(self, name: str) -> None:
        for listener in self.listeners:
            listener(name)

    def rows(self, now: float) -> list[bytes]:
        rows = (encode_row(name, self.get(name, now)) for name in self._entries)
        return [row for row in rows if len(row) <= ROW_BYTES_MAX]

    def merge_rows(self, rows: Iterable[bytes], now: float, off_s: float = 0.0) -> None:
        """Merge the valid rows. If they were stored for `off_s`, a wait with a shorter limit begins anew."""
        for row in rows:
            with suppress(*JSON_ERRORS):
                name, state = _decode_row(row)
                is_excused = off_s > state.setup.overdue_s and not state.is_overdue
                self.merge(name, state.with_waited(0) if is_excused else state, now)


def encode_row(name: str, state: JobState) -> bytes:
    """Return a JSON array of the name and the parts, which are arrays too. A part with its defaults is empty."""
    parts = zip(state.with_waited(int(state.wait.waited_s)), JobState(), strict=True)
    row = [name, *(() if part == default else part for part, default in parts)]
    return to_bytes(json.dumps(row, ensure_ascii=False, separators=(",", ":")))


def _decode_row(row: bytes) -> tuple[str, JobState]:
    """Ignore further parts and values, which a later version may add. Raises one of JSON_ERRORS."""
    name, *parts = json.loads(to_text(row[:ROW_BYTES_MAX]))
    if not is_service_name(name):  # `once` names have the same rule.
        raise ValueError(name)
    return name, JobState(*map(_decode_part, JobState(), parts))


def _decode_part(default: Any, values: list[object]) -> Any:
    limits = (ORDER_MAX, *[SECONDS_MAX] * len(default))
    return type(default)(*map(_decode_value, default, values, limits))


def _decode_value(default: object, value: object, maximum: int) -> str | int:
    return read_text(value, NAME_MAX) if isinstance(default, str) else read_number(value, maximum)
