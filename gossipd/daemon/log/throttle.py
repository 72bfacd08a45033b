"""A limit for log lines that peers or clients can cause."""

from __future__ import annotations

INTERVAL_S = 1.0  # at most one line of each kind in this time
KINDS_MAX = 64  # further kinds share one limit; there are about two dozen
OTHER = "other"


class Throttle:
    """Admits one line of each kind per interval and counts the others."""

    def __init__(self, interval_s: float = INTERVAL_S) -> None:
        self._interval_s = interval_s
        self._last: dict[str, float] = {}
        self._held: dict[str, int] = {}

    def admit(self, kind: str, now: float) -> int | None:
        """None: do not log this line. Else how many were held back since the last one."""
        if kind not in self._last and len(self._last) >= KINDS_MAX:
            self._forget(now)
            if len(self._last) >= KINDS_MAX:
                kind = OTHER
        if not self.is_due(kind, now):
            self._held[kind] = self._held.get(kind, 0) + 1
            return None
        self._last[kind] = now
        return self._held.pop(kind, 0)

    def is_due(self, kind: str, now: float) -> bool:
        return now >= self._last.get(kind, float("-inf")) + self._interval_s

    def _forget(self, now: float) -> None:
        """Make room: drop the kinds whose next line would be admitted anyway."""
        for kind in [kind for kind, last in self._last.items() if now >= last + self._interval_s]:
            del self._last[kind]
            self._held.pop(kind, None)


def suppressed_suffix(held: int) -> str:
    """The end of a log line that also stands for `held` others."""
    return f" more={held}" if held else ""
