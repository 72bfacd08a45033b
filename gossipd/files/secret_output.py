"""Closes the file that standard output is redirected to, before a command prints a secret."""

from __future__ import annotations

import errno
import os
import stat
import sys
from contextlib import suppress
from grp import getgrnam

_FOR_OTHERS = stat.S_IROTH | stat.S_IWOTH


def close_output_to_others(group: str = "") -> str:
    """If standard output is a file that is open to all users, restrict it to its owner. Return an error, or "".

    `group` can still read the file, provided that it exists and that this user may give files to it. A file that is
    closed already keeps the permissions that its owner has chosen.
    """
    try:
        descriptor = sys.stdout.fileno()
        mode = os.fstat(descriptor).st_mode
    except (OSError, ValueError):  # The output is closed, or is no file of the system.
        return ""
    if not (stat.S_ISREG(mode) and mode & _FOR_OTHERS):
        return ""
    from gossipd.files.permissions import FilePermissions  # Its imports would slow down every `keys` command.

    try:
        private = FilePermissions.of(descriptor).with_only_mode(mode & stat.S_IRWXU)
        private.apply(descriptor)
        if group:
            with suppress(KeyError, OSError):
                private._replace(gid=getgrnam(group).gr_gid, mode=private.mode | stat.S_IRGRP).apply(descriptor)
        if os.fstat(descriptor).st_mode & _FOR_OTHERS:  # Some file systems ignore modes.
            raise OSError(errno.ENOTSUP, os.strerror(errno.ENOTSUP))
    except OSError as error:
        return (
            "the output would contain a secret, but its file is open to all users and cannot be closed: "
            f"{error.strerror}; write to a file with mode 600, or to a pipe"
        )
    return ""
