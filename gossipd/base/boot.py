"""Finds out when the machine has booted, and for how long it has been suspended since."""

from __future__ import annotations

import os
import time
from contextlib import suppress

CREATED_AT_BOOT = "/run/systemd/inaccessible"  # systemd fills this directory when it starts, and never changes it.


def booted_at() -> float:
    """Return the Unix time of the last boot. The kernel's clock does not show that of a container."""
    moment = time.time() - time.clock_gettime(time.CLOCK_BOOTTIME)
    with suppress(OSError):
        return max(moment, os.stat(CREATED_AT_BOOT).st_mtime)
    return moment


def is_written_since_boot(path: str) -> bool:
    """Return True if a file was modified since the last boot. Raises OSError.

    A time in the future is from an earlier boot too, of a machine whose clock has not been set yet.
    """
    return booted_at() < os.stat(path).st_mtime <= time.time()


def suspended_s() -> float:
    """Return the total time for which this machine has been suspended since it booted."""
    return time.clock_gettime(time.CLOCK_BOOTTIME) - time.monotonic()
