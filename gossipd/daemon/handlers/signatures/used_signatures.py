"""Remembers on disk which signed statements have started a script, so that none does so twice.

Each use is an empty file named `SIGNED-HASH`, where SIGNED is the time in the statement. Creating it with O_EXCL is the
test, so two processes can share the directory. The hash covers the statement and not its signature, because anyone can
turn a signature into a different one that is valid too.

An entry is removed only if the remaining ones prove that its statement is too old to be accepted: one of them is more
than KEPT_S newer, or there are ENTRIES_MAX of them and none is older. No clock is involved, so setting the clock back
repeats nothing. Only a valid signature adds an entry.
"""

from __future__ import annotations

import errno
import os
import re
from contextlib import suppress
from hashlib import sha256

from gossipd.base.text import to_bytes
from gossipd.config.handlers import Handler
from gossipd.daemon.handlers.signatures.claim import CannotVerify, Refused

KEPT_S = 86400  # An entry is kept until there is one whose statement was signed this much later.
ENTRIES_MAX = 20_000  # The oldest entries beyond this number are removed sooner. The directory then takes about 3 MB.
_ENTRY = re.compile(r"([0-9]{1,20})-[0-9a-f]{64}")


class UsedSignatures:
    """The directory of used statements. Its methods block."""

    def __init__(self, directory: str) -> None:
        """`directory` is created when it is needed. If it is "", no statement can be used."""
        self.directory = directory

    def verify_storage(self) -> None:
        """Raise CannotVerify if no use can be recorded."""
        if not self.directory:
            raise CannotVerify("there is no state directory in which to record used signatures; set STATE_DIRECTORY")
        try:
            os.makedirs(self.directory, 0o700, exist_ok=True)
        except OSError as error:
            raise self._cannot_record(error.strerror) from None
        if not os.access(self.directory, os.R_OK | os.W_OK | os.X_OK):
            raise self._cannot_record("the directory is not writable")

    def use(self, line: bytes, signed: int, handler: Handler) -> None:
        """Record durably that the statement `line`, from the time `signed`, starts the handler's script as its user.

        Raises Refused if it has done so before or may have, and CannotVerify if the record cannot be written.
        """
        name = _entry_name(line, signed, handler)
        try:
            matches = filter(None, map(_ENTRY.fullmatch, os.listdir(self.directory)))
            entries = sorted((int(match[1]), match[0]) for match in matches)
            self._refuse_if_forgotten(signed, entries)
            self._create(name)
        except FileExistsError:
            raise Refused("this signature has been used before") from None
        except OSError as error:
            raise self._cannot_record(error.strerror) from None
        self._remove_old(sorted([*entries, (signed, name)]))

    def has_started(self, line: bytes, signed: int, handler: Handler) -> bool:
        """Return True if there is a record of `use` with these arguments."""
        return os.path.exists(os.path.join(self.directory, _entry_name(line, signed, handler)))

    def _refuse_if_forgotten(self, signed: int, entries: list[tuple[int, str]]) -> None:
        """Raise Refused if the entry for a statement from the time `signed` may have been removed."""
        if entries and signed < entries[-1][0] - KEPT_S:
            raise Refused(
                "this member has accepted a signature that is more than a day newer; if the clocks were wrong then, "
                f"remove the files whose names begin with a future time from {self.directory}"
            )
        if len(entries) >= ENTRIES_MAX and signed <= entries[0][0]:
            raise Refused(f"this member has accepted {ENTRIES_MAX} newer signatures, which is all that it remembers")

    def _create(self, name: str) -> None:
        """Create an entry and flush it to the disk, with the directories that may be new. Raises OSError."""
        _flush(os.open(os.path.join(self.directory, name), os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600))
        _flush(os.open(self.directory, os.O_RDONLY))
        state_directory = os.path.dirname(os.path.abspath(self.directory))
        _flush(os.open(state_directory, os.O_RDONLY))
        try:
            _flush(os.open(os.path.dirname(state_directory), os.O_RDONLY))
        except OSError as error:  # This directory is not ours, and may be closed to us or on a read-only file system.
            if error.errno not in (errno.EACCES, errno.EROFS, errno.EINVAL):
                raise

    def _remove_old(self, entries: list[tuple[int, str]]) -> None:
        """Remove those of the sorted `entries` that are no longer needed, oldest first."""
        newest, _ = entries[-1]
        with suppress(OSError):  # The next use tries again.
            for index, (signed, name) in enumerate(entries):
                if signed >= newest - KEPT_S and len(entries) - index <= ENTRIES_MAX:
                    return
                os.unlink(os.path.join(self.directory, name))

    def _cannot_record(self, cause: str | None) -> CannotVerify:
        return CannotVerify(f"cannot record used signatures in {self.directory}: {cause}")


def _entry_name(line: bytes, signed: int, handler: Handler) -> str:
    parts = (line, to_bytes(handler.script), to_bytes(handler.user))
    digest = sha256(b"".join(sha256(part).digest() for part in parts)).hexdigest()
    return f"{signed}-{digest}"


def _flush(descriptor: int) -> None:
    """Write a file or directory to the disk, and close its descriptor. Raises OSError."""
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)
