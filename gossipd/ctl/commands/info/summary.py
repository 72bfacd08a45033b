"""What `gossipctl info` shows on a terminal: the part of the daemon's statistics that an administrator needs.

Serf's agent and earlier daemons lack some sections and keys, so every one of them is optional.
"""

from __future__ import annotations

import re

from gossipd.client.blocking import Member
from gossipd.ctl.text.output import BOLD, colored, colors_wanted
from gossipd.ctl.text.short_names import ellipsis
from gossipd.ctl.text.table_columns import cut_end
from gossipd.ctl.text.wrapping import wrap
from gossipd.text import display_width, format_duration, printable

LABEL_WIDTH = 12  # the longest label and two spaces
VALUE_WIDTH_MIN = 20  # a terminal that leaves less room has to wrap the lines itself
# How many lines each list may fill. Together they fit a screen of 24 rows.
TAG_LINES_MAX = 4
SEED_LINES_MAX = 3
ERROR_LINES_MAX = 3
# Each other number in the section `gossipd` counts a kind of error. Durations end in _s.
HARMLESS_COUNTERS = ("handler runs", "invitations used")
QUEUES = {"intent_queue": "joins and leaves", "event_queue": "events", "query_queue": "queries"}
FOOTER = "For runtime statistics, clocks and all counters, run: gossipctl info -o json"

Stats = dict[str, dict[str, str]]


def summary(stats: Stats, own: Member | None, columns: int) -> str:
    """Return the text for a terminal with so many `columns`. `own` is the daemon's entry in its member list."""
    daemon = stats.get("gossipd", {})
    serf = stats.get("serf", {})
    width = max(columns - LABEL_WIDTH, VALUE_WIDTH_MIN)

    def prose(text: str) -> list[str]:
        return wrap(printable(text), width) if text else []

    tags = [f"{key}={value}" for key, value in stats.get("tags", {}).items()]
    handlers = [events.removesuffix(":") for events in stats.get("event_handlers", {})]
    essentials = {
        "name": [printable(stats.get("agent", {}).get("name", "unknown"))],
        "address": prose(_address(daemon, own)),
        "state": prose(_state(stats, own)),
        "encryption": prose({"true": "on", "false": "off"}.get(serf.get("encrypted", ""), "unknown")),
        "version": prose(_version(stats)),
    }
    details = {
        "cluster": prose(serf.get("cluster", "")),
        "members": prose(_member_counts(serf)),
        "waiting": prose(_waiting(daemon)),
        "seeds": _fill(_seeds(stats.get("seeds", {})), "; ", width, SEED_LINES_MAX),
        "tags": _fill(tags, " ", width, TAG_LINES_MAX),
        "handlers": _fill(handlers, ", ", width, 1),
        "queued": prose(", ".join(f"{noun}: {serf[key]}" for key, noun in QUEUES.items() if _number(serf, key))),
        "errors": _fill(_errors(stats), ", ", width, ERROR_LINES_MAX),
    }
    paragraphs = [_labeled(essentials), _labeled(details), wrap(FOOTER, columns)]
    return "\n\n".join("\n".join(lines) for lines in paragraphs if lines) + "\n"


def _labeled(fields: dict[str, list[str]]) -> list[str]:
    """Return the lines of all fields, with the label before the first of each. A field without lines is left out."""
    lines = []
    for label, values in fields.items():
        prefix = (colored(label, BOLD) if colors_wanted() else label) + " " * (LABEL_WIDTH - len(label))
        for value in values:
            lines.append(prefix + value)
            prefix = " " * LABEL_WIDTH
    return lines


