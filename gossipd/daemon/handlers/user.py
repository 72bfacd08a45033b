"""The user that a script runs as."""

from __future__ import annotations

import os
import pwd
import stat

from gossipd.errors import GossipdError

ROOT = 0
SETPRIV = "/usr/bin/setpriv"  # of util-linux
SHELL = b"/bin/sh"  # runs the scripts; system users have none that works


class HandlerError(GossipdError):
    """A script did not run, or nobody knows how it ended."""


class User:
    """A user that exists."""

    def __init__(self, who: str | int) -> None:
        """`who`: name or number. Raises HandlerError if there is none."""
        try:
            found = pwd.getpwnam(who) if isinstance(who, str) else pwd.getpwuid(who)
        except KeyError:
            raise HandlerError(f"there is no user {who}") from None
        self.name, self.uid, self._gid = found.pw_name, found.pw_uid, found.pw_gid
        name, home = map(os.fsencode, (found.pw_name, found.pw_dir))
        self.variables = {b"USER": name, b"LOGNAME": name, b"HOME": home, b"SHELL": SHELL}

    def may_read(self, file: os.stat_result) -> bool:
        """Whether the mode of the file lets this user read it."""
        if file.st_uid == self.uid or self.uid == ROOT:
            return True
        in_group = file.st_gid in os.getgrouplist(self.name, self._gid)
        return bool(file.st_mode & (stat.S_IRGRP if in_group else stat.S_IROTH))

    def launcher(self) -> tuple[str, ...]:
        """A command that runs another one as this user; empty if that is us. Raises HandlerError if we must not."""
        own = os.getuid()
        if own == self.uid:
            return ()
        if own != ROOT:
            raise HandlerError(f"only root can run scripts as {self.name}, and this process belongs to user {own}")
        return SETPRIV, f"--reuid={self.uid}", f"--regid={self._gid}", "--init-groups"
