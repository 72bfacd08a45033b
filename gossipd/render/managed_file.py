"""Replaces another program's configuration file: only with text that passes its check, and always with a reload.

All state is kept next to the file, under hidden names that programs skip when they read a whole directory:

* `.gossipd-check.FILE` holds the new text while it is checked, and `.FILE.new` while it is about to be installed.
* `.FILE.old` holds the previous text until the check and the reload have succeeded. If a run is killed before that, the
  next run finds this file and repeats both.
* `.FILE.orig` holds the file as it was before it was first replaced.
"""

from __future__ import annotations

import os
import re
import subprocess
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from errno import EACCES, EPERM, EROFS
from fcntl import LOCK_EX, LOCK_NB, flock
from hashlib import sha256
from shlex import quote
from shutil import which

from gossipd.client.blocking import ClientError
from gossipd.files.links import locate
from gossipd.files.writer import (
    create_file,
    move_file,
    open_regular,
    permissions_of,
    read_if_exists,
    recreate_file,
    remove_file,
    write_file,
)
from gossipd.model.commands.file_checks import NAME_END_LENGTH_MAX, PLAIN_CHARACTERS, UNIT_SUFFIXES, check_shell
from gossipd.model.rendering.generated_files import hidden_sibling

STDERR_FD = 2
CANDIDATE_PREFIX = ".gossipd-check"
NEW_FILE_MODE = 0o644
CREATED_XATTR = "user.gossipd.created"  # marks a file that render created, which therefore has no original to save


class Rejected(ClientError):
    """The file cannot be updated with this text, because the template, the check or the file system rejects it."""


class CheckFailed(Rejected):
    """The check command has run and failed."""


@contextmanager
def lock_directory(directory: str, warn: Callable[[str], None]) -> Iterator[None]:
    """Hold an exclusive lock on `directory`, waiting for other runs. Raises Rejected if it cannot be opened."""
    try:
        descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
    except FileNotFoundError:
        raise Rejected(f"there is no directory {directory}") from None
    except PermissionError:
        raise Rejected(f"this user may not read the directory {directory}, where render keeps its copies") from None
    try:
        try:
            flock(descriptor, LOCK_EX | LOCK_NB)
        except BlockingIOError:
            warn(f"waiting for another gossipctl that writes in {directory}")
            flock(descriptor, LOCK_EX)
        yield
    finally:
        os.close(descriptor)


