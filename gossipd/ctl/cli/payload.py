"""Reads a payload, such as that of an event or a query, from the command line or from standard input."""

from __future__ import annotations

import sys

from gossipd.base.text import to_bytes
from gossipd.client.calls import BODY_BYTES_MAX
from gossipd.ctl.cli.arguments import Arguments, UsageError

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
