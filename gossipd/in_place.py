"""Overwrites a file that may be written, but cannot be replaced by renaming a new one."""

from __future__ import annotations

import errno
import os
from io import FileIO

IRREPLACEABLE = (errno.EACCES, errno.EPERM, errno.EROFS, errno.EBUSY, errno.EINVAL)
"""These errors mean that a file cannot be replaced by an equal one: its directory is not writable, it is a mount point,
or it belongs to another user. EINVAL stands for a user who has no ID in this container."""


def overwrite(path: str, text: bytes) -> None:
    """Give an existing text file new content, and sync it. Raises OSError, after restoring the previous content."""
    with open(path, "r+b", buffering=0) as file:
        before = file.readall()
        try:
            _write(file, text, len(before))
        except OSError:
            _write(file, before, len(before))  # Even a full disk has room for the previous content.
            raise


def _write(file: FileIO, text: bytes, old_length: int) -> None:
    """Write `text` as the whole file. A crash before the truncation leaves blank lines after it, not the old end."""
    file.seek(0)
    remaining = text.ljust(old_length, b"\n")
    while remaining:
        remaining = remaining[file.write(remaining) :]
    os.fsync(file.fileno())  # Otherwise a power failure could leave the old content with the new length.
    file.truncate(len(text))
