"""Adjusts the process's limit on open files and the behaviour of its memory allocator."""

from __future__ import annotations

import ctypes
import resource
from contextlib import suppress

FILES_WANTED = 8192  # This is enough for the maximum numbers of streams and RPC clients together.
LARGE_BLOCK_BYTES = 256 * 1024
M_MMAP_THRESHOLD = -3  # This is the value from glibc's malloc.h.


def raise_file_limit() -> None:
    """Raise the soft limit on open files, which is often 1024, to FILES_WANTED or at most to the hard limit."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    wanted = FILES_WANTED if hard == resource.RLIM_INFINITY else min(FILES_WANTED, hard)
    if soft != resource.RLIM_INFINITY and soft < wanted:
        resource.setrlimit(resource.RLIMIT_NOFILE, (wanted, hard))


def release_large_blocks_on_free() -> None:
    """Make glibc return freed blocks of LARGE_BLOCK_BYTES or more to the system immediately.

    By default, glibc raises this threshold to the size of the largest block freed so far. The buffers of long streams
    then come from the heap, which retains up to 130 MB after they are freed.
    """
    with suppress(AttributeError):  # Other C libraries have no mallopt.
        ctypes.CDLL(None).mallopt(M_MMAP_THRESHOLD, LARGE_BLOCK_BYTES)
