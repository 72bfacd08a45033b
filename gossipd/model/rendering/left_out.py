"""The line with which `gossipctl render` tells the daemon that runs it which members a file lacks."""

from __future__ import annotations

import re
from typing import NamedTuple

from gossipd.base.text import printable
from gossipd.model.health.troubles import first_few

TEXT_LENGTH_MAX = 300  # The daemon takes at most this many characters of names, and of the reason.

_PREFIX = "gossipctl: members left out"
_BY_CHECK = " after a failed check"
_REASON = "; first reason: "
_LINE = re.compile(rf"{_PREFIX}({_BY_CHECK})?: (.+?){_REASON}(.+)")


class LeftOut(NamedTuple):
    """The members that a script has left out of its files."""

    names: str  # This is text for people.
    reason: str  # This is why the first of them was left out.
    may_pass_later: bool  # A check has rejected a member, which may depend on more than the member's values.


def left_out_line(reasons: dict[str, str], by_check: bool) -> str:
    """Return the line for the members in `reasons`."""
    names = sorted(reasons)
    return printable(f"{_PREFIX}{_BY_CHECK if by_check else ''}: {first_few(names)}{_REASON}{reasons[names[0]]}") + "\n"


def read_left_out(output: bytes) -> LeftOut | None:
    """Combine all such lines in the output of a script. Returns None if it has none."""
    lines = _LINE.findall(output.decode(errors="replace"))
    if not lines:
        return None
    checks, names, reasons = zip(*lines, strict=True)
    return LeftOut(
        printable(", ".join(dict.fromkeys(names)))[:TEXT_LENGTH_MAX],
        printable(reasons[0])[:TEXT_LENGTH_MAX],
        any(checks),
    )
