"""Reads the value of --since, an age or a time, for `gossipctl events` and `gossipctl web`."""

from __future__ import annotations

import re
from datetime import date, datetime, timedelta

from gossipd.model.durations import parse_duration

LEAP_YEARS_APART_MAX = 8


def since_option(text: str) -> str:
    """Translate the value of gossipctl's --since into journalctl's --since option.

    `text` is an age ("2h", "1h 30m"), a time that journalctl understands ("yesterday", "10:30", "2026-12-22 10:30"), or
    an RFC 3339 time as in gossipctl's JSON output.
    """
    # systemd 252 does not understand RFC 3339.
    if re.match(r"\d{4}-\d\d-\d\d(T|.*(Z|[+-]\d\d:?\d\d)$)", text, re.IGNORECASE):
        try:
            return f"--since=@{datetime.fromisoformat(text.upper()).timestamp():.6f}"
        except ValueError:
            pass  # journalctl will report the invalid time
    age_s = None if text.lstrip().startswith("+") else parse_duration(text, require_unit=True)  # "+2h" is in the future
    return f"--since={text}" if age_s is None else f"--since=-{round(age_s)}s"


def with_date(since: str, now: float) -> str:
    """Return a value of --since that still means the same after midnight: "10:30" becomes "2026-12-22 10:30"."""
    today = date.fromtimestamp(now)
    if since in ("today", "yesterday"):
        return str(today if since == "today" else today - timedelta(days=1))
    time_format = "%H:%M" if since.count(":") == 1 else "%H:%M:%S"
    try:
        return f"{today} {datetime.strptime(since, time_format):{time_format}}"
    except ValueError:
        return with_year(since, now)


def with_year(since: str, now: float) -> str:
    """Turn a time from gossipctl's text output, such as "Dec 22 10:30", into the latest such date: "2026-12-22 10:30".

    The seconds or the whole time of day may be missing. Any other text is returned unchanged.
    """
    today = date.fromtimestamp(now)
    time_format = {0: "", 1: " %H:%M"}.get(since.count(":"), " %H:%M:%S")
    for year in range(today.year, today.year - LEAP_YEARS_APART_MAX - 1, -1):
        try:
            moment = datetime.strptime(f"{year} {since.strip()}", f"%Y %b %d{time_format}")
        except ValueError:
            continue  # February 29 may exist in an earlier year
        if moment.date() <= today:
            return f"{moment:%Y-%m-%d{time_format}}"
    return since


def future_warning(since: str, now: float) -> str:
    """Return a warning if a value of --since is a time that has not come yet, as 23:50 after midnight, or else ""."""
    dated = with_date(since, now)
    try:
        is_future = datetime.fromisoformat(dated.upper()).timestamp() > now
    except (ValueError, OverflowError):
        return ""
    return f"option --since: {dated} is in the future; give an earlier date, or an age such as 2h" if is_future else ""
