"""Reads what a message states, in the words that a person gets, and compares that with what has really happened.

A *condition* is a tuple such as ("off", "b") or ("serves", "b"). It imports nothing from gossipd.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterator
from datetime import datetime
from itertools import pairwise
from math import inf
from typing import NamedTuple

from tests.sim.histories.model import SERVICES, Machine

_NAMES = r"(?P<names>\b[a-z](?:, [a-z])*\b)(?: and \d+ more)?"
_SERVICES = r"(?P<names>\b(?:web|db)(?:, (?:web|db))*)"
_INSTANCE = r"(?:web|db)(?:@\d+)?"
_TITLE = re.compile(rf"(?:^|: |; ){_NAMES}: (?P<reason>.*)")
_TIME = r"(?P<time>\d{4}-\d\d-\d\d \d\d:\d\d:\d\d) \S+"

_SENTENCES = {
    rf"{_SERVICES} (?:is|are) (?:still )?unavailable": "outage",
    rf"as a result: {_SERVICES}": "outage",
    r"(?P<names>web|db)[^;]*; no instance is up": "outage",
    rf"{_SERVICES} (?:is|are) available": "served",
    rf"{_INSTANCE} is up on {_NAMES}": "serves",
    rf"^ +(?:web|db) on {_NAMES}$": "serves",
    rf"(?:web|db) is drained on {_NAMES}": "drained",
    rf"{_NAMES} (?:is|are) back": "running",
    rf"{_SERVICES} keeps failing, but works": "served",
    rf"{_NAMES}: keeps failing, but works": "running",
}
"""The condition that each sentence states for its names."""

_REASONS = {
    r"(?:its|their) machines? or (?:its|their) networks? (?:is|are) down": "off",
    r"gossipd is not running|gossipd has stopped|stopped responding at about": "gone",
    r"ha(?:s|ve) not returned|not seen since|(?:its member has|these members have) (?:left|failed)": "gone",
    r"still gets traffic, but gossipd is stopped": "gone",
    r"connection refused": "refusing",
    rf"{_INSTANCE} is down|instances of \w+ are down": "not serving",
    r"is drained": "drained",
    **{f"handler {subject} fails": f"fault {subject}" for subject in "xyz"},
    r"check disk warns": "warning",
    r"check disk is critical": "critical",
}
"""The same for the reason that follows the names of members."""


class Statement(NamedTuple):
    condition: tuple[str, str]
    at: float | None  # The Unix time for which it is stated, or None for some time in the past.
    line: str
    alternative: tuple[str, str] = ("", "")  # This condition would make it true as well.


def statements(document: dict, sent_at: float) -> Iterator[Statement]:
    """Yield what the summary and the text of a message state."""
    summary = document["summary"]
    if summary.startswith("Trouble (late, already over)"):
        over, _, summary = summary.partition("still open: ")
        yield from (Statement(one, None, over) for one in _conditions(over))
    previous = ""
    for line in [summary, *document["text"].splitlines()]:
        present = re.sub(r"\(was: .*?(?:\)|\.\.\.|$)", "", line)
        for past in re.finditer(rf"{_NAMES}:? [^:;]*\(was: (?P<was>.*?)(?:\)|\.\.\.|$)", line):
            yield from (Statement(one, None, line) for one in _conditions(f"{past['names']}: {past['was']}"))
        for one in _conditions(present):
            yield Statement(one, None if line.endswith("(already over)") else sent_at, line)
        if was := re.search(rf"{_SERVICES} (?:was|were) unavailable", line):
            yield from (Statement(("outage", name), None, line) for name in was["names"].split(", "))
        if began := re.match(rf" +began {_TIME}", line):
            yield from _beginnings(previous, _unix_time(began), f"{previous} {line.strip()}")
        if ended := re.search(rf"The outage of (\w+) lasted \w+, until {_TIME}", line):
            yield Statement(("outage", ended[1]), _unix_time(ended), line)
        if bounded := re.search(rf"The outage of (\w+) lasted at most \w+, until {_TIME}", line):
            yield Statement(("served", bounded[1]), _unix_time(bounded), line, ("removed", ""))
        if span := re.search(rf"The outage of (\w+) lasted (?:(\d+)m)?(?:(\d+)s)?, until {_TIME}", line):
            yield Statement(("outage", span[1]), _unix_time(span) - 60 * int(span[2] or 0) - int(span[3] or 0), line)
        previous = line


def beginnings(document: dict) -> Iterator[Statement]:
    """Yield the beginnings that a message states, in its text or by a duration in its summary."""
    for title, line in pairwise(document["text"].splitlines()):
        if began := re.match(rf" +began {_TIME}", line):
            found = [*_beginnings(title, _unix_time(began), f"{title} {line.strip()}")]
            # A new state of an instance has its own start. A check that keeps failing dates from the first time.
            for one in found[:1] if " (was: " not in title else ():
                is_check = one.condition[0] in ("warning", "critical") and "keeps happening" in title
                state = "check" if is_check else "gone" if "its member has" in title else "failing"
                yield one._replace(alternative=(state, found[-1].condition[1]))
    lasted = re.search(r"(web|db) is available.* lasted (?:(\d+)m)?(?:(\d+)s)?$", document["summary"])
    # `ended` is that of the whole incident, of which an update may have told a later end.
    if lasted and f"The incident lasted {lasted[0].rpartition(' ')[2]}," in document["text"]:
        at = datetime.fromisoformat(document["ended"]).timestamp() - 60 * int(lasted[2] or 0) - int(lasted[3] or 0)
        yield Statement(("outage", lasted[1]), at, document["summary"])


def _conditions(line: str) -> Iterator[tuple[str, str]]:
    for pattern, kind in _SENTENCES.items():
        for found in re.finditer(pattern, line):
            yield from ((kind, name) for name in found["names"].split(", "))
    if (title := _TITLE.search(line.strip())) and (kind := _kind_of(title["reason"])):
        yield from ((kind, name) for name in title["names"].split(", "))


def _kind_of(reason: str) -> str:
    return next((kind for pattern, kind in _REASONS.items() if re.search(pattern, reason)), "")


def _beginnings(title: str, at: float, line: str) -> Iterator[Statement]:
    """Yield the start of a group's trouble, if it has one member. It may have begun with another cause.

    The date of an outage must be that of the outage, however long some of its instances have been down.
    """
    if outage := re.search(r"(web|db)[^;]*; no instance is", title):
        yield Statement(("outage", outage[1]), at, line)
    if (found := _TITLE.match(title)) and len(found["names"]) == 1 and (kind := _kind_of(found["reason"])):
        coarse = "not serving" if re.search(_INSTANCE, found["reason"]) else {"off": "gone"}.get(kind, kind)
        yield Statement((coarse, found["names"]), at, line, ("outage", outage[1] if outage else ""))


def _unix_time(found: re.Match) -> float:
    return datetime.fromisoformat(found["time"]).timestamp()


def conditions_of(machines: list[Machine], silent: set[str]) -> Iterator[tuple[str, str]]:
    """Yield all that holds. `silent` has the machines that do not respond at the address which their peers know."""
    for one in machines:
        holds = {
            "running": one.is_up,
            "gone": not one.is_up,
            "left": one.status == "left",
            "off": one.name in silent,
            "serves": one.serves,
            "not serving": not (one.serves and one.is_healthy),
            "refusing": not one.is_healthy,
            "drained": one.is_drained,
            "failing": one.is_up and one.is_listed and not one.is_healthy and not one.is_drained,
            "warning": one.check == "warning",
            **dict.fromkeys(one.own_troubles, True),
        }
        yield from ((kind, one.name) for kind in holds if holds[kind])
    for service in SERVICES:
        yield "served" if any(one.serves for one in machines if one.service == service) else "outage", service


class Timeline:
    """The periods in which each condition has held."""

    def __init__(self) -> None:
        self._periods = defaultdict(list)
        self._current = set()

    def record(self, conditions: set[tuple[str, str]], now: float) -> None:
        for condition in conditions - self._current:
            self._periods[condition].append([now, inf])
        for condition in self._current - conditions:
            self._periods[condition][-1][1] = now
        self._current = conditions

    def has_begun(self, condition: tuple[str, str], start: float, end: float) -> bool:
        return any(start <= began <= end for began, _ in self._periods[condition])

    def has_held(self, condition: tuple[str, str], start: float, end: float) -> bool:
        return any(began <= end and ended >= start for began, ended in self._periods[condition])
