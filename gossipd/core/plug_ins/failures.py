"""Follows the failures of one check from run to run, so that each new one is news, and nothing else is.

A failure is known by the words of its message. It lasts while a message has all of them. A message that has gained a
word is a further failure, as when a list of full disks grows. One that has only lost words continues the failure that
it comes from. A failure counts once enough runs in a row have *confirmed* it, and so does its turning critical.

Some plug-ins word the same fault differently each time. Therefore a new message continues the unconfirmed runs of one
that has vanished, and a confirmed failure does not end while a message that may be its successor is unconfirmed.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import NamedTuple
from zlib import crc32

from gossipd.base.text import to_bytes
from gossipd.core.plug_ins.output import Message, excerpt
from gossipd.model.health.checks import CheckState

FAILURES_MAX = 32  # A check with so many failures has no further news.
NO_VERDICT = frozenset(["?"])
"""The words of a run in the state `UNKNOWN`. No message has them."""


class Failure(NamedTuple):
    """A confirmed failure. Members with the same words have the same key."""

    key: str
    state: CheckState
    text: str
    words: frozenset[str] = frozenset()


class Streak(NamedTuple):
    """Runs in a row."""

    runs: int
    since: float


@dataclass(slots=True, eq=False)
class _Followed:
    words: frozenset[str]
    key: str = ""  # It has none until it is confirmed.
    message: Message | None = None  # What is confirmed.
    streak: Streak | None = None  # The runs that have found something worse than that.
    absences: int = 0  # The runs in a row that have had no message for it.


class Failures:
    def __init__(self, restored: Sequence[Failure] = ()) -> None:
        self._all = [_Followed(one.words, one.key, Message(*one[1:])) for one in restored]

    @property
    def confirmed(self) -> list[Failure]:
        return [
            Failure(one.key, one.message.state, self._text(one, one.message), one.words)
            for one in self._all
            if one.message
        ]

    def _text(self, followed: _Followed, message: Message) -> str:
        """Return the text of a message or, if it is too long, the part that this failure has added."""
        earlier = (one.words for one in self._all if one.words < followed.words)
        return excerpt(message.text, followed.words.difference(*earlier))

    @property
    def is_confirming(self) -> bool:
        return any(one.streak for one in self._all)

    def update(self, messages: Sequence[Message], runs: int, duration_s: float, now: float) -> None:
        """Take the failing messages of a run. A confirmation needs so many `runs`, which span at least `duration_s`."""
        matched = self._match(messages)
        lost = [one for one in self._all if one not in matched and one.message]
        streak = max(
            (one.streak for one in self._all if one not in matched and one.streak and not one.message), default=None
        )
        covered = {one.words for one in matched}
        added = [message for message in messages if message.words not in covered][: max(FAILURES_MAX - len(matched), 0)]
        for position, message in enumerate(added):
            matched[_Followed(message.words, streak=None if position < len(lost) else streak)] = message
        for followed, message in matched.items():
            followed.absences = 0
            self._apply(followed, message, runs, duration_s, now)
        if all(one.state is not CheckState.UNKNOWN for one in messages):  # Otherwise nothing is known of the others.
            successors = [message for followed, message in matched.items() if not followed.message]
            lost = lost[: len(successors)]
            for followed, message in zip(lost, successors, strict=False):
                followed.absences += 1
                if followed.absences >= runs:
                    self._apply(followed, message, runs, duration_s, now)
        self._all = [*lost, *matched]
        for followed in self._all:
            if followed.message and not followed.key:
                followed.key = self._free_key(followed.words)

    def _match(self, messages: Sequence[Message]) -> dict[_Followed, Message]:
        """Return the message that continues each failure, if any. If that has lost words, so does the failure."""
        free = {message.words: message for message in messages}
        matched = {one: free.pop(one.words) for one in self._all if one.words in free}
        for one in sorted(self._all, key=lambda one: not one.message):
            if one in matched:
                continue
            if message := next((message for message in messages if one.words < message.words), None):
                matched[one] = message
            elif message := next((message for message in free.values() if message.words < one.words), None):
                matched[one] = free.pop(message.words)
                one.words = message.words
        return matched

    def _apply(self, followed: _Followed, message: Message, runs: int, duration_s: float, now: float) -> None:
        known = followed.message
        if known is None or (message.state is CheckState.CRITICAL and known.state is not message.state):
            earlier = followed.streak or Streak(0, now)
            followed.streak = earlier._replace(runs=earlier.runs + 1)
            if followed.streak.runs < runs or now < earlier.since + duration_s:
                return
        followed.streak = None
        followed.message = message

    def _free_key(self, words: frozenset[str]) -> str:
        checksum = crc32(to_bytes(" ".join(sorted(words))))
        keys = (f"{(checksum + n) % 2**32:08x}" for n in range(len(self._all) + 1))
        return next(key for key in keys if all(one.key != key for one in self._all))
