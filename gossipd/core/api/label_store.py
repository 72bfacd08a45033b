"""Fetches and keeps the blobs of labels that members announce (see core/services/labels.py).

Each blob is fetched once, from the live members that announce it, in turn. It is dropped when no member needs it.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from functools import partial
from math import inf
from typing import NamedTuple
from weakref import WeakValueDictionary

from gossipd.core.api.documents import MISSING_LABELS, NO_LABELS, InstanceEntry, Labels
from gossipd.core.effects import Effect
from gossipd.core.serf.blobs.blobs import Blobs, FetchFailure
from gossipd.core.services.labels import FETCHES_MAX, ServiceLabels, decode_labels, reference_in, tag_for
from gossipd.core.timers import TimerQueue
from gossipd.errors import WireError

STORED_BYTES_MAX = 16 << 20
"""The limit for all blobs. Each also counts with an estimate of the memory for its services and labels."""
SERVICE_BYTES = 500
LABEL_BYTES = 100
FETCH_TIMEOUT_S = 5.0
RETRY_MIN_S = 0.25
RETRY_MAX_S = 30.0


@dataclass(slots=True, eq=False)
class _Blob:
    tag: str
    members: dict[str, None] = field(default_factory=dict)  # These announce it, or still use it as their previous one.
    sources: dict[str, None] = field(default_factory=dict)  # The live members that announce it, the next to ask first.
    content: dict[str, Labels] | None = None
    size: int = 0
    is_restored: bool = False
    is_being_fetched: bool = False
    retry_s: float = RETRY_MIN_S
    failure: str = ""  # Why the last fetch has failed.


class _Claim(NamedTuple):
    """The blob that a member announces, and its last one that has arrived, which still counts towards the limit."""

    announced: _Blob
    applied: _Blob


class LabelStore:
    """The labels of all members. It is a state machine."""

    def __init__(self, blobs: Blobs) -> None:
        self.listeners: list[Callable[[str], None]] = []  # These receive each member for which `labels_of` changes.
        self.stored: dict[str, bytes] = {}  # The blobs that have arrived, by their tag.
        self.version = 0  # This increases with each change of `stored`.
        self.untried: dict[_Blob, None] = {}  # The blobs whose first fetch has not ended.
        self._fetch = blobs.fetch
        self._blobs: dict[str, _Blob] = {}
        self._claims: dict[str, _Claim] = {}
        # A service keeps its object, and so its indexes, when only another service of the blob changes.
        self._in_use: WeakValueDictionary[ServiceLabels, Labels] = WeakValueDictionary()
        self._timers: TimerQueue[_Blob] = TimerQueue()
        self._fetches = 0
        self._size = 0

    def restore(self, data: bytes) -> None:
        """Add a blob that an earlier run has saved. It waits for its members until `drop_unclaimed`."""
        blob = _Blob(tag_for(data), is_restored=True)
        if blob.tag not in self._blobs and not self._store(blob, data):
            self._blobs[blob.tag] = blob

    def drop_unclaimed(self) -> None:
        for blob in list(self._blobs.values()):
            blob.is_restored = False
            self._drop_if_unused(blob)

    def follow(self, name: str, tag: str, is_alive: bool) -> None:
        """Take over what a member announces now. `tag` is "" if it has no labels, or is no longer a member."""
        earlier = self._claims.pop(name, None)
        needed = []
        if tag:
            blob = self._blobs.setdefault(tag, _Blob(tag))
            is_waiting = blob.content is None
            claim = earlier._replace(announced=blob) if earlier and is_waiting else _Claim(blob, blob)
            self._claims[name] = claim
            needed = [blob, claim.applied]
            blob.members[name] = None
            if not is_alive:
                blob.sources.pop(name, None)
            elif is_waiting and name not in blob.sources:
                self._add_source(blob, name)
        if earlier:
            if earlier.announced not in needed[:1]:
                earlier.announced.sources.pop(name, None)
            for blob in dict.fromkeys(one for one in (earlier.announced, earlier.applied) if one not in needed):
                del blob.members[name]
                self._drop_if_unused(blob)

    def labels_of(self, name: str, service: str, earlier: InstanceEntry | None) -> Labels:
        """Return the labels of an instance, whose entry has been `earlier` so far.

        A change must not interrupt routes, so an instance keeps its labels until the next arrive. One that is in use
        without any stays so only during the first fetch, because the new ones may protect it.
        """
        if name not in self._claims:
            return NO_LABELS
        blob = self._claims[name].announced
        if blob.content is not None:
            return blob.content.get(service, NO_LABELS)
        if earlier and (earlier.labels is not NO_LABELS or (earlier.used and blob in self.untried)):
            return earlier.labels
        return MISSING_LABELS

    def failures(self) -> Iterator[tuple[str, str]]:
        """Yield each member whose current labels could not be fetched, with the reason."""
        for name, (blob, _) in self._claims.items():
            if blob.content is None and blob not in self.untried:
                yield name, blob.failure if blob.sources else "no member that has them is alive"

    def next_deadline(self) -> float:
        return self._timers.next_deadline() if self._fetches < FETCHES_MAX else inf

    def advance(self, now: float, out: list[Effect]) -> None:
        """Start the fetches that are due."""
        while self._fetches < FETCHES_MAX and (blob := self._timers.pop_due(now)):
            reference = reference_in(blob.tag)
            if not reference:
                blob.failure = "the tag that announces them is invalid"
            if not reference or not blob.sources:
                self._end_attempt(blob)
                continue
            name = next(iter(blob.sources))
            blob.sources[name] = blob.sources.pop(name)
            blob.is_being_fetched = True
            self._fetches += 1
            self._fetch(name, reference, now + FETCH_TIMEOUT_S, partial(self._on_fetched, blob), now, out)

    def _add_source(self, blob: _Blob, name: str) -> None:
        """Ask this member next, and ahead of all retries."""
        blob.sources[name] = None
        blob.retry_s = RETRY_MIN_S
        if blob.failure:
            blob.sources = {name: None} | blob.sources
        else:
            self.untried[blob] = None
        if not blob.is_being_fetched:
            self._timers.set(blob, 0.0)

    def _on_fetched(self, blob: _Blob, result: bytes | FetchFailure, now: float, out: list[Effect]) -> None:
        self._fetches -= 1
        blob.is_being_fetched = False
        if not blob.members:
            return
        blob.failure = result.reason if isinstance(result, FetchFailure) else self._store(blob, result)
        if blob.failure:
            self._timers.set(blob, now + blob.retry_s)
            blob.retry_s = min(2 * blob.retry_s, RETRY_MAX_S)
        self._end_attempt(blob)

    def _end_attempt(self, blob: _Blob) -> None:
        if blob in self.untried or blob.content is not None:
            self.untried.pop(blob, None)
            for listener in self.listeners:
                for name in blob.members:
                    listener(name)

    def _store(self, blob: _Blob, data: bytes) -> str:
        """Give a blob its content. Return why that is not possible, or ""."""
        try:
            services = decode_labels(data)
        except WireError:
            return "they are malformed"
        size = len(data) + sum(SERVICE_BYTES + LABEL_BYTES * len(one.labels) for one in services.values())
        if self._size + size > STORED_BYTES_MAX:
            return f"the labels of all members exceed {STORED_BYTES_MAX >> 20} MiB"
        blob.content = {service: self._in_use.setdefault(one, Labels(one)) for service, one in services.items()}
        blob.size = size
        self._size += size
        self.stored[blob.tag] = data
        self.version += 1
        return ""

    def _drop_if_unused(self, blob: _Blob) -> None:
        if not blob.members and not blob.is_restored:
            del self._blobs[blob.tag]
            self._timers.cancel(blob)
            self.untried.pop(blob, None)
            self._size -= blob.size
            if self.stored.pop(blob.tag, None):
                self.version += 1
