"""Finds the processes of a script in /proc, and among them those that a package transaction needs.

dpkg dies of SIGTERM at once, after which apt refuses to work until an administrator has repaired the packages. A
transaction is recognized by the write locks that it holds, so that a download, a listing or the wait for another
transaction does not count as one.
"""

from __future__ import annotations

import os
import re
import stat
from collections import defaultdict
from contextlib import suppress
from dataclasses import dataclass

_SIGNAL_FORWARDERS = (b"runuser", b"su", b"sudo", b"timeout")  # These pass SIGTERM on to their command.
_LOCK_FILES = ("/.rpm.lock", "/lock", "/lock-frontend")
_WRITE_LOCK = re.compile(rb"^lock:.* WRITE ", re.MULTILINE)  # proc_pid_fdinfo(5) lists held locks of every kind.


@dataclass(frozen=True, slots=True)
class Process:
    pid: int
    parent: int
    group: int
    name: bytes


def descendants(ancestor: int) -> list[Process]:
    """Return the descendants of a process, each after its parent. Raises OSError."""
    children = defaultdict(list)
    for pid in map(int, filter(str.isdigit, os.listdir("/proc"))):
        with suppress(OSError, ValueError), open(f"/proc/{pid}/stat", "rb") as file:
            name, _, fields = file.read().partition(b"(")[2].rpartition(b")")
            parent, group = map(int, fields.split()[1:3])
            children[parent].append(Process(pid, parent, group, name))
    found = children.pop(ancestor, [])
    for process in found:  # The list grows while it is read.
        found.extend(children.pop(process.pid, ()))
    return found


def package_transaction(processes: list[Process]) -> set[int]:
    """Return the IDs of those `descendants` whose end would interrupt a package manager that is changing packages."""
    needed: set[int] = set()
    for process in processes:
        if process.parent in needed or _is_changing_packages(process):
            needed.add(process.pid)
    lineage = set(needed)
    for process in reversed(processes):
        if process.pid in lineage:
            lineage.add(process.parent)
            if process.name in _SIGNAL_FORWARDERS:
                needed.add(process.pid)
    return needed


def pipes_out_of(spared: set[int], processes: list[Process]) -> list[str]:
    """Return a path for each pipe that the `spared` processes have open, but that only others of `processes` read."""
    outputs = {target for pid in spared for target in _open_files(pid).values() if target.startswith("pipe:")}
    readers = {}
    for process in processes:
        for path, target in _open_files(process.pid).items():
            with suppress(OSError):
                if target in outputs and os.lstat(path).st_mode & stat.S_IRUSR:
                    readers[target] = path
                    if process.pid in spared:
                        outputs.remove(target)
    return [path for target, path in readers.items() if target in outputs]


def _is_changing_packages(process: Process) -> bool:
    files = _open_files(process.pid)
    paths = {path for descriptor, path in files.items() if path.endswith(_LOCK_FILES) and _holds_write_lock(descriptor)}
    names = set(map(os.path.basename, paths))
    if ".rpm.lock" in names or (process.name == b"dpkg" and "lock" in names):
        return True
    # apt holds both of dpkg's locks while it downloads, and only this one from its first call of dpkg to its last.
    return any(path.endswith("/lock-frontend") and path.removesuffix("-frontend") not in paths for path in paths)


def _holds_write_lock(descriptor_path: str) -> bool:
    with suppress(OSError), open(descriptor_path.replace("/fd/", "/fdinfo/"), "rb") as file:
        return bool(_WRITE_LOCK.search(file.read()))
    return False


def _open_files(pid: int) -> dict[str, str]:
    """Map the path of each descriptor of a process to its target, as far as this process may know it."""
    files = {}
    with suppress(OSError):
        for descriptor in os.listdir(f"/proc/{pid}/fd"):
            path = f"/proc/{pid}/fd/{descriptor}"
            with suppress(OSError):
                files[path] = os.readlink(path)
    return files
