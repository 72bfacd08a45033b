"""The client's side of an RPC session, without I/O: it encodes requests and routes what the daemon sends back.

In Serf's RPC protocol, every request and every reply is a header, optionally followed by a body. Both are MessagePack
maps. A reply carries the sequence number of its request. After replying to a streaming request (events, log lines or a
query), the daemon sends any number of records with the same number, each again a header and a body. A header does not
say whether a body follows, so the client has to know that from the command and the error.
"""

from __future__ import annotations

from gossipd.base.cpython import deque
from gossipd.client.calls import UNKNOWN_TO_SERF, ClientError, JoinFailed, Unsupported
from gossipd.client.msgpack import NOTHING, Reader, pack

TYPE_CHECKING = False
if TYPE_CHECKING:  # importing these would take longer than the call
    from collections.abc import Callable

    from gossipd.client.calls import Body, T

READ_BYTES = 1 << 16
"""The maximum number of bytes that one read takes from the socket."""
RETRY_S = 0.02
"""The pause between attempts to connect while the daemon's listen queue is full."""
WAITING_MAX = 1 << 16
"""How many unread records a stream queues. A further one ends it, because each may take 1 KB of memory."""


def greetings(own_view: bool, auth_key: str) -> list[tuple[str, Body]]:
    """Return the requests that open a session, as (command, body): the handshake, then "auth" if there is a key."""
    handshake: Body = {"Version": 1}
    if own_view:
        handshake["View"] = "gossipd"
    requests = [("handshake", handshake)]
    if auth_key:
        requests.append(("auth", {"AuthKey": auth_key}))
    return requests


class Reply:
    """The reply to a request for `command`. `error` and `body` are valid once `done` is true."""

    def __init__(self, command: str, has_body: bool) -> None:
        self.command = command
        self.has_body = has_body  # whether replies to this command normally have a body
        self.error = ""
        self.body: Body = {}
        self.done = False

    def take(self, body: Body) -> None:
        """Store the body, which completes the reply."""
        self.body = body
        self.done = True

    def result(self, read: Callable[[Body], T]) -> T:
        """Return the call's result, `read(body)`, or raise the reply's error as ClientError.

        A key command that failed on some members does not raise, because its body has the details. `read` then finds
        the error under the key "Error".
        """
        if not self.error:
            return read(self.body)
        from gossipd.client.serf_errors import is_unsupported_command

        if is_unsupported_command(self.error):
            raise Unsupported(UNKNOWN_TO_SERF.get(self.command, self.error))
        if self.command == "join":
            raise JoinFailed(self.error)
        if not self.body.get("NumNodes"):
            raise ClientError(self.error)
        return read({**self.body, "Error": self.error})


class Records:
    """The queue of records that follow the reply to the streaming request `seq`, in order of arrival."""

    def __init__(self) -> None:
        self.seq = 0  # assigned when the request is made
        self.wanted = True
        self.is_closed = False  # True once the blocking client's Stream has been closed
        self.waiting: deque[Body | None] = deque()  # None marks an overflow

    def take(self, record: Body) -> None:
        """Queue a record, unless the stream is being ignored. One that does not fit ends the stream."""
        if self.wanted:
            self.wanted = len(self.waiting) < WAITING_MAX
            self.waiting.append(record if self.wanted else None)

    def pop(self) -> Body:
        """Remove and return the oldest record. Raises ClientError where the queue has overflowed."""
        record = self.waiting[0]
        if record is None:
            raise ClientError(
                f"more than {WAITING_MAX} items of this iteration were unread, so the later ones are lost"
            )
        self.waiting.popleft()
        return record

    def ignore(self) -> None:
        """Drop the queued records and all future ones."""
        self.wanted = False
        self.waiting.clear()


class Session:
    """Numbers the requests of one connection, and routes replies and records to the objects that wait for them.

    `address` is used only in error messages.
    """

    def __init__(self, address: str) -> None:
        self._address = address
        self._reader = Reader()
        self._seq = 0
        self._pending_replies: dict[int, Reply] = {}
        self._streams: dict[int, Records] = {}
        self._body_receiver: Reply | Records | None = None  # None while the next object is a header

    def request(self, command: str, body: Body | None, has_body: bool, records: Records | None) -> tuple[bytes, Reply]:
        """Register a request, and return the bytes to send and the Reply to wait for.

        `has_body` says whether the reply will have a body. For a streaming request, `records` receives what follows.
        """
        self._seq += 1
        seq = self._seq
        reply = self._pending_replies[seq] = Reply(command, has_body)
        if records is not None:
            records.seq = seq
            self._streams[seq] = records
        data = pack({"Command": command, "Seq": seq})
        if body is not None:
            data += pack(body)
        return data, reply

    def detach(self, records: Records) -> bool:
        """Drop the further records of a stream. Return False if it has ended or is detached already."""
        if self._streams.get(records.seq) is not records:
            return False
        ignored = Records()
        ignored.seq = records.seq
        ignored.ignore()
        self._streams[records.seq] = ignored
        return True

    def feed(self, data: bytes) -> None:
        """Process bytes from the daemon, completing replies and queueing records. Raises ClientError if invalid."""
        self.read(self._feed, data)

    def read(self, make: Callable[..., T], *data: object) -> T:
        """Return `make(*data)`, where `make` parses something that the daemon sent.

        Raises ClientError if parsing fails, which means that the peer is neither gossipd nor Serf.
        """
        try:
            return make(*data)
        except (ValueError, TypeError, KeyError, AttributeError, IndexError):
            raise ClientError(f"{self._address}: unexpected reply: this is not gossipd or Serf") from None

    def _feed(self, data: bytes) -> None:
        """Decode `data`, and treat each complete object as a header or as the body that a header announced."""
        self._reader.feed(data)
        while (value := self._reader.next()) is not NOTHING:
            if not isinstance(value, dict):
                raise ValueError("not a map")
            receiver = self._body_receiver
            if receiver is None:
                self._body_receiver = self._handle_header(value)
                continue
            self._body_receiver = None
            receiver.take(value)
            if isinstance(receiver, Records) and value.get("Type") == "done":
                del self._streams[receiver.seq]  # the query has ended

    def _handle_header(self, header: Body) -> Reply | Records | None:
        """Match a header to its request. Return the receiver of the body that follows, or None if no body follows."""
        seq = header.get("Seq") or 0
        error = header.get("Error") or ""
        reply = self._pending_replies.pop(seq, None)
        if reply is None:
            if seq not in self._streams and not error:
                raise ValueError("a reply without a request")
            # An error with an unknown sequence number is ignored. Serf sends one when it reads the body of a rejected
            # request as another request.
            return self._streams.get(seq)
        reply.error = error
        has_body = reply.has_body
        if error:
            from gossipd.client.serf_errors import is_rejection

            self._streams.pop(seq, None)
            has_body = has_body and not is_rejection(error)
        if has_body:
            return reply
        reply.done = True
        return None
