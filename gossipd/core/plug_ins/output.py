"""Reads the output of a Nagios plug-in. Only a line that is written for monitoring may leave its machine."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Collection
from typing import NamedTuple

from gossipd.base.text import printable, to_bytes
from gossipd.core.verdicts.table import TEXT_BYTES_MAX
from gossipd.model.health.checks import CheckState, word_positions, words_of

LINES_MAX = 20  # Further status lines are joined to the last of these.
STATES = {0: CheckState.OK, 1: CheckState.WARNING, 2: CheckState.CRITICAL}
"""The states by exit status. Any other one is unknown."""

_STATUS_LINE = re.compile(r"(?:[A-Z][A-Z0-9_-]*:? ){0,2}(OK|WARNING|CRITICAL)(?=:?(?:\s|$))[\s:]*(?:-\s+)?(.*)")
# The Monitoring Plugins print this in place of a status line, or before one that lacks the cause.
_CONNECT_ERROR = re.compile(r"connect to address \S+ and port \d+: [\w ]+")
_URL = re.compile(r"(?<=://)(?:\S*@)?([^\s/?#&'\"]*)[^\s'\"]*")  # Any part but its host may be a secret.
_CUT = "..."


class Line(NamedTuple):
    state: CheckState
    text: str
    words: frozenset[str]


def line_of(state: CheckState, text: str) -> Line:
    text = printable(" ".join(text.split()))
    return Line(state, text, words_of(text))


def excerpt(text: str, focus: Collection[str] = ()) -> str:
    """Return as much of a text as a verdict may have. It includes the first of the words in `focus`."""
    if len(to_bytes(text)) <= TEXT_BYTES_MAX:
        return text
    start = next((at for word, at in word_positions(text).items() if word in focus), 0)
    if len(to_bytes(text[:start])) > TEXT_BYTES_MAX // 2:
        return excerpt(_CUT + text[start:])
    return to_bytes(text)[: TEXT_BYTES_MAX - len(_CUT)].decode(errors="ignore") + _CUT


def status_lines(output: str, state: CheckState) -> list[Line]:
    """Return the status lines of a run whose exit status means `state`. The worst of them has that state."""
    matches = filter(None, (_STATUS_LINE.match(line.partition("|")[0]) for line in output.splitlines()))
    found = [(CheckState(one[1].lower()), _URL.sub(r"\1", one[2]).rstrip("; ")) for one in matches]
    found = [(own, text) for own, text in found if (own is CheckState.OK) == (state is CheckState.OK)] or found
    if error := _CONNECT_ERROR.match(output):
        found[:1] = [(state, error[0])]
    if state is not CheckState.CRITICAL or all(own is not state for own, _ in found):
        found = [(state, text) for _, text in found]
    if len(rest := found[LINES_MAX - 1 :]) > 1:
        worst = state if any(own is state for own, _ in rest) else CheckState.WARNING
        found[LINES_MAX - 1 :] = [(worst, "; ".join(text for _, text in rest))]
    lines = []
    counts: Counter[frozenset[str]] = Counter()
    for line in (line_of(*pair) for pair in found):
        counts[line.words] += 1  # A further line is a further failure, even if only a number tells them apart.
        lines.append(line._replace(words=line.words.union(f"#{n}" for n in range(1, counts[line.words]))))
    return lines
