"""Writes the file of `gossipctl web --write`, which a web server may be serving while cron replaces it."""

from __future__ import annotations

import os
import stat

from gossipd.files.links import LINKS_MAX, locate, resolve
from gossipd.files.writer import write_file

NEW_FILE_MODE = 0o666


def save(path: str, content: bytes, in_place: bool = False) -> None:
    """Write `content` to a file, device or pipe. All names of a file get the content. Raises OSError."""
    resolve(path)  # Another user's link must not lead to one of this process's descriptors either.
    if (descriptor := _own_descriptor(path)) is not None:
        with open(descriptor, "wb", closefd=False) as file:
            file.write(content)
        return
    with locate(path) as location:
        if location.status():
            with open(location.open(os.O_WRONLY), "wb") as file:  # This checks the permission, and does not truncate.
                status = os.fstat(file.fileno())
                if not stat.S_ISREG(status.st_mode):
                    file.write(content)
                    return
            in_place = in_place or status.st_nlink > 1
    write_file(path, content, NEW_FILE_MODE, in_place=in_place)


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
