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


def suspended_s() -> float:
    """Return the total time for which this machine has been suspended since it booted."""
    return time.clock_gettime(time.CLOCK_BOOTTIME) - time.monotonic()