class ManagedFile:
    """A context manager for one attempt to change a file. Unless `update` commits a text, the file is restored.

    `checks` and `reloads` are shell commands, which run in their order until one fails.
    A check gets the new text as its input, and {} stands for a file with that text.
    Without {}, the command may read the real file, so the text is installed there for the check. `warn` gets
    the sentences that the user should see although nothing has failed. If another program has changed the file,
    `merge(text, present)` returns what to write instead of `text`. With `in_place`, the file keeps its inode.
    """

    def __init__(
        self,
        path: str,
        checks: Sequence[str],
        reloads: Sequence[str],
        warn: Callable[[str], None],
        merge: Callable[[bytes, bytes], bytes] | None = None,
        in_place: bool = False,
    ) -> None:
        """Read the file and the state of earlier runs. Raises Rejected or OSError."""
        if os.path.exists(path) and not os.path.isfile(path):
            raise Rejected("it is not a regular file")
        self._path = path
        self._checks = checks
        self._reloads = reloads
        self._warn = warn
        self._merge = merge
        self._in_place = in_place
        self._new_path = hidden_sibling(path, "new")
        self._old_path = hidden_sibling(path, "old")
        self._original_path = hidden_sibling(path, "orig")
        self.before = read_if_exists(path)  # None if the file does not exist yet
        self._expected = self.before  # the content of the file, unless another program has changed it
        self._is_edited = False
        self.interrupted = os.path.exists(self._old_path)  # the previous run did not finish its check or reload
        permissions = permissions_of(path)
        is_created = permissions is not None and CREATED_XATTR in permissions.attributes
        self._saves_original = bool(self.before) and not is_created and not os.path.exists(self._original_path)
        self._uncommitted = False  # the file may hold text that has to be rolled back
        self._check_failures: dict[bytes, str] = {}  # how a check has failed, or "", by the SHA-256 of the text

    def __enter__(self) -> ManagedFile:
        return self

    def __exit__(self, *exception: object) -> None:
        remove_file(self._new_path)
        _remove_candidate(self._path)  # A run that was killed may have left it.
        if self._uncommitted:
            self._roll_back()
            if self.interrupted:  # keep `.FILE.old` as a marker, because the earlier run's reload is still due
                create_copy(self._old_path, read_if_exists(self._path) or b"", self._path)

    def check(self, text: bytes, again: bool = False) -> None:
        """Run the checks on `text`, unless their result is known and `again` is False. Raises CheckFailed."""
        # Unchanged text needs no check, unless another text was checked first: the check may now reject everything.
        is_known_good = text == self.before and not self.interrupted and not self._check_failures
        if not self._checks or is_known_good:
            return
        digest = sha256(text).digest()
        if again or digest not in self._check_failures:
            self._check_failures[digest] = self._run_checks(text)
        if failure := self._check_failures[digest]:
            raise CheckFailed(failure)

    def _run_checks(self, text: bytes) -> str:
        """Describe the first check that rejects `text`, or return "" if there is none."""
        setup = ""
        if self._path.endswith(UNIT_SUFFIXES):
            setup = f'export SYSTEMD_UNIT_PATH={quote(os.path.dirname(self._path))}:"$SYSTEMD_UNIT_PATH"; '
        for number, command in enumerate(self._checks, 1):
            if "{}" in command:
                path = _create_candidate(self._path, text)
                script = setup + command.replace("{}", quote(path))
            else:
                path = self._path
                script = command
                self._install(text)
            with open_regular(path) as content:
                status = _run_shell(script, content, check_shell(command))
            _remove_candidate(self._path)
            if status:
                return _describe_failure("--check", number, len(self._checks), status)
        return ""

    def update(self, text: bytes) -> bool:
        """Install `text` and run the reload commands. Returns False if the file was already up to date.

        Raises ClientError or OSError on failure, and the file then has its previous content.
        """
        if text == self.before and not self.interrupted:
            return False
        self._install(text)
        self._uncommitted = False  # if this run is interrupted from now on, the text stays and the next run reloads
        for number, command in enumerate(self._reloads, 1):
            if status := _run_shell(command):
                self._roll_back()
                for started in self._reloads if self.interrupted else self._reloads[:number]:
                    _run_shell(started)
                failure = _describe_failure("--reload", number, len(self._reloads), status)
                raise ClientError(f"{self._path} not updated: {failure}; the previous content was restored")
        remove_file(self._old_path)
        if self._saves_original and os.path.exists(self._original_path):
            self._warn(f"the original content is saved in {self._original_path}")
        return True

    def _install(self, text: bytes) -> None:
        """Put `text` into the real file, first saving the previous text and, if necessary, the original."""
        if not self._uncommitted:
            if not self.interrupted:
                create_copy(self._old_path, self.before or b"", self._path)
            self._uncommitted = True
            if self._saves_original and not self.interrupted:
                create_copy(self._original_path, self.before or b"", self._path)
        self._write(text)

    def _write(self, text: bytes) -> None:
        """Give the file the content `text`, merged with the changes of other programs."""
        present = read_if_exists(self._path)
        self._is_edited = self._is_edited or present != self._expected
        if self._merge and self._is_edited:
            text = self._merge(text, present or b"")
        if text != present:
            mark = _mark_as_created if present is None else None
            lost = write_file(
                self._path, text, NEW_FILE_MODE, in_place=self._in_place, temporary=self._new_path, prepare=mark
            )
            if lost:
                self._warn(
                    f"{self._path} is written in place, not replaced in one step: "
                    f"this user cannot give a new file {lost}"
                )
        self._expected = text

    def _roll_back(self) -> None:
        """Restore the saved text, or remove the file if it did not exist, and delete the backup copies."""
        self._is_edited = self._is_edited or self.interrupted or read_if_exists(self._path) != self._expected
        if self._merge and self._is_edited:
            self._write(read_if_exists(self._old_path) or b"")
        elif self.before is None:
            remove_file(self._path)
        elif read_if_exists(self._old_path) != read_if_exists(self._path):
            wanted = permissions_of(self._path)
            in_place = wanted is not None and (self._in_place or wanted != permissions_of(self._old_path))
            move_file(self._old_path, self._path, in_place=in_place)  # This needs no room on the disk.
        remove_file(self._old_path)
        if self._saves_original:
            remove_file(self._original_path)


