"""Limits for incoming TCP streams: an attacker who opens many must not keep members out."""

from __future__ import annotations

from collections.abc import Callable, Set
from dataclasses import dataclass

STREAMS_MAX = 128  # at once; memberlist serves 127 push/pulls
STREAMS_PER_SOURCE_MAX = 64  # of one host: half, as a whole test cluster may live behind one address
STREAM_BYTES_MAX = 48 << 20  # of memory for all streams together; a push/pull of 65,000 members takes 35 MB


@dataclass(slots=True, eq=False)
class IncomingStream:
    host: str
    arrived: float  # seconds, monotonic
    dismiss: Callable[[], None]  # close it without a reply
    moved: int = 0  # bytes of request and reply
    held: int = 0  # bytes of memory


class IncomingStreams:
    """All incoming streams, oldest first.

    At a limit the slowest stream is closed: honest peers send their request as soon as they are connected. Streams from
    members' hosts are closed only for other members, never for strangers.
    """

    def __init__(self, member_hosts: Callable[[], Set[str]]) -> None:
        self._member_hosts = member_hosts
        self._streams: dict[IncomingStream, None] = {}

    def __len__(self) -> int:
        return len(self._streams)

    def __contains__(self, incoming: IncomingStream) -> bool:
        return incoming in self._streams

    def admit(self, incoming: IncomingStream) -> bool:
        """Accept `incoming`, and close another stream for it if necessary. False if none may be closed."""
        same_host = [one for one in self._streams if one.host == incoming.host]
        if len(same_host) >= STREAMS_PER_SOURCE_MAX:
            self._dismiss(_slowest(same_host, incoming.arrived))
        elif len(self._streams) >= STREAMS_MAX:
            others = self._replaceable_by(incoming.host)
            if not others:
                return False
            self._dismiss(_slowest(others, incoming.arrived))
        self._streams[incoming] = None
        return True

    def _replaceable_by(self, host: str) -> list[IncomingStream]:
        """Streams that may be closed for one from `host`: strangers' if there are any, else members' for a member."""
        members = self._member_hosts()
        strangers = [incoming for incoming in self._streams if incoming.host not in members]
        return strangers or (list(self._streams) if host in members else [])

    def progress(self, incoming: IncomingStream, moved: int, held: int) -> None:
        """`moved` more bytes were received or will be sent, and `incoming` now takes `held` bytes of memory. Above the
        limit for all streams the largest are closed."""
        incoming.moved += moved
        incoming.held = held
        while sum(one.held for one in self._streams) > STREAM_BYTES_MAX:
            self._dismiss(max(self._replaceable_by(incoming.host), key=lambda one: one.held))

    def _dismiss(self, incoming: IncomingStream) -> None:
        incoming.dismiss()
        self.remove(incoming)

    def remove(self, incoming: IncomingStream) -> None:
        """The stream has ended; it may have been dismissed before."""
        self._streams.pop(incoming, None)


def _slowest(streams: list[IncomingStream], now: float) -> IncomingStream:
    """The one with least progress for its age; of equal ones the oldest."""
    return max(streams, key=lambda one: (now - one.arrived) / (1 + one.moved))
