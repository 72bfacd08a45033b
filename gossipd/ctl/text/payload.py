"""Reads the binary payloads of events and queries from the command line, and formats them as JSON or text."""

from __future__ import annotations

import sys

from gossipd.client.calls import BODY_BYTES_MAX
from gossipd.ctl.cli.arguments import Arguments, UsageError
from gossipd.text import printable, to_bytes, to_text

STDIN_BYTES_MAX = 1 << 20  # more than any daemon accepts; keeps endless input from being read forever


def read_payload(arguments: Arguments, index: int = 1) -> bytes | None:
    """Return the positional argument at `index` as bytes, or standard input if it is "-", or None if it is absent.

    Raises UsageError if standard input cannot be read, or if the payload is too long.
    """
    if len(arguments.words) <= index:
        return None
    word = arguments.words[index]
    limit = BODY_BYTES_MAX if arguments.name in ("query", "exec") else STDIN_BYTES_MAX
    payload = _read_stdin(limit + 1) if word == "-" else to_bytes(word)
    if len(payload) > limit:
        source = "on standard input" if word == "-" else "in the arguments"
        raise UsageError(f"more than {limit} bytes {source}, which is the limit for a payload")
    return payload


def _read_stdin(bytes_max: int) -> bytes:
    """Return standard input up to its end, or its first `bytes_max` bytes. Raises UsageError."""
    if sys.stdin is None:
        raise UsageError("standard input is closed")
    try:
        return sys.stdin.buffer.read(bytes_max)
    except OSError as error:
        raise UsageError(f"cannot read standard input: {error.strerror}") from None


def payload_json(payload: bytes | None) -> dict[str, str | None]:
    """Return the JSON fields for a payload: "payload" if it is UTF-8, otherwise "payload_base64".

    The unused field is null. Both are null if `payload` is None.
    """
    if payload is None:
        return {"payload": None, "payload_base64": None}
    try:
        return {"payload": payload.decode(), "payload_base64": None}
    except UnicodeDecodeError:
        from binascii import b2a_base64

        return {"payload": None, "payload_base64": b2a_base64(payload, newline=False).decode()}


def payload_lines(payload: bytes | None) -> list[str]:
    """Split a payload into at least one printable line. Tabs are kept, and a final newline is dropped."""
    text = to_text(payload or b"").removesuffix("\n")
    return ["\t".join(map(printable, line.split("\t"))) for line in text.split("\n")]
