"""Reads the times of --since and --until: those that gossipctl prints, ISO 8601, and those of systemd.time(7).

`datetime.fromisoformat` cannot do this, because it takes "18.45" for 18:00 and a fraction of a second.
"""

from __future__ import annotations

import re
from contextlib import suppress
from datetime import UTC, date, datetime, time, timedelta, timezone, tzinfo
from time import localtime

from gossipd.model.durations import parse_duration

EXAMPLES = "18:00, '18:00 UTC', '2026-12-22 18:00' or 2h"
LEAP_YEARS_APART_MAX = 8
# No zone is outside these offsets, so "18:00-19:00" is a range and not a time.
OFFSET_MIN = timedelta(hours=-12)
OFFSET_MAX = timedelta(hours=14)

_QUARTER_YEAR_S = 91 * 86_400
_DAYS_FROM_TODAY = {"yesterday": -1, "today": 0, "tomorrow": 1}
_MONTH = "(?:jan|feb|mar|apr|may|jun|jul|aug|sep|oct|nov|dec)[a-z]*"
_WEEKDAY = re.compile("(mon|tue|wed|thu|fri|sat|sun)(?:[a-z]*day)? ", re.IGNORECASE)
_DATE_AND_REST = re.compile(
    rf"""(?P<date> \d{{2,4}}-\d\d?-\d\d? | \d{{4}}/\d\d/\d\d | \d{{8}} | \d{{4}}-?W\d\d(?:-?\d)?
      | {_MONTH}\ \d\d? | \d\d?\ {_MONTH} | {"|".join(_DAYS_FROM_TODAY)} )
    (?:[^\d+](?=\d) | (?!\d)) (?P<rest>.*)""",
    re.VERBOSE | re.IGNORECASE | re.ASCII,
)
_CLOCK_AND_ZONE = re.compile(
    r"""(?:(?P<hour>\d\d|\d(?=[:.]))
      (?:[:.]?(?P<minute>\d\d|(?<=:)\d) (?:[:.]?(?P<second>\d\d|(?<=:)\d) (?:[.,](?P<fraction>\d+))?)?)? (?:[.,]0+)?)?
    \ ?(?P<zone>[+-]\d\d(?::?\d\d){0,2} | [A-Za-z][\w/+-]*)?""",
    re.VERBOSE | re.ASCII,
)


def read_time(text: str, now: float, *, is_end: bool = False) -> float | None:
    """Return the Unix time that `text` stands for, or None unless all of it is a valid time.

    With `is_end`, a duration, a time of day or a date without a year lies ahead. Otherwise the duration is an age, the
    time of day is today's, and the date is the latest such date.
    """
    text = " ".join(text.split()).replace(": ", ":")
    if (distance_s := distance_from_now_s(text, is_end=is_end)) is not None:
        return now + distance_s
    if text.startswith("@"):
        return _read_span(text[1:])
    try:
        return _read_calendar_time(text, now, is_end)
    except (ValueError, OverflowError, OSError, KeyError):
        return None


def distance_from_now_s(text: str, *, is_end: bool = False) -> float | None:
    """Return how far ahead a relative time such as "+2h" or "2 days ago" is, or None for any other text."""
    text = text.strip()
    if text == "now":
        return 0.0
    if text.startswith("+") or text.endswith(" left"):
        span = text.removesuffix(" left")
        return parse_duration(span, require_unit=True) if is_end else _read_span(span)
    if text.startswith("-") or text.endswith(" ago"):
        age_s = _read_span(text.removeprefix("-").removesuffix(" ago"))
        return None if age_s is None else -age_s
    length_s = parse_duration(text, require_unit=True)
    return length_s if is_end or length_s is None else -length_s


def _read_span(text: str) -> float | None:
    """Read a duration as systemd does, where M is a month and a last number without a unit counts as seconds."""
    return parse_duration(text.strip().replace("M", "month") + ("s" if text[-1:].isdigit() else ""))


def _read_calendar_time(text: str, now: float, is_end: bool) -> float | None:
    text = re.sub(r"\S+ \(UTC([+-]\d+)\)$", r"\1", text)  # The web page has "CET (UTC+0100)".
    if weekday := _WEEKDAY.match(text):
        text = text[weekday.end() :]
    dated = _DATE_AND_REST.fullmatch(text)
    parts = _CLOCK_AND_ZONE.fullmatch(dated["rest"] if dated else text)
    if not parts or not (dated or re.match(r"\d+:", text)):
        return None  # Without a date, "03.01" may be a date itself.
    if re.match(r"[\d:.]+-", parts[0]) and not (dated and re.match(r"\d{4}", text) and len(parts["hour"] or "") == 2):
        return None  # Outside of ISO 8601, "9:00-11:00" is a range and has no offset.
    if dated and re.search(_MONTH, dated["date"].lower()) and re.match(r"\d\d(?![:.])", parts[0]):
        return None  # "Jan 3 2027" does not mean 20:27.
    zone = _read_zone(parts["zone"], now) if parts["zone"] else None
    hour, minute, second = (int(parts[name] or 0) for name in ("hour", "minute", "second"))
    clock = time(hour, minute, 59 if second == 60 else second, tzinfo=zone)  # 60 is a leap second.
    day = datetime.fromtimestamp(now, zone).date()
    if dated:
        day = _read_date(dated["date"].lower(), day, is_end)
    elif is_end and datetime.combine(day, clock).timestamp() <= now:
        day += timedelta(days=1)
    if weekday and weekday[1].title() != f"{day:%a}":
        return None
    return datetime.combine(day, clock).timestamp() + float(f"0.{parts['fraction'] or 0}")


def _read_date(text: str, today: date, is_end: bool) -> date:
    """Raises ValueError if there is no such date."""
    if text in _DAYS_FROM_TODAY:
        return today + timedelta(days=_DAYS_FROM_TODAY[text])
    for pattern in ("%Y-%m-%d", "%y-%m-%d", "%Y/%m/%d"):
        with suppress(ValueError):
            return datetime.strptime(text, pattern).date()
    for years in range(LEAP_YEARS_APART_MAX + 1):
        year = today.year + years if is_end else today.year - years
        for pattern in ("%Y %b %d", "%Y %B %d", "%Y %d %b", "%Y %d %B"):
            with suppress(ValueError):
                day = datetime.strptime(f"{year} {text}", pattern).date()
                if day >= today if is_end else day <= today:
                    return day
    return date.fromisoformat(text.upper())


def _read_zone(name: str, now: float) -> tzinfo:
    """Read an offset, one of this machine's abbreviations, or a name such as Europe/Paris.

    Raises ValueError, KeyError or OSError.
    """
    if name.upper() in ("Z", "UTC", "GMT"):
        return UTC
    if name.startswith(("+", "-")):
        offset = datetime.strptime(name.ljust(len("+0100"), "0"), "%z").utcoffset()
        if offset is None or not OFFSET_MIN <= offset <= OFFSET_MAX:
            raise ValueError(name)
        return timezone(offset)
    for quarter in range(4):
        local = localtime(now + quarter * _QUARTER_YEAR_S)
        if local.tm_zone.upper() == name.upper():
            return timezone(timedelta(seconds=local.tm_gmtoff))
    from zoneinfo import ZoneInfo  # It is slow to import, and rarely needed.

    return ZoneInfo(name)
