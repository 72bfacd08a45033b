"""The silences that a node knows, and the rules by which copies of one silence merge in any order.

* A silence that was ended stays ended. Its record is kept, for the members that have missed the end.
* Of two starts, the earlier one counts, because a delay on the way can only make a copy seem younger.
* The wall clock matters only across a restart. A start that comes from a snapshot therefore yields to one that does
  not: a machine that boots with a wrong clock neither ends nor prolongs the silence of the others.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from contextlib import suppress
from dataclasses import replace

from gossipd.core.serf.silences.codec import RECORDS_MAX, decode_silence, encode_silence
from gossipd.core.serf.snapshot.recorder import Snapshot
from gossipd.errors import WireError
from gossipd.model.health.silences import Silence

KEEP_S = 86400.0
"""How long a record outlasts its planned end, to correct a member that restarts with a clock that is behind."""
TOLERANCE_S = 1.0
"""A smaller difference between two starts is not worth a write of the snapshot."""


class Silences:
    """The records by their IDs. They are stored in the snapshot."""

    def __init__(self, snapshot: Snapshot) -> None:
        self._snapshot = snapshot
        self._records = snapshot.silences
        self.version = 0  # Each new or changed record raises this.

    def start(self, now: float) -> None:
        """Mark the records from the snapshot as restored. One that seems to start in the future starts now."""
        for id, silence in self._records.items():
            self._records[id] = replace(silence, since=min(silence.since, now), is_restored=True)
        self._trim(now)

    def active(self, now: float) -> Sequence[Silence]:
        """Return the silences that are in effect, in the order of their ends."""
        active = (silence for silence in self._records.values() if silence.is_active(now))
        return sorted(active, key=lambda silence: (silence.until, silence.id))

    def covering(self, moment: float, now: float) -> list[Silence]:
        """Return the silences that are or were in effect at a moment. An ended one counts only up to `now`."""
        silences = (one for one in self._records.values() if one.since <= moment < one.until)
        return [one for one in silences if not one.is_ended or one.until <= now + TOLERANCE_S]

    def get(self, id: str) -> Silence | None:
        return self._records.get(id)

    def has_unexpired(self, now: float) -> bool:
        """Return True if a silence is in effect, or would be at a member that has missed its end."""
        return any(now < silence.until for silence in self._records.values())

    def encode(self, now: float) -> list[bytes]:
        """Drop the outdated records, and return the others for a push/pull."""
        self._trim(now)
        return [encode_silence(silence, now) for silence in self._records.values()]

    def merge_encoded(self, records: Iterable[bytes], now: float) -> None:
        """Merge the records of a push/pull, and skip invalid ones."""
        for record in records:
            with suppress(WireError):
                self.merge(decode_silence(record, now), now)

    def merge(self, silence: Silence, now: float) -> None:
        """Add a silence, or combine it with this node's copy."""
        known = self._records.get(silence.id)
        merged = silence if known is None else _combine(known, silence)
        if merged != known:
            self._records[silence.id] = merged
            self.version += 1
            self._snapshot.mark_urgent_change()
            self._trim(now)

    def keep_only(self, ids: Collection[str]) -> None:
        """Drop all other records."""
        for id in [id for id in self._records if id not in ids]:
            del self._records[id]
            self._snapshot.mark_urgent_change()

    def _trim(self, now: float) -> None:
        """Drop the outdated records and those beyond the limit, where the silences in effect are the last to go."""
        kept = [silence for silence in self._records.values() if now < silence.until + KEEP_S]
        if len(kept) > RECORDS_MAX:
            kept.sort(key=lambda silence: (silence.is_active(now), silence.until, silence.id))
        self.keep_only({silence.id for silence in kept[-RECORDS_MAX:]})


def _combine(known: Silence, other: Silence) -> Silence:
    is_better = (other.is_restored, other.until + TOLERANCE_S) < (known.is_restored, known.until)
    length_s = min(known.length_s, other.length_s)  # The end of a pause shortens it.
    return replace(other if is_better else known, length_s=length_s, is_ended=known.is_ended or other.is_ended)
