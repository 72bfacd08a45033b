"""Writes the file of `gossipctl web --write`, which a web server may be serving while cron replaces it."""

from __future__ import annotations

import errno
import os
import re
import stat

from gossipd.files.links import LINKS_MAX, locate, resolve
from gossipd.files.writer import write_file

NEW_FILE_MODE = 0o666


def save(path: str, content: bytes, in_place: bool = False) -> None:
    """Write `content` to a file, device or pipe. All names of a file get the content. Raises OSError."""
    link = _descriptor_link(path)
    is_pipe = bool(link) and os.readlink(link).startswith("pipe:")  # Only the kernel can follow such a link.
    # Another user's link must not lead to a descriptor either. Their process's pipe may be named directly.
    resolve(os.path.dirname(path) if is_pipe and link == path else path)
    if link and os.path.realpath(os.path.dirname(link)) == os.path.realpath("/proc/self/fd"):
        with open(int(os.path.basename(link)), "wb", closefd=False) as file:
            file.write(content)
        return
    if is_pipe:
        with open(os.open(link, os.O_WRONLY | os.O_NOCTTY), "wb") as file:
            if not stat.S_ISFIFO(os.fstat(file.fileno()).st_mode):
                raise OSError(errno.ESTALE, "it is no longer a pipe")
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


def _descriptor_link(path: str) -> str:
    """Return the link in a directory /proc/PID/fd to which a path such as /dev/stdout leads, or ""."""
    for _ in range(LINKS_MAX):
        if not os.path.islink(path):
            break
        directory = os.path.dirname(path)
        if re.fullmatch(r"/proc/\d+(/task/\d+)?/fd", os.path.realpath(directory)):
            return path
        path = os.path.join(directory, os.readlink(path))
    return ""
