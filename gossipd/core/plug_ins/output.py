"""Turns the standard output of a Nagios plug-in into messages, one for each thing that is wrong.

The form of the output only decides how it is divided. A *status line*, which begins with a state, starts a message, and
other lines are its details. So are status lines that are indented further, as in Monitoring Plugins 3.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Collection, Iterator
from itertools import pairwise
from typing import NamedTuple

from gossipd.base.text import printable, to_bytes
from gossipd.core.plug_ins.check_disk import with_full_disks
from gossipd.core.verdicts.table import TEXT_BYTES_MAX
from gossipd.model.health.checks import FAILING, CheckState, word_positions, words_of

LINES_MAX = 2000  # Further lines are not read.
MESSAGES_MAX = 20  # Further messages are joined to the last of these.
MESSAGE_BYTES_MAX = 8192
STATES = {0: CheckState.OK, 1: CheckState.WARNING, 2: CheckState.CRITICAL, 3: CheckState.UNKNOWN}
"""The states by exit status. Any other one is unknown too."""

_STATUS_LINE = re.compile(
    r"(?P<indent>[\s\\_]{0,80})(?P<name>(?:[A-Z][A-Z0-9_-]*:? ){0,2}?|\S{1,80} +(?=[A-Z]+(?::| - )))"
    r"\[?(?P<state>OK|WARNING|CRITICAL|UNKNOWN)\]?(?=:|\s|$)[\s:]*(?:-(?:\s+|$))?(?P<text>.*)"
)
_VALUE = r"(?:'[^']+'|[^\s=|']+)=[-\d.U]"
_PERFORMANCE_DATA = re.compile(rf"\|\s*(?:{_VALUE}.*|$)")
_COLOR = re.compile(r"\x1b\[[\d;]*m")
_TALLY = re.compile(r"ok=\d+, warning=\d+, critical=\d+, unknown=\d+")
# A password may have any character, but a path may have an @ too. In a link, digits before a slash are a port.
_NO_LINK_WITH_PORT = r"(?:(?<!http://)(?<!https://)|(?![^\s/:]*:\d+/))"
_CREDENTIALS = re.compile(rf"(?<=://)(?:{_NO_LINK_WITH_PORT}[^\s/:\[\"]*:(?!\d+\")(?:(?!://|\?\w+=)\S)*|[^\s/?\"]*)@")
_QUERY = re.compile(r"(/[^\s?]*)(\?[^\s#]*[^\s#\"'),.;:>])?")
_CUT = "..."


class Message(NamedTuple):
    state: CheckState
    text: str
    words: frozenset[str]


class _Line(NamedTuple):
    text: str
    state: CheckState | None = None  # Only a status line has one.
    indent: int = 0


def excerpt(text: str, focus: Collection[str] = ()) -> str:
    """Return as much of a text as a verdict may have: its end, and its start or the first of the words in `focus`."""
    if len(to_bytes(text)) <= TEXT_BYTES_MAX:
        return text
    start = next((at for word, at in word_positions(text).items() if word in focus), 0)
    if len(to_bytes(text[:start])) > TEXT_BYTES_MAX // 2:
        return excerpt(_CUT + text[start:])
    return _without_middle(text, TEXT_BYTES_MAX)


def _without_middle(text: str, bytes_max: int) -> str:
    if len(encoded := to_bytes(text)) <= bytes_max:
        return text
    end = _CUT.encode() + encoded[-bytes_max // 4 :]
    return (encoded[: bytes_max - len(end)] + end).decode(errors="ignore")


def messages_of(output: str, state: CheckState) -> list[Message]:
    """Return the messages of a run whose exit status means `state`. The worst has that state. `UNKNOWN` has one."""
    groups = _divide(_relevant([*_read_lines(with_full_disks(_COLOR.sub("", output), state), state)], state))
    last = 0 if state is CheckState.UNKNOWN else MESSAGES_MAX - 1
    if groups[last:]:
        groups[last:] = [[line for group in groups[last:] for line in group]]
    critical = [any(line.state is CheckState.CRITICAL for line in group) for group in groups]
    messages = []
    counts: Counter[frozenset[str]] = Counter()
    for group, is_critical in zip(groups, critical, strict=True):
        is_milder = state is CheckState.CRITICAL and any(critical) and not is_critical
        # Details may change all the time, as a list of processes does. Only a further line of them is news.
        main = [line for line in group if line.state and line.text] or group
        words = words_of(_joined(main)).union(f"+{n}" for n in range(len(group) - len(main)))
        counts[words] += 1  # A further message is a further failure, even if only a number tells them apart.
        words = words.union(f"#{n}" for n in range(1, counts[words]))
        messages.append(Message(CheckState.WARNING if is_milder else state, _joined(group), words))
    return messages


def _joined(lines: list[_Line]) -> str:
    text = "".join(f"{line.text} " if line.text.endswith((":", ".")) else f"{line.text}; " for line in lines)
    return printable(_without_middle(" ".join(text.split()).strip("; "), MESSAGE_BYTES_MAX))


def _read_lines(output: str, state: CheckState) -> Iterator[_Line]:
    """Yield the lines without performance data, the secrets of URLs, and their states, except for a false OK."""
    has_values = False
    for number, whole in enumerate(output.splitlines()[:LINES_MAX]):
        line = _PERFORMANCE_DATA.split(whole, maxsplit=1)[0]
        has_values |= number > 0 and line != whole
        if not line.strip() or (has_values and re.match(_VALUE, line)):  # Performance data may go on in further lines.
            continue
        line = _QUERY.sub(lambda url: f"{url[1]}?{_CUT}" if url[2] else url[1], _CREDENTIALS.sub("", line))
        if status := _STATUS_LINE.match(line := line.rstrip(";, \t")):
            own = CheckState(status["state"].lower())
            text = ": ".join(filter(None, (status["name"].rstrip(": "), status["text"])))
            yield _Line(line if own is CheckState.OK and state in FAILING else text, own, len(status["indent"]))
        else:
            yield _Line(line)


def _relevant(lines: list[_Line], state: CheckState) -> list[_Line]:
    """Leave out what a failing run says is well, and a first line that only counts or repeats those below it.

    A run that passes has nothing to explain, so only its status lines leave the machine.
    """
    if state is CheckState.OK:
        return [line for line in lines if line.state and not line.indent]
    if any(line.state in FAILING for line in lines):
        lines = [line for line in lines if line.state is not CheckState.OK]
    details = [line.text for line in lines[1:] if line.indent > lines[0].indent]
    if details and (_TALLY.fullmatch(lines[0].text) or lines[0].text in ("", *details)):
        return lines[1:]
    return lines


def _divide(lines: list[_Line]) -> list[list[_Line]]:
    """Return the lines of each message. Those before the first status line belong to it."""
    starts = [at for at, line in enumerate(lines) if line.state]
    cuts = [at for at in starts[1:] if lines[at].indent <= lines[starts[0]].indent]
    return [lines[start:end] for start, end in pairwise([0, *cuts, len(lines)]) if start < end]
