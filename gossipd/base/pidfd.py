"""Opens a descriptor that becomes readable when a process exits, also if that is not a child of this one."""

from __future__ import annotations

import ctypes
import os

_SYS_PIDFD_OPEN = 434  # This is the same on all architectures of conda-forge, whose Python lacks os.pidfd_open.


def pidfd_open(pid: int) -> int:
    """Raises OSError."""
    if hasattr(os, "pidfd_open"):
        return os.pidfd_open(pid)
    descriptor: int = ctypes.CDLL(None, use_errno=True).syscall(*map(ctypes.c_long, (_SYS_PIDFD_OPEN, pid, 0)))
    if descriptor < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return descriptor
