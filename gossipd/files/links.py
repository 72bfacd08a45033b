"""Resolves paths without letting another user's symbolic link redirect this process.

Root follows its own links, a link that no other user can replace, and a user's link to something that belongs to the
same user. For other users, this rule applies in directories that all may write to. A path is opened one name at a time,
and each check is made on an open descriptor, so a link that is swapped in meanwhile cannot pass.
`model/commands/copy_script.py` does the same.

In a user namespace, the host's root has no ID, and its files appear to belong to `nobody`. The owner of / therefore
counts as root, and so do those of /dev and /proc for these two directories.
"""

from __future__ import annotations

import errno
import os
import stat
from collections.abc import Iterator
from contextlib import contextmanager, suppress

LINKS_MAX = 40  # Linux follows no more symbolic links than this.
HOST_DIRECTORIES = ("/dev", "/proc")  # A container with a root directory of its own may get these from the host.


class ForeignLink(OSError):
    """A path leads through a link that must not be followed."""

    def __init__(self, link: str) -> None:
        super().__init__(errno.ELOOP, f"{link} is another user's link to something that is not theirs")


class Location:
    """A `name` in an open `directory`. The file need not exist. `path` is the same place as an absolute path."""

    def __init__(self, start: str) -> None:
        self.path = os.path.abspath(start)
        self.directory = os.open(start, os.O_PATH)
        self.name = "."
        self._links = 0

    def open(self, flags: int, mode: int = 0o600) -> int:
        """Open the file, unless it has become a link. Raises OSError."""
        return os.open(self.name, flags | os.O_NOFOLLOW | os.O_NOCTTY, mode, dir_fd=self.directory)

    def status(self) -> os.stat_result | None:
        """Return the status of the file, or None if it does not exist. Raises OSError."""
        with suppress(FileNotFoundError):
            return os.stat(self.name, dir_fd=self.directory, follow_symlinks=False)
        return None

    def walk(self, path: str, follow: bool) -> None:
        """Move along `path`. A link in its last part is followed only if `follow` is True. Raises OSError."""
        if path.startswith("/"):
            self.name = self.path = "/"
        names = path.split("/")
        for number, name in enumerate(names, 1):
            self._enter()
            self.name = name or "."
            self.path = os.path.normpath(os.path.join(self.path, name))
            if follow or number < len(names):
                self._follow_link()

    def _enter(self) -> None:
        outer = self.directory
        self.directory = self.open(os.O_PATH | os.O_DIRECTORY)
        self.name = "."
        os.close(outer)

    def _follow_link(self) -> None:
        """If the file is a symbolic link, move to its target."""
        try:
            descriptor = self.open(os.O_PATH)
        except FileNotFoundError:
            return
        try:
            link = os.fstat(descriptor)
            if not stat.S_ISLNK(link.st_mode):
                return
            target = os.readlink("", dir_fd=descriptor)
        finally:
            os.close(descriptor)
        self._links += 1
        if self._links > LINKS_MAX:
            raise OSError(errno.ELOOP, os.strerror(errno.ELOOP))
        is_guarded = os.geteuid() == 0 or os.fstat(self.directory).st_mode & stat.S_IWOTH
        is_foreign = is_guarded and link.st_uid not in (0, os.geteuid()) and not _is_protected(self.directory)
        link_path = self.path
        self.path = os.path.dirname(link_path)
        self.name = "."
        self.walk(target, follow=True)
        if is_foreign:
            with suppress(NotADirectoryError, FileNotFoundError):
                self._enter()
            status = self.status()
            if status is None or status.st_uid != link.st_uid:
                raise ForeignLink(link_path)


def _is_protected(directory: int) -> bool:
    """Return True if no other user can replace an entry of an open directory, the directory itself, or one above it."""
    ours = (0, os.geteuid())
    path = "."
    child = None
    with suppress(OSError):  # At the latest, the loop ends when the path is too long.
        while True:
            status = os.stat(path, dir_fd=directory)
            if child and os.path.samestat(status, child):
                return True
            # If an ACL lets any user or group write, the mode has the group's bit.
            is_shared = status.st_mode & (stat.S_IWGRP | stat.S_IWOTH)
            keeps_child = status.st_mode & stat.S_ISVTX and child and child.st_uid in ours
            if (is_shared and not keeps_child) or not (status.st_uid in ours or belongs_to_root(status)):
                break
            child = status
            path += "/.."
    return False


def belongs_to_root(directory: os.stat_result) -> bool:
    """Return True if a directory is root's, or in a user namespace, appears to be that of the host's root."""
    return directory.st_uid in (0, os.stat("/").st_uid) or any(
        os.path.exists(path) and os.path.samestat(directory, os.stat(path)) for path in HOST_DIRECTORIES
    )


@contextmanager
def locate(path: str, *, follow: bool = True) -> Iterator[Location]:
    """Open the directory of the file to which `path` leads. Raises ForeignLink or another OSError."""
    location = Location("/" if os.path.isabs(path) else ".")
    try:
        location.walk(os.fspath(path), follow)
        yield location
    finally:
        os.close(location.directory)


def resolve(path: str) -> str:
    """Return `path` as an absolute path without links. Raises ForeignLink.

    If a directory is missing or closed, the links stay in the path, and its next use reports the error.
    """
    try:
        with locate(path) as location:
            return location.path
    except ForeignLink:
        raise
    except OSError:
        return path if os.path.isabs(path) else os.path.join(os.getcwd(), path)
