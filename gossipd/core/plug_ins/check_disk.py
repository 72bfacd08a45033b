"""Finds the full disks in the output of check_disk 2, which lists all disks in one line and marks none of them.

The performance data has each disk's limits, as amounts of used space. They are compared as shares of free space,
because a disk with reserved blocks is full before it reaches them. The limits for inodes are not in the output. The
disk with the fewest is the cause if space does not explain the exit status, and others warn at the limit for space.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import NamedTuple

from gossipd.model.health.checks import CheckState

ROUNDING_PERCENT = 1

_LIST = re.compile(r"^DISK (?:WARNING|CRITICAL) - free space:([^|\n]*)(.*)", re.MULTILINE)
_DISK = re.compile(r" (.+) \d+ ?[A-Za-z]+ \((\d+(?:\.\d+)?)% inode=(\d{1,3})?[%-]\)")
_LIMITS = re.compile(r"[ |]'?((?<=')[^']+|[^\s=|']+)'?=\d+[A-Za-z]*B;(\d{1,20});(\d{1,20});0;([1-9]\d{0,19})")


class _Disk(NamedTuple):
    text: str
    name: str
    space: float  # What is free, in percent.
    inodes: float


def with_full_disks(output: str, state: CheckState) -> str:
    """Replace a list of disks with a status line for each full one. Other output stays as it is."""
    return _LIST.sub(lambda found: "\n".join(_full_disks(found[1], found[2], state)) or found[0], output)


def _full_disks(listed: str, performance_data: str, state: CheckState) -> Iterator[str]:
    entries = filter(None, map(_DISK.fullmatch, listed.split(";")))
    disks = [_Disk(entry[0], entry[1], float(entry[2]), float(entry[3] or 100)) for entry in entries]
    limits = {
        name: [100 - 100 * int(limit) / int(size) for limit in (warning, critical)]
        for name, warning, critical, size in _LIMITS.findall(performance_data)
    }
    if not disks or not limits:
        return
    margins = {one.name: one.space - limits.get(one.name, (0, 0))[state is CheckState.CRITICAL] for one in disks}
    cause = min(disks, key=lambda one: margins[one.name])
    if margins[cause.name] > ROUNDING_PERCENT:
        cause = min(disks, key=lambda one: one.inodes)
    lists_only_failures = not limits.keys() <= margins.keys()  # This is the option -e.
    for disk in disks:
        if disk is cause or margins[disk.name] < 0:
            yield f"{state.upper()} - free space:{disk.text}"
        elif lists_only_failures or min(disk.space, disk.inodes) < limits.get(disk.name, (0, 0))[0]:
            yield f"WARNING - free space:{disk.text}"
