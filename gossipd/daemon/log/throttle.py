"""Rate-limits the log lines that peers or clients can cause, so that they cannot flood the log."""

from __future__ import annotations

import logging
from math import inf
from typing import Any

INTERVAL_S = 1.0  # By default, at most one line of each kind is logged in this time.
KINDS_MAX = 64  # This bounds the memory of a throttle. The daemon has about two dozen kinds of line.
OVERFLOW_KIND = "other"  # Kinds beyond KINDS_MAX share the limit of this one.


class Throttle:
    """Admits one log line of each kind per interval, and counts the lines that it suppresses."""

    def __init__(self, interval_s: float = INTERVAL_S) -> None:
        self._interval_s = interval_s
        self._admitted_at: dict[str, float] = {}
        self._suppressed: dict[str, int] = {}

    def log(self, logger: logging.Logger, level: int, line: str, kind: str, now: float, **options: Any) -> bool:
        """Log `line` with the number of suppressed ones, and return True, unless it must be suppressed itself."""
        suppressed = self.admit(kind, now)
        if suppressed is not None:
            logger.log(level, "%s%s", line, suppressed_suffix(suppressed), **options)
        return suppressed is not None

    def admit(self, kind: str, now: float) -> int | None:
        """Decide whether a line of this `kind` may be logged at `now`, which is in monotonic seconds.

        Returns None if the line must be suppressed. Otherwise, returns the number of lines that were suppressed since
        the last one was admitted.
        """
        if kind not in self._admitted_at and len(self._admitted_at) >= KINDS_MAX:
            self._drop_expired_kinds(now)
            if len(self._admitted_at) >= KINDS_MAX:
                kind = OVERFLOW_KIND
        if not self.is_due(kind, now):
            self._suppressed[kind] = self._suppressed.get(kind, 0) + 1
            return None
        self._admitted_at[kind] = now
        return self._suppressed.pop(kind, 0)

    def is_due(self, kind: str, now: float) -> bool:
        """Return True if no line of this `kind` was admitted during the last interval. This records nothing."""
        return now >= self._admitted_at.get(kind, -inf) + self._interval_s

    def _drop_expired_kinds(self, now: float) -> None:
        """Forget the kinds whose next line would be admitted anyway, along with their counts of suppressed lines."""
        for kind in [kind for kind in self._admitted_at if self.is_due(kind, now)]:
            del self._admitted_at[kind]
            self._suppressed.pop(kind, None)


def suppressed_suffix(count: int) -> str:
    """Return " more=N" for the end of a log line that follows `count` suppressed ones, or "" if `count` is 0."""
    return f" more={count}" if count else ""
