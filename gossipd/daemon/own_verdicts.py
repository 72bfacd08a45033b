"""Publishes what the checks, the certificates and the paths for alerts have found, and keeps it across restarts.

Without the file, the time until the first result after a restart would look like a recovery.
"""

from __future__ import annotations

import json
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import replace

import trio

from gossipd.core.effects import Effect
from gossipd.core.node import Node
from gossipd.core.plug_ins.failures import Failure
from gossipd.core.verdicts.table import MEMBER_FAILURES_MAX, NUMBER_MAX, TEXT_BYTES_MAX, Verdict, subject_of
from gossipd.core.verdicts.troubles import VerdictTroubles
from gossipd.core.wire.reasons import BAD_FIELD
from gossipd.errors import WireError
from gossipd.model.health.advice import Advice
from gossipd.model.health.checks import CheckState
from gossipd.model.health.troubles import Trouble
from gossipd.model.json_values import JSON_ERRORS, read_number, read_text

SAVE_PAUSE_S = 1.0

RunInCore = Callable[[Callable[[float, list[Effect]], None]], None]


class OwnVerdicts:
    def __init__(self, node: Node, run_in_core: RunInCore, wall: Callable[[float], float]) -> None:
        self._node = node
        self._run_in_core = run_in_core
        self._wall = wall
        self._failures: dict[str, Sequence[Failure]] = {}  # By subject.
        self._starts: dict[str, int] = {}  # In Unix seconds, by ID.
        self._advice: dict[str, Advice] = {}
        self._troubles = VerdictTroubles(node)
        self._has_changed = trio.Event()

    def subjects(self) -> list[str]:
        return [*self._failures]

    def of(self, subject: str) -> Sequence[Failure]:
        return self._failures.get(subject, ())

    def replace(self, subject: str, failures: Sequence[Failure], private_advice: Advice = ()) -> None:
        """Take these as all failures of a subject. Its other ones have recovered."""
        self._advice[subject] = private_advice
        self._publish(subject, self._within_share(subject, failures), CheckState.OK)

    def _within_share(self, subject: str, failures: Sequence[Failure]) -> list[Failure]:
        """Leave out the new failures that this member has no room for. Those that are published stay."""
        room = MEMBER_FAILURES_MAX - sum(len(some) for name, some in self._failures.items() if name != subject)
        published = {one.key for one in self.of(subject)}
        kept = [one for one in failures if one.key in published]
        for failure in failures:
            if failure not in kept and (len(kept) < room or all(one.state is not failure.state for one in kept)):
                kept.append(failure)
        return kept

    def remove(self, subject: str) -> None:
        self._publish(subject, (), CheckState.REMOVED)

    def _publish(self, subject: str, failures: Sequence[Failure], end: CheckState) -> None:
        if not failures:
            self._advice.pop(subject, None)
        if [*failures] == [*self.of(subject)]:
            return
        self._run_in_core(lambda now, out: self._change(subject, failures, end, now))

    def _change(self, subject: str, failures: Sequence[Failure], end: CheckState, now: float) -> None:
        wall_time = self._wall(now)
        by_id = {f"{subject}/{one.key}": one for one in failures}
        changed = {f"{subject}/{one.key}" for one in self.of(subject) if one[:2] not in (new[:2] for new in failures)}
        kept = {id: at for id, at in self._starts.items() if id not in changed}  # A new state has its own start.
        starts = {id: min(kept.get(id, NUMBER_MAX), int(wall_time)) for id in by_id}
        self._starts = {id: at for id, at in self._starts.items() if subject_of(id) != subject} | starts
        self._failures = {name: some for name, some in (self._failures | {subject: failures}).items() if some}
        verdicts = [
            Verdict(self._node.name, id, one.state, one.text, since=now - (wall_time - starts[id]))
            for id, one in by_id.items()
        ]
        self._node.verdicts.replace(subject, verdicts, end, wall_time, now)
        self._has_changed.set()

    def troubles(self) -> list[Trouble]:
        """Return the troubles for the verdicts of all members."""
        return [*map(self._with_private_advice, self._troubles.current())]

    def _with_private_advice(self, trouble: Trouble) -> Trouble:
        advice = () if trouble.members else self._advice.get(subject_of(trouble.verdicts[0]))
        return replace(trouble, advice_parts=advice, public_reason=trouble.reason) if advice else trouble

    async def save_changes(self, save: Callable[[], Awaitable[None]]) -> None:
        while True:
            await self._has_changed.wait()
            self._has_changed = trio.Event()
            await save()
            await trio.sleep(SAVE_PAUSE_S)

    def encode(self) -> bytes:
        rows = {
            subject: [[*one[:3], sorted(one.words), self._starts[f"{subject}/{one.key}"]] for one in failures]
            for subject, failures in self._failures.items()
        }
        return json.dumps(rows, separators=(",", ":")).encode()

    def merge(self, encoded: bytes) -> None:
        """Publish the failures of the previous daemon. Raises WireError."""
        try:
            stored = {subject: [*map(_read_row, rows)] for subject, rows in json.loads(encoded).items()}
        except JSON_ERRORS:
            raise WireError(BAD_FIELD, "record of checks") from None
        for subject, rows in stored.items():
            self._starts |= {f"{subject}/{failure.key}": start for failure, start in rows}
            self._publish(subject, [failure for failure, _ in rows], CheckState.OK)


def _read_row(row: object) -> tuple[Failure, int]:
    match row:
        case [str(key), str(state), text, [*words], start, *_]:
            failure = Failure(key, CheckState(state), read_text(text, TEXT_BYTES_MAX), frozenset(map(str, words)))
            return failure, read_number(start, NUMBER_MAX)
    raise ValueError(row)
