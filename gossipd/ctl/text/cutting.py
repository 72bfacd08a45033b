"""Cuts a printable text to a number of terminal columns, and marks the cut with an ellipsis."""

from __future__ import annotations

import sys

from gossipd.base.text import display_width

ELLIPSIS = "…"
ASCII_ELLIPSIS = "..."


def ellipsis() -> str:
    """Return the mark for text that is left out: "…", or "..." if standard output cannot encode that."""
    try:
        ELLIPSIS.encode(sys.stdout.encoding or "ascii")
    except (UnicodeError, LookupError):
        return ASCII_ELLIPSIS
    return ELLIPSIS


def cut_end(text: str, width: int, mark: str) -> str:
    """Return the first words or comma-separated items of `text` that fit `width` together with the mark.

    A part of an address or a tag would look like another one, so only a first word that is too long is divided.
    """
    if display_width(text) <= width:
        return text
    head = _head(text, width - len(mark))
    boundary = max(text.rfind(" ", 0, len(head) + 1), head.rfind(",") + 1)
    return (head[:boundary] or head).rstrip() + mark


def cut_start(text: str, width: int, mark: str) -> str:
    """Return the mark and as much of the end of the path `text` as fits `width`, if possible from a slash on."""
    if display_width(text) <= width:
        return text
    tail = _tail(text, width - len(mark))
    return mark + tail[max(tail.find("/"), 0) :]


def cut_middle(text: str, width: int, mark: str) -> str:
    """Return as much of the start and the end of `text` as fits `width`, with the mark between them."""
    if display_width(text) <= width:
        return text
    room = width - len(mark)
    return _head(text, room // 2) + mark + _tail(text, room - room // 2)


def _head(text: str, width: int) -> str:
    """Return the longest start of `text` that fits `width`."""
    if text.isascii():
        return text[: max(width, 0)]
    used = 0
    for index, character in enumerate(text):
        used += display_width(character)
        if used > width:
            return text[:index]
    return text


def _tail(text: str, width: int) -> str:
    """Return the longest end of `text` that fits `width`, without a combining character that has lost its base."""
    tail = _head(text[::-1], width)[::-1]
    while tail and display_width(tail[0]) == 0:
        tail = tail[1:]
    return tail
