"""A silence, which holds back the alerts about a member, a service, a check or everything, and its limits."""

from __future__ import annotations

from dataclasses import dataclass

from gossipd.model.health.checks import describe_check

LENGTH_MIN_S = 1.0
LENGTH_MAX_S = 30 * 86400.0
"""The longest silence. It bounds the harm of one that is forgotten."""
ACTIVE_MAX = 64
"""A node refuses to create a silence while so many are in effect."""
REASON_BYTES_MAX = 200
AUTHOR_BYTES_MAX = 100
"""With these limits, a silence fits one query. A longer reason is rejected, and a longer author is cut."""
PAUSE = "pause:"
"""The pause of a job is a silence whose `check` is this and the job's name. No check has such a name."""


@dataclass(frozen=True, slots=True)
class Silence:
    """One silence. An empty `member` or `service` stands for any.

    A silence for a check has its `silence_alias` as the `service`, by which the members match it.
    """

    member: str = ""
    service: str = ""
    id: str = ""
    reason: str = ""
    author: str = ""  # As its client has stated it.
    since: float = 0.0  # In this node's monotonic seconds.
    length_s: float = 0.0
    is_ended: bool = False  # It was ended before its time.
    is_restored: bool = False  # `since` comes from a snapshot, and so depends on a wall clock.
    check: str = ""  # This is only for display.

    @property
    def until(self) -> float:
        """The planned end, in monotonic seconds."""
        return self.since + self.length_s

    def is_active(self, now: float) -> bool:
        return not self.is_ended and now < self.until


def paused_job(check: str) -> str:
    """Return the job that a silence with this `check` pauses, or ""."""
    return check.removeprefix(PAUSE) if check.startswith(PAUSE) else ""


def scope_text(member: str, service: str, noun: str = "service", check: str = "") -> str:
    """Return what a silence is for, such as "service shop on web2". `noun` says what `service` names."""
    if job := paused_job(check):
        return f"the pause of job {job}"
    if check:
        return f"{describe_check(check)} on {member or 'all members'}"
    if not service:
        return f"member {member}" if member else "everything"
    return f"{noun} {service} on {member or 'all members'}"
