"""Replaces a configuration file of another program, not by a text that its check refuses, and not without a reload.

The only state is beside the file, under hidden names, which programs that read a whole directory skip. `.FILE.old`,
with the text before, is there until check and reload have succeeded. If a run is killed meanwhile, the next one makes
up for them. `.FILE.orig` is the file as it was before it was replaced for the first time.
"""

from __future__ import annotations

import os
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from errno import EBUSY
from fcntl import LOCK_EX, LOCK_NB, flock
from hashlib import sha256
from io import FileIO
from shlex import quote

from gossipd.client.blocking import ClientError
from gossipd.ctl.commands.render.permissions import FilePermissions
from gossipd.ctl.output import warn

STDERR = 2
CREATED = "user.gossipd.created"  # the extended attribute of a file that had no original


class Refused(ClientError):
    """The text cannot be used."""


@contextmanager
def locked(directory: str) -> Iterator[None]:
    """One run at a time. Raises Refused if there is no such directory."""
    try:
        descriptor = os.open(directory, os.O_RDONLY)
    except FileNotFoundError:
        raise Refused(f"there is no directory {directory}") from None
    try:
        try:
            flock(descriptor, LOCK_EX | LOCK_NB)
        except BlockingIOError:
            warn(f"waiting for another gossipctl that writes in {directory}")
            flock(descriptor, LOCK_EX)
        yield
    finally:
        os.close(descriptor)


def beside(path: str, ending: str) -> str:
    """The name of a hidden file that belongs to this one."""
    return os.path.join(os.path.dirname(path), f".{os.path.basename(path)}.{ending}")


class ManagedFile:
    """One attempt to change the file, as a context manager: unless `update` commits a text, the file is as before.

    `check` and `reload` are commands for /bin/sh, or "". In `check`, {} is a file with the new text. Without {}, the
    command can only read the file itself, so the text is installed for it.
    """

    def __init__(self, path: str, check: str, reload: str) -> None:
        """Raises Refused or OSError."""
        if os.path.exists(path) and not os.path.isfile(path):
            raise Refused("it is not a regular file")
        self._path, self._check, self._reload = path, check, reload
        self._new, self._old, self._original = (beside(path, ending) for ending in ("new", "old", "orig"))
        self._before = read(path)
        self._interrupted = os.path.exists(self._old)
        self._keeps_original = bool(self._before) and not (
            os.path.exists(self._original) or CREATED in FilePermissions.of(path).attributes
        )
        self._uncommitted = False
        self._verdicts: dict[bytes, bool] = {}  # of the check, by the hash of the text

    def __enter__(self) -> ManagedFile:
        return self

    def __exit__(self, *exception: object) -> None:
        _remove(self._new)
        if self._uncommitted:
            self._roll_back()
            if self._interrupted:  # the reload is still due
                _write(self._old, read(self._path) or b"", self._path)

    def check(self, text: bytes) -> None:
        """Raises Refused."""
        # once a text was refused, the present one proves nothing: the check may refuse everything by now
        if not self._check or (text == self._before and not self._interrupted and not self._verdicts):
            return
        digest = sha256(text).digest()
        if digest not in self._verdicts:
            if "{}" in self._check:
                _write(self._new, text, self._path)
            else:
                self._install(text)
            self._verdicts[digest] = _succeeds(self._check.replace("{}", quote(self._new)))
        if not self._verdicts[digest]:
            raise Refused("the check refuses the text")

    def update(self, text: bytes) -> bool:
        """False if the file was right already. Raises ClientError or OSError: then it is as before."""
        if text == self._before and not self._interrupted:
            return False
        self._install(text)
        self._uncommitted = False  # if we are interrupted from here on, the text stays and its reload is due
        if self._reload and not _succeeds(self._reload):
            self._roll_back()
            _succeeds(self._reload)
            raise ClientError(f"the reload failed, {self._path} is as before")
        _remove(self._old)
        if self._keeps_original and os.path.exists(self._original):
            warn(f"the text before is kept in {self._original}")
        return True

    def _install(self, text: bytes) -> None:
        if not self._uncommitted:
            if not self._interrupted:
                _write(self._old, self._before or b"", self._path)
            self._uncommitted = True
            if self._keeps_original and not self._interrupted:
                _write(self._original, self._before or b"", self._path)
        if text != read(self._path):
            _write(self._new, text, self._path)
            _replace(self._path, self._new)

    def _roll_back(self) -> None:
        if self._before is None:
            _remove(self._path)
        elif read(self._old) != read(self._path):
            _replace(self._path, self._old)
        _remove(self._old)
        if self._keeps_original:
            _remove(self._original)


def read(path: str) -> bytes | None:
    """None if there is no such file."""
    try:
        with open(path, "rb") as file:
            return file.read()
    except FileNotFoundError:
        return None


def replace_own(path: str, text: bytes | None) -> None:
    """Replace one of our own hidden files in one step, or remove it if `text` is None. Raises OSError."""
    if text is None:
        _remove(path)
    elif text != read(path):
        _write(f"{path}.new", text, path)
        os.replace(f"{path}.new", path)


def _write(path: str, text: bytes, like: str) -> None:
    """A new file with the permissions of `like`, or one that only we can read if we may not give it those."""
    permissions = FilePermissions.of(like) if os.path.exists(like) else None
    _remove(path)
    try:
        descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600 if permissions else 0o644)
    except PermissionError:
        raise Refused(
            f"this user may not create files in {os.path.dirname(path)}, where render keeps its copies"
        ) from None
    try:
        with open(descriptor, "wb") as file:
            file.write(text)
            file.flush()
            with suppress(OSError):  # `_replace` compares the result
                if permissions:
                    permissions.apply(descriptor)
                else:
                    os.setxattr(descriptor, CREATED, b"")
            os.fsync(descriptor)
    except BaseException:
        _remove(path)  # an incomplete copy must not be taken for the text before
        raise


def _replace(path: str, source: str) -> None:
    """In one step if the file keeps its permissions that way, and is no mount point. Otherwise in place."""
    lost = FilePermissions.of(path).difference(FilePermissions.of(source)) if os.path.exists(path) else ""
    if not lost:
        try:
            return os.replace(source, path)
        except OSError as error:
            if error.errno != EBUSY:
                raise
    elif os.access(path, os.W_OK):
        warn(f"{path} is written in place, not replaced in one step: this user cannot give a new file {lost}")
    else:
        raise Refused(f"this user may not write to it, and cannot give a new file {lost}")
    with open(path, "r+b", buffering=0) as file:
        before = file.read()
        try:
            _fill(file, read(source) or b"")
        except OSError:
            _fill(file, before)  # the disk is full, but has room for what was there
            raise
    _remove(source)


def _fill(file: FileIO, text: bytes) -> None:
    file.seek(0)
    while text:
        text = text[file.write(text) :]
    file.truncate()


def _remove(path: str) -> None:
    with suppress(FileNotFoundError):
        os.unlink(path)


def _succeeds(command: str) -> bool:
    """Its output is ours, so nobody waits for what it leaves in the background."""
    return subprocess.run(command, shell=True, stdin=subprocess.DEVNULL, stdout=STDERR).returncode == 0
