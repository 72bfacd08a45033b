"""The words for a `[[check]]` or a certificate, and the record of its last result."""

from __future__ import annotations

import re
from enum import StrEnum
from typing import NamedTuple
from zlib import crc32

from gossipd.base.text import to_bytes

CERTIFICATE = "certificate:"
"""With the name of a service, this is the name of the check of its certificate."""

ALERTS = "alerts:"
"""With the key of a `trouble` handler, this is the subject of a verdict about its path. It is no check."""

# Digits after a letter or a slash are part of a name, as in sda1, /data/2 or worker@3, and so is an IP address.
# Repetitions are bounded instead of possessive, because Python 3.11.2 gets possessive groups wrong.
_DIGITS = r"(?<![^\s(\[<>=:,;~$])[-+]?\d+(?:\.\d+)?(?:(?:[-,:/T]|e[-+])\d+(?:\.\d+)?){0,8}"
_UNIT = r"(?i:[kmgtp]?i?B|byte|m?s|sec|second|min|minute|h|hour|day|week|month|year)s?"
_END = r"(?![\w@/-]|\.\w)"
_NUMBER = rf"{_DIGITS}(?: {_UNIT}|[A-Za-z%°µ][\w%]{{0,15}}(?:\.\d+[a-z]*)?)?(?:/s)?{_END}"
_PART = re.compile(rf"{_NUMBER}|(?P<word>[^\s()\[\]<>=:,;'\"]+)")


class CheckState(StrEnum):
    """The values of `state` in docs/json.md."""

    NOT_RUN = "not run"
    OK = "ok"
    WARNING = "warning"
    CRITICAL = "critical"
    UNKNOWN = "unknown"  # The command has given no verdict.
    REMOVED = "removed"  # Only the end of a failure has this state.


FAILING = (CheckState.WARNING, CheckState.CRITICAL, CheckState.UNKNOWN)
RESULTS = (CheckState.NOT_RUN, CheckState.OK, *FAILING)
_FAILING_WORDS: dict[str, str] = {CheckState.WARNING: "warns", CheckState.CRITICAL: "is critical"}


class CheckReport(NamedTuple):
    """The last result of a check. The times are in Unix seconds, and 0 stands for none."""

    name: str
    state: CheckState = CheckState.NOT_RUN
    text: str = ""  # What may leave the machine: the messages, or else how the command has ended.
    last_run: float = 0.0
    is_trouble: bool = False  # A failure becomes one only once further runs have confirmed it.
    expires: float = 0.0  # The earliest end in a chain of certificates.
    output: str = ""  # Only this machine's administrators may see this.
    last_failure: float = 0.0  # The last run that has not passed, and its `text`.
    last_failure_text: str = ""


def describe_check(name: str) -> str:
    """Return "check disks" or "the certificate of web"."""
    return f"the certificate of {name.removeprefix(CERTIFICATE)}" if name.startswith(CERTIFICATE) else f"check {name}"


def describe_failing(name: str, state: str) -> str:
    """Return "check disks warns" or the like."""
    if name.startswith(CERTIFICATE):
        return f"{describe_check(name)} {'urgently needs' if state == CheckState.CRITICAL else 'needs'} renewal"
    return f"{describe_check(name)} {_FAILING_WORDS.get(state, 'fails')}"


def silence_alias(name: str) -> str:
    """Return what a silence for this check has as its service. No service has such a name, and it always fits."""
    return f"#{crc32(to_bytes(name)):08x}"


def words_of(text: str) -> frozenset[str]:
    """Return the words of a message that say what is wrong. Numbers and their units only say how much."""
    return frozenset(word_positions(text))


def word_positions(text: str) -> dict[str, int]:
    """Return where each word begins. A repeated one is a further word, as in "disk 1 failed, disk 2 failed"."""
    positions = {}
    counts: dict[str, int] = {}
    for match in _PART.finditer(text):
        if word := (match["word"] or "").rstrip(".!?-"):
            word = word[0] + word[1:].rstrip("es") if word.isalpha() else word  # 1 process, 2 processes
            count = counts.get(word, 0)
            positions[f"{word}#{count}" if count else word] = match.start()
            counts[word] = count + 1
    return positions
