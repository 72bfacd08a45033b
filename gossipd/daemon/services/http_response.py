"""Reads the response to an HTTP check, in bounded time and memory. The body is counted, but not kept.

With a passing status, the result depends on what the header announces:

    a length       The whole body must arrive. One that exceeds the limit only has to keep arriving.
    no length      The body must begin or end in time. If it then stays open, it counts as an endless stream.
    chunks         The connection must not end before the last chunk. The first one of a stream may be far off.
    a stream type  The header is enough, as it is for a redirect without a length.

Reaching a limit is never a failure of the body.

h11 is not used, because it rejects responses that pass here, such as a shell script's status line without a header.
"""

from __future__ import annotations

import re
from contextlib import suppress

import trio

from gossipd.model.services.tags import NOT_HTTP

HEADER_BYTES_MAX = 65536  # The status and the header fields are searched for in this much of a response.
RESPONSE_BYTES_MAX = 4 << 20  # At most this much of a response is read.
READS_MAX = 2048  # This bounds the CPU time for a response that arrives in tiny pieces.
STREAM_S = 1.0  # A body that may be endless is read for this long.
RESPONSE_END_S = 0.1  # Once the result is known, reading goes on for this long, because servers log resets.

_READ_BYTES = 65536
_OVERLAP_BYTES = 32  # The last chunk may be split between two reads.
_HTTP = b"HTTP/"
_STATUS_LINE = re.compile(rb"HTTP/\d\.\d +([1-9]\d\d)[ \r\n]")
_END_OF_HEADER = re.compile(rb"\n\r?\n")
_LENGTH = re.compile(rb"(?im)^content-length:[ \t]*(\d{1,20})[ \t\r]*$")
_CHUNKED = re.compile(rb"(?im)^transfer-encoding:.*\bchunked[ \t\r]*$")
_STREAM_TYPE = re.compile(
    rb"(?im)^content-type:[ \t]*(text/event-stream|multipart/x-mixed-replace|application/x-ndjson)"
)
_LAST_CHUNK = re.compile(rb"\n0+[ \t]*[;\r\n]")
_SWITCHING_PROTOCOLS = 101
_WITHOUT_BODY = (204, 304)


class Response:
    """The response on `stream`. Call `read_status`, then `read_body` if that has passed, and then `discard_rest`."""

    def __init__(self, stream: trio.abc.Stream) -> None:
        self._stream = stream
        self._status = 0
        self._unparsed = b""
        self._received = 0
        self._reads = 0
        self._missing = ""  # This says what the response lacks so far, and is "" if it would pass.

    async def read_status(self) -> str:
        """Return the reason that the final status gives, after any interim responses such as 103 Early Hints."""
        while data := await self._receive(HEADER_BYTES_MAX):
            text = self._unparsed + data
            start = 0
            while status_line := _STATUS_LINE.match(text, start):
                status = int(status_line[1])
                if status >= 200 or status == _SWITCHING_PROTOCOLS:
                    self._status = status
                    self._unparsed = text[start:]
                    return "" if 200 <= status < 400 else f"http-{status}"
                end = _END_OF_HEADER.search(text, status_line.end() - 1)
                if not end:
                    break
                start = end.end()
            self._unparsed = rest = text[start:]
            may_become_status = _HTTP.startswith(rest[: len(_HTTP)]) and b"\n" not in rest
            if not (status_line or may_become_status):
                break
        return NOT_HTTP

    async def read_body(self, deadline: float) -> str:
        """Read what follows the status, until `deadline` at most. Return how it is incomplete, or "" if it passes."""
        with trio.move_on_at(deadline) as scope:
            self._missing = "the end of the header"
            header, data = await self._read_header()
            self._missing = ""
            if self._status in _WITHOUT_BODY:
                return ""
            is_chunked = bool(_CHUNKED.search(header))
            if not is_chunked and (length := _LENGTH.search(header)):
                await self._read_length(len(data), int(length[1]), deadline)
            elif self._status < 300 and not _STREAM_TYPE.search(header):
                await self._read_open_ended(data, is_chunked)
        if not self._missing or self._is_at_limit(RESPONSE_BYTES_MAX):
            return ""
        ending = "timed out waiting for" if scope.cancelled_caught else "the connection ended without"
        return f"{ending} {self._missing}"

    async def discard_rest(self) -> None:
        """Read until the server closes the connection, within RESPONSE_END_S and the limits."""
        with trio.move_on_after(RESPONSE_END_S):
            while await self._receive_rest():
                pass

    async def _read_header(self) -> tuple[bytes, bytes]:
        """Return the header and the start of the body. The header is empty if it is too long to be examined."""
        text = self._unparsed
        while not (end := _END_OF_HEADER.search(text)):
            if self._received >= HEADER_BYTES_MAX:
                return b"", text
            if not (data := await self._receive_rest(HEADER_BYTES_MAX)):
                return text, b""  # Shell scripts often send only a status line, which clients accept.
            text += data
        return text[: end.start()], text[end.end() :]

    async def _read_length(self, count: int, length: int, deadline: float) -> None:
        """Read a body of `length` bytes, of which `count` have arrived."""
        now = trio.current_time()
        flowing_at = min(now + STREAM_S, (now + deadline) / 2)
        while count < length:
            self._missing = f"{length - count} of {length} bytes"
            if not (data := await self._receive_rest()):
                return
            count += len(data)
            if length > RESPONSE_BYTES_MAX and trio.current_time() >= flowing_at:
                break  # Some endless streams announce a huge length.
        self._missing = ""

    async def _read_open_ended(self, data: bytes, is_chunked: bool) -> None:
        """Read a body of unknown length that begins with `data`.

        Chunks are not decoded, because a stream of tiny ones would take much CPU time. Content that looks like the last
        chunk can only hide a failure.
        """
        if not data and not is_chunked:
            self._missing = "the body"
            data = await self._receive_rest()
            self._missing = ""
        tail = b"\n"
        has_last_chunk = False
        with trio.move_on_after(STREAM_S):
            data = data or await self._receive_rest()
            while data:
                if is_chunked:
                    text = tail + data
                    has_last_chunk = has_last_chunk or bool(_LAST_CHUNK.search(text))
                    if text.endswith(b"\n0\r\n\r\n"):
                        return
                    tail = text[-_OVERLAP_BYTES:]
                data = await self._receive_rest()
            if is_chunked and not has_last_chunk:
                self._missing = "the last chunk"

    def _is_at_limit(self, bytes_max: int) -> bool:
        return self._received >= bytes_max or self._reads >= READS_MAX

    async def _receive(self, bytes_max: int) -> bytes:
        """Return the next bytes, or none at the end of the stream, after `bytes_max` in all, or after READS_MAX."""
        if self._is_at_limit(bytes_max):
            return b""
        data = await self._stream.receive_some(min(_READ_BYTES, bytes_max - self._received))
        self._reads += 1
        self._received += len(data)
        return bytes(data)

    async def _receive_rest(self, bytes_max: int = RESPONSE_BYTES_MAX) -> bytes:
        """Call `_receive`, and treat a reset as the end, because servers that ignore the request close in that way."""
        with suppress(trio.BrokenResourceError):
            return await self._receive(bytes_max)
        return b""
