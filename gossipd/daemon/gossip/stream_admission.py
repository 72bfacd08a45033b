"""Limits incoming TCP streams, so that an attacker who opens many of them cannot lock members out."""

from __future__ import annotations

from collections.abc import Callable, Set
from dataclasses import dataclass

import trio

STREAMS_MAX = 128  # This many streams may be open at once. memberlist serves 127 push/pulls.
STREAMS_PER_SOURCE_MAX = 64  # One host may use half of them, because a whole test cluster may share one address.
STREAM_BYTES_MAX = 48 << 20  # All streams together may hold this much memory. A push/pull of 65,000 members has 35 MB.


@dataclass(slots=True, eq=False)
class IncomingStream:
    """One accepted TCP connection and the resources that it uses."""

    host: str
    arrived: float  # This is a monotonic time.
    dismiss: Callable[[], None]  # This closes the stream without a reply.
    transferred_bytes: int = 0
    held_bytes: int = 0  # This is the memory that the request or the reply occupies.


class IncomingStreams:
    """The open incoming streams, oldest first.

    When there are too many streams, the slowest is closed, because honest peers send their request as soon as they
    connect. When they use too much memory, the largest is closed. A stream from a member's host is closed only to make
    room for another member.
    """

    def __init__(self, member_hosts: Callable[[], Set[str]]) -> None:
        self.decoding = trio.Lock()  # This is held while a long request is decoded.
        self.replying = trio.Lock()  # This lets other tasks run between the replies to two push/pulls.
        self._member_hosts = member_hosts
        self._streams: dict[IncomingStream, None] = {}

    def __len__(self) -> int:
        return len(self._streams)

    def __contains__(self, incoming: IncomingStream) -> bool:
        return incoming in self._streams

    def admit(self, incoming: IncomingStream) -> bool:
        """Add a stream, closing another one if necessary. Return False if there is no room and none may be closed."""
        same_host = [other for other in self._streams if other.host == incoming.host]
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
        """Return the streams that may be closed for one from `host`.

        These are the streams of non-members if there are any. Otherwise a member may replace any stream.
        """
        members = self._member_hosts()
        non_members = [incoming for incoming in self._streams if incoming.host not in members]
        return non_members or (list(self._streams) if host in members else [])

    def progress(self, incoming: IncomingStream, transferred_bytes: int, held_bytes: int) -> None:
        """Record that a stream has transferred more bytes and now occupies `held_bytes` of memory.

        While all streams together exceed STREAM_BYTES_MAX, the largest replaceable one is closed.
        """
        incoming.transferred_bytes += transferred_bytes
        incoming.held_bytes = held_bytes
        while sum(stream.held_bytes for stream in self._streams) > STREAM_BYTES_MAX:
            self._dismiss(max(self._replaceable_by(incoming.host), key=lambda stream: stream.held_bytes))

    def _dismiss(self, incoming: IncomingStream) -> None:
        """Close a stream without a reply and stop tracking it."""
        incoming.dismiss()
        self.remove(incoming)

    def remove(self, incoming: IncomingStream) -> None:
        """Stop tracking a stream that has ended. It may have been dismissed already."""
        self._streams.pop(incoming, None)


def _slowest(streams: list[IncomingStream], now: float) -> IncomingStream:
    """Return the stream that has transferred the fewest bytes for its age. On a tie, return the oldest."""
    return max(streams, key=lambda stream: (now - stream.arrived) / (1 + stream.transferred_bytes))
