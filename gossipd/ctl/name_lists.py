"""Writes lists of member names for people. All text that this module returns is printable."""

from __future__ import annotations

from gossipd.ctl.output import printable

NAMES_WIDTH_MAX = 400  # a list of names is cut after this many characters; the JSON output has all names


def list_names(names: list[str], width: int = NAMES_WIDTH_MAX) -> str:
    """Join as many of the names as fit into `width` characters, but at least one, and say how many more there are."""
    text = ""
    for count, name in enumerate(map(printable, names)):
        longer = f"{text}, {name}" if count else name
        if count and len(longer) > width:
            return f"{text} and {len(names) - count} more"
        text = longer
    return text
