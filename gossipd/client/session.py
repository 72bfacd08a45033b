"""One client's session with a daemon, without the connection: bytes to send, replies and records received."""

from __future__ import annotations

from gossipd.client.calls import ClientError
from gossipd.client.msgpack import NOTHING, Reader, pack
from gossipd.cpython import deque

TYPE_CHECKING = False
if TYPE_CHECKING:  # importing these would take longer than the call
    from collections.abc import Callable

    from gossipd.client.calls import Body, T

WAITING_MAX = 1 << 16
"""Records that wait in a stream while others use the connection; further ones are dropped. They may be 1 KB each."""
HEADER_ONLY = ("Authentication required", "Unsupported command")
DENIED = "Permission denied: "  # gossipd's error on the unix socket for what this user may not do


class Reply:
    """The reply to one request; `error` and `body` are valid once it is `done`."""

    __slots__ = ("has_body", "error", "body", "done")

    def __init__(self, has_body: bool) -> None:
        self.has_body, self.error, self.done = has_body, "", False
        self.body: Body = {}

    def take(self, body: Body) -> None:
        self.body, self.done = body, True


class Records:
    """The records that follow the reply to request `seq`, in order of arrival."""

    __slots__ = ("seq", "waiting", "wanted")

    def __init__(self) -> None:
        self.seq, self.wanted = 0, True
        self.waiting: deque[Body] = deque()

    def take(self, record: Body) -> None:
        if self.wanted and len(self.waiting) < WAITING_MAX:
            self.waiting.append(record)

    def ignore(self) -> None:
        """Drop the records that wait and those to come."""
        self.wanted = False
        self.waiting.clear()


class Session:
    def __init__(self, address: str) -> None:
        self._address = address
        self._reader = Reader()
        self._seq = 0
        self._replies: dict[int, Reply] = {}
        self._followed: dict[int, Records] = {}
        self._next: Reply | Records | None = None  # takes the next body

    def request(self, command: str, body: Body | None, has_body: bool, records: Records | None) -> tuple[bytes, Reply]:
        """What to send, and the reply to wait for. `records` takes what follows the reply."""
        self._seq = seq = self._seq + 1
        reply = self._replies[seq] = Reply(has_body)
        if records is not None:
            records.seq, self._followed[seq] = seq, records
        header = pack({"Command": command, "Seq": seq})
        return header if body is None else header + pack(body), reply

    def feed(self, data: bytes) -> None:
        self.read(self._feed, data)

    def read(self, make: Callable[..., T], *data: object) -> T:
        """`make(*data)`. Raises ClientError for data that neither gossipd nor Serf sends."""
        try:
            return make(*data)
        except (ValueError, TypeError, KeyError, AttributeError, IndexError):
            raise ClientError(f"{self._address}: not gossipd or Serf") from None

    def _feed(self, data: bytes) -> None:
        self._reader.feed(data)
        while (value := self._reader.next()) is not NOTHING:
            if not isinstance(value, dict):
                raise ValueError("not a map")
            taker, self._next = self._next, None
            if taker is None:
                self._next = self._take_header(value)
                continue
            taker.take(value)
            if isinstance(taker, Records) and value.get("Type") == "done":
                del self._followed[taker.seq]  # the query has ended

    def _take_header(self, header: Body) -> Reply | Records | None:
        """What takes the body behind this header; None if there is none."""
        seq, error = header.get("Seq") or 0, header.get("Error") or ""
        reply = self._replies.pop(seq, None)
        if reply is None:
            if seq not in self._followed and not error:
                raise ValueError("a reply without a request")
            return self._followed.get(seq)  # None: Serf read the body of a refused request as another request
        if error:
            self._followed.pop(seq, None)
        reply.error = error
        if reply.has_body and error not in HEADER_ONLY and not error.startswith(DENIED):
            return reply
        reply.done = True
        return None
