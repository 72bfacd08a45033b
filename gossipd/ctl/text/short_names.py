"""Shortens member names by leaving out their domains."""

from __future__ import annotations

from gossipd.base.text import display_width
from gossipd.ctl.text.cutting import ellipsis

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Iterable


def shorten_names(names: Iterable[str], width: int, mark: str = "") -> dict[str, str]:
    """Map each name to its first labels and a mark, or to itself if it takes at most `width` terminal columns.

    A name keeps as many labels as tell it from the other `names`: "web1…", but "db1.fra…" beside "db1.ams…". Pass the
    names of all members, so that a filter does not change the result. An IPv4 address stays whole. `mark` is
    `ellipsis()` by default.
    """
    mark = mark or ellipsis()
    starts = {name: _starts(name) for name in names}
    counts: dict[str, int] = {}
    for own in starts.values():
        for start in own:
            counts[start] = counts.get(start, 0) + 1
    short_names = {}
    for name, own in starts.items():
        start = next((start for start in own if counts[start] == 1), name)
        is_worthwhile = display_width(name) > width and len(start + mark) < len(name)
        short_names[name] = start + mark if is_worthwhile else name
    return short_names


def _starts(name: str) -> list[str]:
    """Return the host of `name`, then the host with one label of the domain, and so on up to the whole name."""
    if name.rpartition(".")[2].isdecimal():  # no domain ends with a number
        return [name]
    starts = []
    end = 0
    while (end := name.find(".", end + 1)) > 0:
        starts.append(name[:end])
    return [*starts, name]
