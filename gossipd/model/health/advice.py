"""Advice as a value: prose and shell commands apart, so that a command can be kept on one line or offered for copying.

A command follows prose that ends with a colon, usually "run:". Names in a command are quoted for the shell.
"""

from __future__ import annotations

from collections.abc import Iterable
from shlex import quote
from typing import NamedTuple


class AdvicePart(NamedTuple):
    """A piece of advice: prose, or a command that can be pasted into a shell."""

    text: str
    is_command: bool = False


Advice = tuple[AdvicePart, ...]


def command(line: str) -> AdvicePart:
    """Mark `line` as a shell command, for `advise`."""
    return AdvicePart(line, is_command=True)


def advise(*pieces: str | AdvicePart) -> Advice:
    """Return the advice that consists of `pieces`, as in `advise("check the disk; run:", command("df -h"))`.

    A string is prose. Prose that follows prose is joined to it with a semicolon, and empty pieces are left out.
    """
    parts: list[AdvicePart] = []
    for piece in pieces:
        part = AdvicePart(piece) if isinstance(piece, str) else piece
        if not part.text:
            continue
        if parts and not parts[-1].is_command and not part.is_command:
            part = AdvicePart(f"{parts.pop().text}; {part.text}")
        parts.append(part)
    return tuple(parts)


def advice_text(parts: Iterable[AdvicePart]) -> str:
    """Return advice as one line. Prose after a command is a shell comment, so the rest of the line can be pasted."""
    text = ""
    after_command = False
    for part in parts:
        if after_command:
            text += "; " if part.is_command else "  # "
        elif text:
            text += " "
        text += part.text
        after_command = part.is_command
    return text


def shell_word(name: str) -> str:
    """Quote a member's name for a shell command, with "--" before it if it would look like an option."""
    if name.startswith("-"):
        return f"-- {quote(name)}"
    return quote(name)
