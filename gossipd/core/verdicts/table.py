"""The verdicts of all members. A *verdict* is one thing that a member has found wrong with itself, or its end.

Only the member changes its verdicts, and the greater version wins. An end is a verdict too, so a node that has missed
news never takes that for a recovery. Each copy carries the time since the member last confirmed it, and expires when
that gets too long. The table of a healthy cluster is therefore empty.
"""

from __future__ import annotations

import json
import re
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from itertools import count
from math import ceil
from typing import NamedTuple

from gossipd.base.text import printable, to_bytes, to_text
from gossipd.core.wire.codec import NAME_MAX
from gossipd.model.health.checks import FAILING, CheckState, words_of
from gossipd.model.json_values import JSON_ERRORS, read_number, read_text

VERDICTS_MAX = 2000  # Of those of other members. `_by_priority` decides which ones stay.
MEMBER_FAILURES_MAX = 100  # Beyond this, a member publishes only one failure for each subject and state.
TEXT_BYTES_MAX = 400
ROWS_BYTES_MAX = 1 << 20  # A push/pull has no more than this.
KEPT_S = 3600.0  # The last report of another member counts for at least this long.
NUMBER_MAX = 2**53
CRITICAL_SUFFIX = "/critical"

_ID = re.compile(r"[a-z0-9_:-]{1,64}/[a-z0-9]{1,16}")


class Verdict(NamedTuple):
    """The times are in monotonic seconds."""

    member: str
    id: str  # The subject, a slash, and a key that tells the verdicts of one subject apart.
    state: CheckState
    text: str = ""
    since: float = 0.0
    version: int = 0
    confirmed_at: float = 0.0

    @property
    def subject(self) -> str:
        return subject_of(self.id)

    @property
    def is_failing(self) -> bool:
        return self.state in FAILING

    @property
    def topics(self) -> tuple[str, ...]:
        """What alerts follow. Being critical is news after a warning."""
        if self.state is CheckState.CRITICAL:
            return self.id, self.id + CRITICAL_SUFFIX
        return (self.id,) if self.is_failing else ()


def subject_of(id: str) -> str:
    """Return the name of the check, or of the path for alerts, to which a verdict or one of its topics belongs."""
    return id.partition("/")[0]


