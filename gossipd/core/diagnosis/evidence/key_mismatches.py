"""Remembers the hosts whose encryption key differs from this node's. They need not be members."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass

from gossipd.core.swim.table import Member

KEPT_S = 60.0
"""A host's mismatch is forgotten this long after its last message."""
HOSTS_MAX = 64
"""The most hosts that are remembered. Further ones are ignored."""


@dataclass(slots=True)
class _Mismatch:
    first_seen: float
    last_seen: float
    dialled: bool = False  # This node has connected to the host.


class KeyMismatches:
    """The hosts that have recently used another key."""

    def __init__(self) -> None:
        self._by_host: dict[str, _Mismatch] = {}

    def note(self, host: str, now: float, dialled: bool = False) -> None:
        """Record that `host` has another key. `dialled` is True if this node had connected to it."""
        if host in self._by_host or len(self._by_host) < HOSTS_MAX:
            mismatch = self._by_host.setdefault(host, _Mismatch(now, now))
            mismatch.last_seen = now
            mismatch.dialled = mismatch.dialled or dialled

    def expire(self, up: Iterable[Member], now: float) -> None:
        """Forget the hosts that have been quiet for long enough, and those from which one of `up` has since joined."""
        if not self._by_host:
            return
        self._by_host = {host: one for host, one in self._by_host.items() if now < one.last_seen + KEPT_S}
        for member in up:
            mismatch = self._by_host.get(member.address[0])
            if mismatch is not None and member.since > mismatch.first_seen:
                del self._by_host[member.address[0]]

    def hosts(self) -> dict[str, tuple[float, bool]]:
        """Return, for each host, since when it has had another key and whether this node has dialled it."""
        return {host: (one.first_seen, one.dialled) for host, one in self._by_host.items()}
