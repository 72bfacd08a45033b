"""The one way in which gossipd and gossipctl write files. All functions block, and raise OSError.

New content goes into a private temporary file, which gets the owner, mode, ACL and extended attributes of the old file,
is synced, and is renamed. If that is not allowed, or the caller asks for it, the file is overwritten in place. Either
way, a failure leaves the old content. `links.py` decides which symbolic links are followed.
"""

from __future__ import annotations

import errno
import os
import stat
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress

from gossipd.files.links import ForeignLink, belongs_to_root, locate
from gossipd.files.permissions import FilePermissions

PRIVATE_MODE = 0o600
_IRREPLACEABLE = (errno.EACCES, errno.EPERM, errno.EROFS, errno.EBUSY, errno.EINVAL)
"""These errors mean that a file cannot be replaced by an equal one: its directory is not writable, it is a mount point,
or it belongs to another user. EINVAL stands for a user who has no ID in this container."""


class PermissionsLost(PermissionError):
    """A new file cannot get the permissions of the one that it should replace."""

    def __init__(self, lost: str) -> None:
        super().__init__(errno.EPERM, f"this user may not write to it, and cannot give a new file {lost}")
        self.lost = lost


def write_file(
    path: str,
    data: bytes,
    mode: int,
    *,
    keep_mode: bool = True,
    in_place: bool = False,
    temporary: str = "",
    prepare: Callable[[int], None] | None = None,
) -> str:
    """Give a regular file new content. Return the permissions, in words, that forced a write in place, or "".

    `mode` applies to a new file. Unless `keep_mode` is True, it also replaces the mode and ACL of an existing one.
    A caller that excludes other writers can name the `temporary` file, so that crashes leave at most one behind.
    `prepare` is as for `create_file`.
    """
    with locate(path) as location:
        path = location.path
        status = location.status()
    if status:
        require_regular(status)
    forced_mode = None if keep_mode else mode
    if status and in_place:
        _overwrite(path, data, forced_mode)
        return ""
    temporary = temporary or os.path.join(os.path.dirname(path), f".gossipd-{os.urandom(8).hex()}")
    try:
        permissions = permissions_of(path)
        if permissions and not keep_mode:
            permissions = permissions.with_only_mode(mode)
        with _removed_on_error(temporary):
            if lost := create_file(temporary, data, permissions or mode, prepare=prepare):
                raise PermissionsLost(lost)
            rename_file(temporary, path)
    except OSError as error:
        if error.errno not in _IRREPLACEABLE or not status or not os.access(path, os.W_OK):
            raise
        _overwrite(path, data, forced_mode)
        return error.lost if isinstance(error, PermissionsLost) else ""
    return ""


def recreate_file(
    path: str, data: bytes, permissions: FilePermissions | int, prepare: Callable[[int], None] | None = None
) -> None:
    """Atomically replace any file or link at `path` with a new file that inherits nothing from it."""
    temporary = f"{path}.new"
    with _removed_on_error(temporary):
        create_file(temporary, data, permissions, prepare=prepare)
        rename_file(temporary, path)


def create_file(
    path: str,
    data: bytes,
    permissions: FilePermissions | int,
    *,
    prepare: Callable[[int], None] | None = None,
    sync: bool = True,
) -> str:
    """Create a file with these permissions or this mode, after removing any file or link of that name.

    If this user may not set the permissions, the file stays private, and the result says what it lacks. Otherwise the
    result is "". `prepare` gets the descriptor of the complete file. An incomplete file is removed.
    """
    remove_file(path)
    mode = permissions if isinstance(permissions, int) else PRIVATE_MODE
    with locate(path, follow=False) as location:
        descriptor = location.open(os.O_WRONLY | os.O_CREAT | os.O_EXCL, mode)
    with _removed_on_error(path), open(descriptor, "wb"):
        _write_all(descriptor, data)
        lost = "" if isinstance(permissions, int) else _try_to_apply(permissions, descriptor)
        if prepare:
            prepare(descriptor)
        if sync:
            os.fsync(descriptor)
    return lost


def rename_file(source: str, path: str, *, sync: bool = True) -> None:
    """Rename a file within its directory, so that the change survives a power failure. A link at `path` is replaced."""
    with locate(path, follow=False) as location:
        directory = location.directory
        os.replace(os.path.basename(source), location.name, src_dir_fd=directory, dst_dir_fd=directory)
        if sync:
            sync_directory(".", directory)


def move_file(source: str, path: str, *, in_place: bool = False, mode: int | None = None) -> None:
    """Rename `source` to `path`. If `in_place` or for a mount point, move only the content, and try to set `mode`."""
    if not in_place:
        try:
            return rename_file(source, path)
        except OSError as error:
            if error.errno != errno.EBUSY:
                raise
    with open_regular(source) as descriptor:
        _overwrite(path, _read_all(descriptor), mode)
    remove_file(source)


