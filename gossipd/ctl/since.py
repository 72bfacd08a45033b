"""The option --since of `gossipctl events` and `gossipctl web`."""

from __future__ import annotations

from time import localtime, strftime

from gossipd.ctl.text.output import CommandFailed, Exit
from gossipd.ctl.times import EXAMPLES, distance_from_now_s, read_time

TIME_MAX = 2.5e11  # Dates end with the year 9999.


def read_since(since: str, now: float) -> float:
    """Return the Unix time that a value of --since stands for. Raises CommandFailed."""
    moment = read_time(since, now)
    if moment is None:
        raise CommandFailed(Exit.ERROR, f"option --since: {since!r} is not a time such as {EXAMPLES}")
    return min(max(moment, 0.0), TIME_MAX)


def since_option(since: str, now: float) -> str:
    """Translate a value of --since into journalctl's option. Raises CommandFailed."""
    return f"--since=@{read_since(since, now):.6f}"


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
