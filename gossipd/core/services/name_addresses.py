"""Decides which addresses of a host name are announced, so that a failover is followed and a rotation is not.

Some names return another part of a large pool each time. Following them would cost the cluster an update per lookup.
One change of the answer looks the same in both cases, and a former primary may still pass its check, so only the number
of recent changes tells them apart:

* Normally, an address is dropped as soon as an answer lacks it.
* After a series of ROTATION_CHANGES changes, the name *rotates*. A pause that is long for that series ends it.
* While the name rotates, an address stays for HOLD_PAUSES such pauses after the last answer that had it, unless its
  check fails. Failing addresses are replaced at most once in REPLACE_PAUSE_S, because the whole pool may be down.

An answer may have more addresses than are announced. While one of the latter fails, these *spares* are tried in turn,
and one that works takes its place.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Collection, Iterable, Mapping
from math import inf

ADDRESSES_MAX = 4  # An IPv6 address takes a tenth of a member's tags.
ROTATION_CHANGES = 8
PAUSE_MIN_S = 60.0
PAUSE_MAX_S = 600.0
HOLD_PAUSES = 10
REPLACE_PAUSE_S = 60.0


class NameAddresses:
    """`addresses` are those to announce, the oldest first. Until the first answer, they are the `inherited` ones."""

    def __init__(self, inherited: Iterable[str]) -> None:
        self._seen_at = dict.fromkeys(inherited, -inf)
        self.answer: frozenset[str] = frozenset()
        self._changed_at: deque[float] = deque(maxlen=ROTATION_CHANGES)
        self._replaced_at = -inf
        self._tried_at: dict[str, float] = {}

    @property
    def addresses(self) -> list[str]:
        return [*self._seen_at]

    @property
    def rotates(self) -> bool:
        return len(self._changed_at) == ROTATION_CHANGES

    def _pause_s(self) -> float:
        """Return the time without a change that ends the series: as long as a whole series takes at its rate."""
        times = self._changed_at
        gap_s = (times[-1] - times[0]) / (len(times) - 1) if len(times) > 1 else inf
        return min(max(ROTATION_CHANGES * gap_s, PAUSE_MIN_S), PAUSE_MAX_S)

    def record(self, answer: Collection[str], failing: Collection[str], now: float) -> None:
        """Take an answer into account, which is not empty. The checks of the `failing` addresses do not pass."""
        if self._changed_at and now >= self._changed_at[-1] + self._pause_s():
            self._changed_at.clear()
        if self.answer and self.answer != frozenset(answer):
            self._changed_at.append(now)
        self.answer = frozenset(answer)
        absent = [host for host in self._seen_at if host not in answer]
        if self.rotates:
            hold_s = HOLD_PAUSES * self._pause_s()
            dead = [host for host in absent if host in failing and now >= self._replaced_at + REPLACE_PAUSE_S]
            if dead:
                self._replaced_at = now
            absent = [host for host in absent if host in dead or now >= self._seen_at[host] + hold_s]
        kept = {host: at for host, at in self._seen_at.items() if host not in absent}
        # With sorted addresses, members that get the same answer make the same choice.
        self._seen_at = dict([*(kept | dict.fromkeys(sorted(answer), now)).items()][:ADDRESSES_MAX])

    def take_spares(self, announced: Collection[str], pause_s: float, now: float) -> list[str]:
        """Return the spares whose turn it is to be tried. Each then has no turn for `pause_s`."""
        self._tried_at = {host: self._tried_at.get(host, -inf) for host in sorted(self.answer)}
        due = (host for host, at in self._tried_at.items() if host not in announced and now >= at + pause_s)
        spares = sorted(due, key=self._tried_at.__getitem__)[:ADDRESSES_MAX]
        self._tried_at |= dict.fromkeys(spares, now)
        return spares

    def replace_failing(self, failing: Mapping[str, int], spares: Mapping[str, int], now: float) -> None:
        """Put spares in the places of failing addresses. Each comes with its number of checks that pass."""
        worst = sorted((host for host in failing if host in self._seen_at), key=failing.__getitem__)
        best = sorted(spares, key=spares.__getitem__, reverse=True)
        for host, spare in zip(worst, best, strict=False):
            if spares[spare] > failing[host]:
                self._seen_at.pop(spare, None)  # It may have lacked only the room in the tags.
                self._seen_at = dict((spare, now) if one == host else (one, at) for one, at in self._seen_at.items())
                self._tried_at[host] = now

    def disown(self, hosts: Collection[str]) -> None:
        """Drop the inherited addresses that have turned out to belong to another name."""
        if not self.answer:
            self._seen_at = {host: at for host, at in self._seen_at.items() if host not in hosts}