def _fill(items: list[str], separator: str, width: int, lines_max: int) -> list[str]:
    """Fill at most `lines_max` lines with items, and count those that do not fit. An item that is too wide is cut."""
    lines: list[str] = []
    ending = separator.rstrip()
    for index, item in enumerate(map(printable, items)):
        following = len(items) - index - 1
        # The last line keeps room for the count of what follows.
        count_width = len(f"{separator}and {following} more") if following else 0
        room = width - (count_width if len(lines) == lines_max else len(ending))
        if lines and display_width(lines[-1] + separator + item) <= room:
            lines[-1] += separator + item
        elif len(lines) == lines_max:
            lines[-1] += f"{separator}and {following + 1} more"
            break
        else:
            if lines:
                lines[-1] += ending
            room = width - (count_width if len(lines) + 1 == lines_max else len(ending))
            lines.append(cut_end(item, room, ellipsis()))
    return lines


def _number(section: dict[str, str], key: str) -> int:
    """Return a value as a number, or 0 if it is missing or is text."""
    value = section.get(key, "")
    return int(value) if value.isdecimal() else 0


def _address(daemon: dict[str, str], own: Member | None) -> str:
    """Return the advertised address, and the reason for it if that is known."""
    if "waiting_for" in daemon:
        return "none"
    address = daemon.get("advertise") or (own.address if own else "unknown")
    reason = daemon.get("advertise_reason")
    return f"{address} ({reason})" if reason else address


def _state(stats: Stats, own: Member | None) -> str:
    """Describe this node: whatever is unusual about it, or else its status as a member."""
    daemon = stats.get("gossipd", {})
    states = []
    if "waiting_for" in daemon:
        states.append(f"waiting for {daemon['waiting_for']}")
    if "name_conflict" in daemon:
        states.append(daemon["name_conflict"])
    if "isolated_s" in daemon:
        states.append(f"isolated: no member has responded for {format_duration(_number(daemon, 'isolated_s'))}")
    if not states or (own and own.status != "alive"):
        states.insert(0, own.status if own else "running")
    if _live_count(stats.get("serf", {})) == 1:
        states.append("no other member is alive")
    if stats.get("tags", {}).get("drain") == "yes":
        states.append("drained")
    if score := _number(stats.get("serf", {}), "health_score"):
        states.append(f"health score {score} (0 is best)")
    return "; ".join(states)


def _version(stats: Stats) -> str:
    """Return the daemon's version. In its place, Serf's agent reports only that of its compiler."""
    version = stats.get("runtime", {}).get("version", "unknown")
    return f"Serf agent, built with {version}" if re.match(r"go\d", version) else version


def _member_counts(serf: dict[str, str]) -> str:
    """Return a text such as "268 live, 32 failed"."""
    if "members" not in serf:
        return ""
    gone = [f"{serf[status]} {status}" for status in ("failed", "left") if _number(serf, status)]
    return ", ".join([f"{_live_count(serf)} live", *gone])


def _live_count(serf: dict[str, str]) -> int:
    return _number(serf, "members") - _number(serf, "failed") - _number(serf, "left")


def _waiting(daemon: dict[str, str]) -> str:
    """Say what the daemon has put off."""
    if "files_wait_until" in daemon:
        return f"generated files are not updated until {daemon['files_wait_until']}"
    return "more members are still being added" if "adding_members" in daemon else ""


def _seeds(seeds: dict[str, str]) -> list[str]:
    """Return each seed with its state. Those that have not been joined come first."""
    order = sorted(seeds, key=lambda seed: bool(re.fullmatch(r"member|\d+ members|this node", seeds[seed])))
    return [f"{seed}: {seeds[seed]}" for seed in order]


def _errors(stats: Stats) -> list[str]:
    """Return the error counters that are not zero: bugs first, and then the largest."""
    daemon = stats.get("gossipd", {})
    counts = {key: _number(daemon, key) for key in daemon if key not in HARMLESS_COUNTERS and not key.endswith("_s")}
    handlers = stats.get("handler_failures", {})
    counts |= {f"failures of handler {key}": _number(handlers, key) for key in handlers}
    order = sorted(counts, key=lambda key: (key != "internal error", -counts[key]))
    return [f"{key}: {counts[key]}" for key in order if counts[key]]