def remove_file(path: str) -> None:
    """Remove a file or link if it exists, so that the change survives a power failure."""
    with suppress(FileNotFoundError), locate(path, follow=False) as location:
        if location.status():  # On a read-only file system, even removing a missing file fails.
            os.unlink(location.name, dir_fd=location.directory)
            sync_directory(".", location.directory)


def read_if_exists(path: str) -> bytes | None:
    """Return the content of a regular file, or None if it does not exist."""
    try:
        with open_regular(path) as descriptor:
            return _read_all(descriptor)
    except FileNotFoundError:
        return None
    except OSError as error:
        error.filename = path
        raise


def permissions_of(path: str) -> FilePermissions | None:
    """Return the permissions of a regular file, or None if it does not exist."""
    with suppress(FileNotFoundError), open_regular(path) as descriptor:
        return FilePermissions.of(descriptor)
    return None


@contextmanager
def open_regular(path: str, flags: int = os.O_RDONLY) -> Iterator[int]:
    """Yield a descriptor of an existing regular file."""
    with locate(path) as location:
        if status := location.status():
            require_regular(status)
        directory = os.fstat(location.directory)
        descriptor = location.open(flags | os.O_NONBLOCK)
    try:
        status = os.fstat(descriptor)
        require_regular(status)
        is_foreign_name = status.st_nlink > 1 and directory.st_uid != status.st_uid and not belongs_to_root(directory)
        if is_foreign_name and flags != os.O_RDONLY and os.geteuid() == 0:
            raise ForeignLink(path)
        yield descriptor
    finally:
        os.close(descriptor)


def require_regular(status: os.stat_result) -> None:
    """Raise OSError unless this is a regular file. A pipe would block, and /dev/null must not be replaced."""
    if stat.S_ISDIR(status.st_mode):
        raise OSError(errno.EISDIR, os.strerror(errno.EISDIR))
    if not stat.S_ISREG(status.st_mode):
        raise OSError(errno.EINVAL, "is not a regular file")


def _try_to_apply(permissions: FilePermissions, descriptor: int) -> str:
    """Apply as many of the permissions as this user may, and name the first that the file lacks."""
    try:
        permissions.apply(descriptor)
    except OSError as error:
        if error.errno not in (*_IRREPLACEABLE, errno.ENOTSUP, errno.ENOSYS):
            raise
    return permissions.describe_difference(FilePermissions.of(descriptor))


def _overwrite(path: str, data: bytes, mode: int | None) -> None:
    """Write a file in place. It gets `mode`, if one is given and this user may change it."""
    is_readable = os.access(path, os.R_OK)
    with open_regular(path, os.O_RDWR if is_readable else os.O_WRONLY) as descriptor:
        if mode is not None:
            with suppress(OSError):
                os.fchmod(descriptor, mode)
        before = _read_all(descriptor) if is_readable else None
        status = os.fstat(descriptor)
        old_length = status.st_size
        try:
            _write_from_start(descriptor, data, old_length)
        except BaseException:
            os.ftruncate(descriptor, old_length)
            if before is not None:
                _write_from_start(descriptor, before, old_length)
            raise
        finally:
            if os.fstat(descriptor).st_mode != status.st_mode:  # A write clears the setuid and setgid bits.
                with suppress(OSError):
                    os.fchmod(descriptor, stat.S_IMODE(status.st_mode))


def _write_from_start(descriptor: int, text: bytes, old_length: int) -> None:
    """Write `text` as the whole file.

    The file first grows by blank lines, so that a full disk is noticed before any old byte has changed. A crash before
    the truncation leaves blank lines too, instead of the old end.
    """
    os.lseek(descriptor, old_length, os.SEEK_SET)
    _write_all(descriptor, b"\n" * (len(text) - old_length))
    os.lseek(descriptor, 0, os.SEEK_SET)
    _write_all(descriptor, text.ljust(old_length, b"\n"))
    os.fsync(descriptor)  # Otherwise a power failure could leave the old content with the new length.
    os.ftruncate(descriptor, len(text))


def _write_all(descriptor: int, data: bytes) -> None:
    remaining = memoryview(data)
    while remaining:
        remaining = remaining[os.write(descriptor, remaining) :]


def _read_all(descriptor: int) -> bytes:
    with open(descriptor, "rb", closefd=False) as file:
        return file.read()


@contextmanager
def _removed_on_error(path: str) -> Iterator[None]:
    try:
        yield
    except BaseException:
        with suppress(OSError):
            remove_file(path)
        raise


def sync_directory(path: str, dir_fd: int | None = None) -> None:
    """Flush a directory. Errors are ignored: the change has taken effect, and some file systems cannot do this."""
    with suppress(OSError):
        descriptor = os.open(path, os.O_RDONLY, dir_fd=dir_fd)
        try:
            os.fsync(descriptor)
        finally:
            os.close(descriptor)
