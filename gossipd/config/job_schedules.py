"""Turns the keys `schedule` and `timezone` of a [[job]] into the text that members compare and share."""

from __future__ import annotations

import os
import re
import struct
import time
from collections.abc import Iterator
from contextlib import suppress
from datetime import datetime
from difflib import get_close_matches
from pathlib import Path

from gossipd.base.schedules import FIELDS, find_zone

LOCAL_ZONE_FILE = "/etc/localtime"
LOCAL_ZONE_NAME_FILE = "/etc/timezone"
SYSTEM_ZONES = "/usr/share/zoneinfo"  # Python may have a database of its own, whose files differ.
NICKNAMES = {
    "@hourly": "0 * * * *",
    "@daily": "0 0 * * *",
    "@midnight": "0 0 * * *",
    "@weekly": "0 0 * * 0",
    "@monthly": "0 0 1 * *",
    "@yearly": "0 0 1 1 *",
    "@annually": "0 0 1 1 *",
}
_FIVE_FIELDS = 'five fields (minute, hour, day of month, month and day of week), as in "30 4 * * mon-fri"'
_NAMES_OF_UTC = re.compile(r"(Etc/)?(UTC0?|UCT|Universal|Zulu|GMT[+-]?0?|Greenwich)")
_MONTH_S = 30 * 86_400


def read_fields(text: str) -> str:
    """Return the five fields of a schedule as `next_due` takes them. Raises ValueError with the cause."""
    words = re.sub(r"\s*,\s*", ",", text).lower().split()
    if mistake := _mistake(words):
        raise ValueError(mistake)
    fields = NICKNAMES.get(words[0], " ".join(words))
    return re.sub(r"\b(mon|tue|wed|thu|fri|sat)-sun\b", r"\1-7", fields)  # To cronsim, sun is only 0.


def _mistake(words: list[str]) -> str:
    """Return what the words are instead of five fields or a nickname, or "". A command is never quoted."""
    first = words[0]
    if first == "@reboot":
        return "@reboot has no due times; to run a command at each boot, use a systemd service"
    if first.startswith("#") or "=" in first:
        return f"it begins with a comment or a variable; write only {_FIVE_FIELDS}, and a zone in the key timezone"
    if first.startswith("@") and first not in NICKNAMES:
        return f"this nickname is unknown; use {', '.join(NICKNAMES)}, or {_FIVE_FIELDS}"
    count = 1 if first in NICKNAMES else len(FIELDS)
    if f"@{first}" in NICKNAMES:
        return f'systemd\'s OnCalendar syntax is not supported; write "@{first}"'
    if any(re.search(r"\d:[\d*]|\*:|\*-\*|\.\.", word) for word in words[:count]):
        return f"times of day and systemd's OnCalendar syntax are not supported; write {_FIVE_FIELDS}"
    if len(words) == count:
        return ""
    if len(words) < count:
        return f"it needs {_FIVE_FIELDS}, but has {len(words)}"
    if all(re.fullmatch(r"([\d*?,/#l-]|sun|mon|tue|wed|thu|fri|sat)+", word) for word in words[count:]):
        return f"it has {len(words)} fields, but seconds and years are not supported; write {_FIVE_FIELDS}"
    if len(words) == count + 1 and words[-1] in _zones_by_spelling():
        return "it ends with a time zone, which belongs in the key timezone"
    return "it looks like a whole line of a crontab; move the command to the key run, and any user to the key user"


def read_zone(name: str) -> str:
    """Return the shared name of a time zone, or of this machine's if `name` is empty. Raises ValueError."""
    name = _shared_name(name.strip()) or local_zone()
    if find_zone(name):
        return name
    zones = _zones_by_spelling()
    if len(zones) == 1:
        raise ValueError(f"the time zone {name!a} is unknown, because this machine has no zones; install tzdata")
    matches = get_close_matches(name.lower().replace(" ", "_"), zones, n=1, cutoff=0.8)
    advice = f"did you mean {zones[matches[0]]}?" if matches else 'set timezone to a name such as "Europe/Berlin"'
    raise ValueError(f"the time zone {name!a} is unknown; {advice}")


def _zones_by_spelling() -> dict[str, str]:
    """Return the zones that can be suggested, by name and by city in lower case. Etc/GMT+2 is not: it means UTC-2."""
    from zoneinfo import available_timezones

    names = [name for name in sorted(available_timezones()) if re.match(r"(?!Etc/)[A-Z]\w*/", name)]
    return {word.lower(): name for name in ["UTC", *names] for word in (name, name.rpartition("/")[2])}


def _shared_name(name: str) -> str:
    """Return one name for the spellings that distributions have for a zone, so that their schedules are equal."""
    name = name.removeprefix("posix/")
    return "UTC" if _NAMES_OF_UTC.fullmatch(name) else name


def local_zone() -> str:
    """Return the name of the time zone that a program would have if it started now. Raises ValueError.

    A name counts only if its offsets are those of the file. In a container, the host's file is often mounted over the
    target of the link, and /etc/timezone is often outdated.
    """
    from zoneinfo import ZoneInfo

    path = os.environ.get("TZ", LOCAL_ZONE_FILE).removeprefix(":")
    if not path.startswith("/"):
        return _shared_name(path) or "UTC"
    if not os.path.exists(path):
        return "UTC"
    with suppress(OSError, ValueError, struct.error), open(path, "rb") as file:
        actual = ZoneInfo.from_file(file)
        year = [datetime.fromtimestamp(time.time() + month * _MONTH_S, actual) for month in range(12)]
        for name in map(_shared_name, _possible_names(path)):
            if (zone := find_zone(name)) and all(one.astimezone(zone).utcoffset() == one.utcoffset() for one in year):
                return name
    raise ValueError(f'the time zone in {path} has no known name; set the key timezone, such as "Europe/Berlin"')


def _possible_names(path: str) -> Iterator[str]:
    """Yield the names that the zone in the file `path` may have, the most likely first."""
    with suppress(OSError):
        yield os.readlink(path).rpartition("zoneinfo/")[2]  # The target may be a link to another country's zone.
    yield os.path.realpath(path).rpartition("zoneinfo/")[2]
    with suppress(OSError, ValueError):
        yield Path(LOCAL_ZONE_NAME_FILE).read_text("ascii").strip()
    yield "UTC"
    content = Path(path).read_bytes()
    with suppress(OSError):
        names = re.findall(r"(?m)^\w\S*\t\S+\t(\S+)", Path(SYSTEM_ZONES, "zone1970.tab").read_text("utf-8"))
        yield from (name for name in names if Path(SYSTEM_ZONES, name).read_bytes() == content)
