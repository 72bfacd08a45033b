"""The option --since of `gossipctl events` and `gossipctl web`, and the former's --until."""

from __future__ import annotations

from time import localtime, strftime

from gossipd.ctl.cli.arguments import UsageError
from gossipd.ctl.text.output import CommandFailed, Exit
from gossipd.ctl.times import EXAMPLES, distance_from_now_s, read_time

TIME_MAX = 2.5e11  # Dates end with the year 9999.
JOURNAL_TICK_S = 1e-6  # the resolution of the journal's times


def read_since(since: str, now: float) -> float:
    """Return the Unix time that a value of --since stands for. Raises CommandFailed."""
    return _read_bound("--since", since, now)


def parse_period(since: str, until: str, now: float) -> tuple[float | None, float | None]:
    """Return the Unix times of --since and --until, or None for a value that is "".

    Both are read alike, so a duration is an age. Raises CommandFailed, and UsageError if the period is empty.
    """
    start = read_since(since, now) if since else None
    end = _read_bound("--until", until, now) if until else None
    if start is not None and end is not None and end <= start:
        problem = f"option --until: {_local_time(end)} is not after --since, which is {_local_time(start)}"
        if distance_from_now_s(until) is not None:
            problem += "; a duration counts back from now"
        elif strftime("%T", localtime(end)) == "00:00:00":
            problem += "; a date means the start of that day"
        raise UsageError(problem)
    return start, end


def period_options(start: float | None, end: float | None) -> list[str]:
    """Return journalctl's options for a period that excludes its `end`, so that adjacent ones share no entry."""
    options = [] if start is None else [f"--since=@{start:.6f}"]
    return options if end is None else [*options, f"--until=@{max(end - JOURNAL_TICK_S, start or 0.0):.6f}"]


def describe_period(start: float | None, end: float) -> str:
    """Return a phrase such as "before 2026-12-22 00:00:00 CET", which shows how the options were understood."""
    return f"before {_local_time(end)}" if start is None else f"from {_local_time(start)} until {_local_time(end)}"


def _read_bound(option: str, text: str, now: float) -> float:
    moment = read_time(text, now)
    if moment is None:
        raise CommandFailed(Exit.ERROR, f"option {option}: {text!r} is not a time such as {EXAMPLES}")
    return min(max(moment, 0.0), TIME_MAX)


def _local_time(moment: float) -> str:
    return strftime("%Y-%m-%d %H:%M:%S %Z", localtime(moment))


def with_date(since: str, now: float) -> str:
    """Return a value of --since that still means the same after midnight: "10:30" becomes "2026-12-22 10:30".

    An age is returned unchanged. Raises CommandFailed.
    """
    moment = read_since(since, now)
    if distance_from_now_s(since) is None and "@" not in since:
        for pattern in ("%Y-%m-%d", "%Y-%m-%d %H:%M", "%Y-%m-%d %H:%M:%S", "%Y-%m-%d %H:%M:%S %z"):
            dated = strftime(pattern, localtime(moment))
            if read_time(dated, now) == moment:
                return dated
    return since


def future_warning(since: str, now: float) -> str:
    """Return a warning if a value of --since is a time that has not come yet, as 23:50 after midnight, or else ""."""
    if read_since(since, now) <= now:
        return ""
    return f"option --since: {with_date(since, now)} is in the future; give an earlier date, or an age such as 2h"
