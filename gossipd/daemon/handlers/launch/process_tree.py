"""Finds the processes of a script in /proc, so that a cancel can verify that they have ended."""

from __future__ import annotations

import os
from collections import defaultdict


def processes_of(group: int) -> list[int]:
    """Return the IDs of the live processes in a process group, and of their descendants outside of it."""
    found = []
    children = defaultdict(list)
    for pid in map(int, filter(str.isdigit, os.listdir("/proc"))):
        if ids := _parent_and_group(pid):
            parent, its_group = ids
            if its_group == group:
                found.append(pid)
            else:
                children[parent].append(pid)
    for pid in found:  # The list grows while it is read.
        found.extend(children.pop(pid, ()))
    return found


def is_alive(pid: int) -> bool:
    """Return True unless the process has ended. Unlike a signal, this does not count a zombie."""
    return _parent_and_group(pid) is not None


def _parent_and_group(pid: int) -> tuple[int, int] | None:
    try:
        with open(f"/proc/{pid}/stat", "rb") as file:
            state, parent, group, *_ = file.read().rpartition(b")")[2].split()
    except (OSError, ValueError):
        return None
    return None if state == b"Z" else (int(parent), int(group))
