"""Notices that an upgrade has replaced the interpreter, a shared library or a Python package of this process.

needrestart must not restart the handler service, and frequent check commands keep it from reaching its idle timeout.
"""

from __future__ import annotations

import os
import re
import sys

LIBRARY_CHECK_S = 5.0  # The files are examined at most this often.

_DELETED_CODE = re.compile(rb"^\S+ r-xp .* \(deleted\)$", re.MULTILINE)


class Libraries:
    def __init__(self) -> None:
        modules = [module for name, module in [*sys.modules.items()] if "." not in name]
        self._paths = [path for module in modules if (path := getattr(module, "__file__", None))]
        self._at_start = self._state()
        self._next_check_at = float("-inf")

    def have_changed(self, now: float) -> bool:
        """Return True if a check is due and finds a change."""
        if now < self._next_check_at:
            return False
        self._next_check_at = now + LIBRARY_CHECK_S
        return self._state() != self._at_start

    def _state(self) -> object:
        try:
            with open("/proc/self/maps", "rb") as maps:
                deleted = _DELETED_CODE.findall(maps.read())
        except OSError:
            deleted = []
        return deleted, [*map(file_id, self._paths)]


def file_id(path: str) -> tuple[int, int] | None:
    """Return a value that changes when an upgrade replaces the file, or None if the file is gone."""
    try:
        status = os.stat(path)
    except OSError:
        return None
    return status.st_ino, status.st_mtime_ns