def replace_state_file(path: str, text: bytes | None, mode: int = NEW_FILE_MODE) -> None:
    """Atomically replace one of render's hidden files, or remove it if `text` is None. Raises OSError."""
    if text is None:
        remove_file(path)
    elif not os.access(path, os.R_OK):
        recreate_file(path, text, mode)
    elif text != read_if_exists(path):  # After a run by root, the handler's user must still be able to read it.
        recreate_file(path, text, permissions_of(path) or mode)


def create_copy(path: str, text: bytes, like: str) -> None:
    """Create the hidden file `path` with the permissions of the file `like`, or private. Raises Rejected or OSError."""
    permissions = permissions_of(like)
    try:
        create_file(path, text, permissions or NEW_FILE_MODE)
    except OSError as error:
        if error.errno not in (EACCES, EPERM, EROFS):
            raise
        directory = os.path.dirname(path)
        obstacle = (
            f"the directory {directory} is read-only"
            if error.errno == EROFS
            else f"this user may not create files in the directory {directory}"
        )
        raise Rejected(f"{obstacle}, and render keeps its copies there") from None


def _candidate_path(path: str) -> str:
    directory, name = os.path.split(path)
    if name.endswith(UNIT_SUFFIXES):
        return os.path.join(directory, CANDIDATE_PREFIX, name)
    end = re.split(f"[^{PLAIN_CHARACTERS}]", name)[-1][-NAME_END_LENGTH_MAX:]
    return os.path.join(directory, f"{CANDIDATE_PREFIX}.{end}")


def _create_candidate(path: str, text: bytes) -> str:
    """Write the file that a check gets instead of `path`, and return its path. Raises Rejected or OSError."""
    candidate = _candidate_path(path)
    if path.endswith(UNIT_SUFFIXES):
        with suppress(FileExistsError), locate(os.path.dirname(candidate), follow=False) as location:
            os.mkdir(location.name, dir_fd=location.directory)
    create_copy(candidate, text, path)
    return candidate


def _remove_candidate(path: str) -> None:
    candidate = _candidate_path(path)
    with suppress(OSError):  # An error must not prevent the rollback.
        remove_file(candidate)
        if path.endswith(UNIT_SUFFIXES):
            with locate(os.path.dirname(candidate), follow=False) as location:
                os.rmdir(location.name, dir_fd=location.directory)


def _mark_as_created(descriptor: int) -> None:
    with suppress(OSError):
        os.setxattr(descriptor, CREATED_XATTR, b"")


def _run_shell(command: str, stdin: int = subprocess.DEVNULL, shell: str = "/bin/sh") -> int:
    """Run `command`, and return its exit status, or minus the number of the signal that killed it.

    Its output goes straight to standard error. A pipe would make gossipctl wait for any background process it starts.
    """
    return subprocess.run([which(shell) or "/bin/sh", "-c", command], stdin=stdin, stdout=STDERR_FD).returncode


def _describe_failure(option: str, number: int, count: int, status: int) -> str:
    """Describe a result of `_run_shell`, such as "the --check command 2 of 3 exited with status 1"."""
    which_one = f" {number} of {count}" if count > 1 else ""
    end = f"was killed by signal {-status}" if status < 0 else f"exited with status {status}"
    return f"the {option} command{which_one} {end}"
