"""Writes the file of `gossipctl web --write`, which a web server may be serving while cron replaces it."""

from __future__ import annotations

import os
import stat
from contextlib import suppress
from secrets import token_hex

from gossipd.in_place import IRREPLACEABLE

LINKS_MAX = 40  # Linux follows no more symbolic links than this


def save(path: str, content: bytes) -> None:
    """Write `content` to `path`, atomically if possible. Raises OSError.

    Symbolic links are followed, and an existing file keeps its owner and permissions. A device, a pipe, a file with
    several names and one that cannot be replaced are written in place.
    """
    if (descriptor := _own_descriptor(path)) is not None:
        with open(descriptor, "wb", closefd=False) as file:
            file.write(content)
        return
    try:
        existing = open(os.open(path, os.O_WRONLY), "wb")  # this checks the permission, and does not truncate
    except FileNotFoundError:
        if path.endswith("/"):
            raise
        _replace(os.path.realpath(path), content, None)
        return
    with existing:
        status = os.fstat(existing.fileno())
        is_regular = stat.S_ISREG(status.st_mode)
        if is_regular and status.st_nlink == 1:
            try:
                _replace(os.path.realpath(path), content, status)
                return
            except OSError as error:
                if error.errno not in IRREPLACEABLE:
                    raise
        existing.write(content)
        if is_regular:
            existing.truncate()


def _own_descriptor(path: str) -> int | None:
    """Return the file descriptor that a path such as /dev/stdout or /dev/fd/3 stands for, or None."""
    for _ in range(LINKS_MAX):
        if not os.path.islink(path):
            break
        directory, name = os.path.split(path)
        if os.path.realpath(directory) == os.path.realpath("/proc/self/fd"):
            return int(name)
        path = os.path.join(directory, os.readlink(path))
    return None


def _replace(path: str, content: bytes, old: os.stat_result | None) -> None:
    """Write a temporary file with the attributes of the `old` file, if there is one, and rename it to `path`."""
    temporary = os.path.join(os.path.dirname(path), f".gossipctl-{token_hex(8)}")
    descriptor = os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o666 if old is None else 0o600)
    try:
        with open(descriptor, "wb") as file:
            if old is not None:
                os.fchown(descriptor, old.st_uid, old.st_gid)
                os.fchmod(descriptor, stat.S_IMODE(old.st_mode))
                with suppress(OSError):  # these hold ACLs and SELinux labels, but not all file systems have them
                    for name in os.listxattr(path):
                        os.setxattr(descriptor, name, os.getxattr(path, name))
            file.write(content)
            file.flush()
            os.fsync(descriptor)
        os.replace(temporary, path)
    except BaseException:
        with suppress(OSError):
            os.unlink(temporary)
        raise
