"""Finds the full disks in the output of check_disk 2, which lists all disks in one line and marks none of them.

The performance data has each disk's limits, as amounts of used space. They are compared as shares of free space,
because a disk with reserved blocks is full before it reaches them. The limits for inodes are not in the output, so
those for space stand in for them.
"""

from __future__ import annotations

import re
from collections.abc import Iterator

from gossipd.model.health.checks import CheckState

_LIST = re.compile(r"^DISK (?:WARNING|CRITICAL) - free space:([^|\n]*)(.*)", re.MULTILINE)
_DISK = re.compile(r" (.+) \d+ ?[A-Za-z]+ \((\d+(?:\.\d+)?)% inode=(\d{1,3})?[%-]\)")
_LIMITS = re.compile(r"[ |]'?((?<=')[^']+|[^\s=|']+)'?=\d+[A-Za-z]*B;(\d{1,20});(\d{1,20});0;([1-9]\d{0,19})")


def with_full_disks(output: str, state: CheckState) -> str:
    """Replace a list of disks with a status line for each full one. Other output stays as it is."""
    return _LIST.sub(lambda found: "\n".join(_full_disks(found[1], found[2], state)) or found[0], output)


def _full_disks(listed: str, performance_data: str, state: CheckState) -> Iterator[str]:
    disks = [*filter(None, map(_DISK.fullmatch, listed.split(";")))]
    free = {disk[1]: min(float(disk[2]), float(disk[3] or 100)) for disk in disks}
    limits = {
        name: [100 - 100 * int(limit) / int(size) for limit in (warning, critical)]
        for name, warning, critical, size in _LIMITS.findall(performance_data)
    }
    crossed = {name: sum(share < limit for limit in limits.get(name, ())) for name, share in free.items()}
    worst = max(free, key=lambda name: (crossed[name], -free[name]), default="")  # It explains the exit status.
    lists_only_failures = not limits.keys() <= free.keys()  # This is the option -e.
    for disk in disks:
        name = disk[1]
        if name == worst or crossed[name] > 1:
            yield f"{state.upper()} - free space:{disk[0]}"
        elif crossed[name] or lists_only_failures:
            yield f"WARNING - free space:{disk[0]}"