class VerdictTable:
    def __init__(self, local_name: str) -> None:
        self.unsent: dict[str, None] = {}  # The IDs of this node's verdicts that the others should learn of soon.
        self.listeners: list[Callable[[float], None]] = []  # They get the time of each possible change.
        self._local_name = local_name
        self._own: dict[str, Verdict] = {}
        self._others: dict[tuple[str, str], Verdict] = {}

    def __iter__(self) -> Iterator[Verdict]:
        yield from self._own.values()
        yield from self._others.values()

    def __bool__(self) -> bool:
        return bool(self._own or self._others)

    @property
    def is_full(self) -> bool:
        return len(self._others) >= VERDICTS_MAX

    def get(self, member: str, topic: str) -> Verdict | None:
        id = topic.removesuffix(CRITICAL_SUFFIX)
        return self._own.get(id) if member == self._local_name else self._others.get((member, id))

    def own_failures(self) -> list[Verdict]:
        return [one for one in self._own.values() if one.is_failing]

    def replace(self, subject: str, verdicts: Iterable[Verdict], end: CheckState, wall_time: float, now: float) -> None:
        """Take these as all of this node's failures for a subject. Its other ones get the state `end`.

        A new number is not worth a broadcast, and travels with the push/pulls.
        """
        ended = (one._replace(state=end, text="") for one in self.own_failures() if one.subject == subject)
        for verdict in {one.id: one for one in (*ended, *verdicts)}.values():
            known = self._own.get(verdict.id)
            if known is None or known.state is not verdict.state or words_of(known.text) != words_of(verdict.text):
                self.unsent[verdict.id] = None
            elif known.text == verdict.text:
                continue
            # With the time, the first verdict after a restart does not have to wait until a peer shows the last one.
            version = max(known.version + 1 if known else 0, int(wall_time))
            self._own[verdict.id] = verdict._replace(version=version, confirmed_at=now)
        self._notify(now)

    def expire(self, now: float) -> None:
        oldest = now - KEPT_S
        self._own = {id: one for id, one in self._own.items() if one.is_failing or one.confirmed_at > oldest}
        self._others = {key: one for key, one in self._others.items() if one.confirmed_at > oldest}

    def row(self, verdict: Verdict, now: float) -> bytes:
        """Encode a verdict as a JSON array. Its age is rounded up, so that it cannot circulate for ever."""
        is_confirmed = verdict.member == self._local_name and verdict.is_failing
        age_s = 0 if is_confirmed else ceil(now - verdict.confirmed_at)
        row = [*verdict[:4], int(now - verdict.since), verdict.version, age_s]
        return to_bytes(json.dumps(row, ensure_ascii=False, separators=(",", ":")))

    def rows(self, is_member: Callable[[str], bool], now: float) -> list[bytes]:
        """Encode as many verdicts as a push/pull may have."""
        rows: list[bytes] = []
        room = ROWS_BYTES_MAX
        for row in (self.row(one, now) for one in _by_priority(self) if is_member(one.member)):
            room -= len(row)
            if room < 0 or len(rows) == VERDICTS_MAX:
                break
            rows.append(row)
        return rows

    def merge_rows(self, rows: Iterable[bytes], now: float) -> None:
        """Merge the valid rows."""
        for verdict in _decoded(rows, now):
            key = verdict.member, verdict.id
            if verdict.member == self._local_name:
                self._refute(verdict, now)
            elif known := self._others.get(key):
                if verdict.version > known.version:
                    self._others[key] = verdict
                elif verdict.version == known.version and verdict.confirmed_at > known.confirmed_at:
                    self._others[key] = known._replace(confirmed_at=verdict.confirmed_at)
            else:
                self._others[key] = verdict
        if len(self._others) > VERDICTS_MAX:
            for surplus in _by_priority(self._others.values())[VERDICTS_MAX:]:
                del self._others[surplus.member, surplus.id]
        self._notify(now)

    def _notify(self, now: float) -> None:
        for listener in self.listeners:
            listener(now)

    def _refute(self, claim: Verdict, now: float) -> None:
        """Overrule what a former process of this member has found, if that differs from what holds now."""
        own = self._own.get(claim.id)
        if own is None:
            if not claim.is_failing or len(self._own) >= VERDICTS_MAX:
                return
            own = claim._replace(state=CheckState.REMOVED, text="")
        if claim.version > own.version or (claim.version == own.version and claim.state is not own.state):
            self._own[own.id] = own._replace(version=claim.version + 1, confirmed_at=now)
            self.unsent[own.id] = None


def _by_priority(verdicts: Iterable[Verdict]) -> list[Verdict]:
    """Sort verdicts so that members take turns, and so do the subjects of each one. Rare subjects win a tie.

    An end gives way to failures, unless their member has more than its share.
    """
    turns: defaultdict[object, Iterator[int]] = defaultdict(count)
    ordered = sorted(verdicts, key=lambda one: next(turns[one.subject]))
    ordered.sort(key=lambda one: next(turns[one.member, one.subject]))
    ordered.sort(
        key=lambda one: next(turns[one.member, one.is_failing]) + (0 if one.is_failing else MEMBER_FAILURES_MAX)
    )
    return ordered


def _decoded(rows: Iterable[bytes], now: float) -> Iterator[Verdict]:
    """Yield the valid verdicts that have not expired. Further values, which a later version may add, are ignored."""
    for row in rows:
        with suppress(*JSON_ERRORS):
            member, id, state, text, *numbers = json.loads(to_text(row))
            lasted_s, version, age_s = (read_number(number, NUMBER_MAX) for number in numbers[:3])
            if _ID.fullmatch(id) and age_s < KEPT_S and version < NUMBER_MAX:
                text = printable(read_text(text, TEXT_BYTES_MAX))[:TEXT_BYTES_MAX]
                since = now - min(lasted_s, 2**30)
                yield Verdict(read_text(member, NAME_MAX), id, CheckState(state), text, since, version, now - age_s)
