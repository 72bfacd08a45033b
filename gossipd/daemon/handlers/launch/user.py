"""Looks up the user that a script runs as, and builds the command that switches to that user."""

from __future__ import annotations

import os
import pwd
import stat

from gossipd.errors import GossipdError

ROOT_UID = 0
SETPRIV = "/usr/bin/setpriv"  # This program from util-linux runs a command as another user.
SHELL = b"/bin/sh"  # Scripts get this as $SHELL, because system users have no working login shell.


class HandlerError(GossipdError):
    """A script did not run, or its result is unknown."""


class User:
    """An existing user account. `variables` has the environment variables that describe it to a script."""

    def __init__(self, name_or_uid: str | int) -> None:
        """Look up the account. Raises HandlerError if it does not exist."""
        try:
            entry = pwd.getpwnam(name_or_uid) if isinstance(name_or_uid, str) else pwd.getpwuid(name_or_uid)
        except KeyError:
            raise HandlerError(f"there is no user {name_or_uid}") from None
        self.name = entry.pw_name
        self.uid = entry.pw_uid
        self._gid = entry.pw_gid
        name = os.fsencode(entry.pw_name)
        self.variables = {b"USER": name, b"LOGNAME": name, b"HOME": os.fsencode(entry.pw_dir), b"SHELL": SHELL}

    def may_read(self, file: os.stat_result) -> bool:
        """Return True if this user is root or owns the file, or if the file's mode lets the user read it."""
        return self.uid == file.st_uid or self.mode_allows(file, os.R_OK)

    def mode_allows(self, file: os.stat_result, access: int) -> bool:
        """Return True if the file's mode grants this user `access`, which is os.R_OK or os.X_OK."""
        if self.uid == ROOT_UID:
            return access == os.R_OK or stat.S_ISDIR(file.st_mode) or bool(file.st_mode & 0o111)
        if self.uid == file.st_uid:
            return bool(file.st_mode >> 6 & access)
        if file.st_gid in os.getgrouplist(self.name, self._gid):
            return bool(file.st_mode >> 3 & access)
        return bool(file.st_mode & access)

    def command_prefix(self) -> tuple[str, ...]:
        """Return the arguments that, placed before a command, run it as this user.

        The result is empty if this process already runs as the user. Raises HandlerError if it may not switch.
        """
        own_uid = os.getuid()
        if own_uid == self.uid:
            return ()
        if own_uid != ROOT_UID:
            raise HandlerError(f"only root can run scripts as {self.name}, but this process runs as user {own_uid}")
        return SETPRIV, f"--reuid={self.uid}", f"--regid={self._gid}", "--init-groups"
