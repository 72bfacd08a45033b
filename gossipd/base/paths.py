"""The default locations of the RPC socket, on which the daemon and its clients must agree."""

from __future__ import annotations

import os

SYSTEM_SOCKET = "/run/gossipd/rpc.sock"
"""The RPC socket of the packaged service."""
SERVICE_SETTINGS = "/etc/gossipd"  # the settings directory of the packaged service, as in systemd/gossipd.service
SERVICE_USER = "_gossipd"
"""The user that runs the packaged service. It must match systemd/gossipd.service."""
RUNTIME_DIRS = "/run/user"
"""The directory in which logind creates a private runtime directory for each user."""
SHARED_DIR = "/tmp"
"""The fallback for users without a runtime directory. Any user can create any name here."""

_TYPE_AND_FOREIGN_WRITE_BITS = 0o170022
"""The bits of `st_mode` that hold the file type and the write permissions of group and others."""
_DIRECTORY = 0o040000
"""The file type of a directory (`stat.S_IFDIR`)."""


def user_runtime_dir() -> str:
    """Return the directory for a daemon that this user starts without settings.

    The directory is private to the user and is removed at reboot. It may not exist yet.
    """
    base = os.environ.get("XDG_RUNTIME_DIR", "")
    if not base.startswith("/"):
        base = f"{RUNTIME_DIRS}/{os.getuid()}"
        if not is_private(base):
            return _user_dir_in_tmp()
    return f"{base}/gossipd"


def _user_dir_in_tmp() -> str:
    """Return this user's private gossipd directory in /tmp, or an unused name for it if it does not exist yet."""
    preferred = _preferred_shared_dir()
    try:
        existing = [f"{SHARED_DIR}/{name}" for name in sorted(os.listdir(SHARED_DIR))]
    except OSError:
        existing = []
    for directory in existing:
        if directory.startswith(preferred) and is_private(directory):
            return directory
    if preferred in existing:  # another user has taken the name, or can write there
        return f"{preferred}-{os.urandom(8).hex()}"
    return preferred


def _preferred_shared_dir() -> str:
    """Return the usual name of this user's directory in /tmp, whether or not it exists."""
    return f"{SHARED_DIR}/gossipd-{os.getuid()}"


def is_in_shared_dir(path: str) -> bool:
    """Return True if `path` is in a directory in /tmp that is named for this user.

    Another user may have created that directory, so the daemon and its clients use it only if it `is_private`.
    """
    directory = path.rpartition("/")[0]
    return directory == _preferred_shared_dir() or directory.startswith(_preferred_shared_dir() + "-")


def user_socket() -> str:
    """Return the path of the RPC socket of a daemon that this user starts without settings."""
    return user_runtime_dir() + "/rpc.sock"


def is_private(directory: str) -> bool:
    """Return True if `directory` belongs to this user, is not a symbolic link, and only its owner can write to it."""
    try:
        info = os.lstat(directory)
    except OSError:
        return False
    return info.st_mode & _TYPE_AND_FOREIGN_WRITE_BITS == _DIRECTORY and info.st_uid == os.getuid()


def default_socket() -> str:
    """Return the socket that clients use by default.

    This is the first that exists of the packaged daemon's socket, the socket of a daemon that this user started in a
    login session, and that of one started outside a session. If none exists, it is the packaged daemon's path.
    """
    for path in (SYSTEM_SOCKET, user_socket(), _user_dir_in_tmp() + "/rpc.sock"):
        if os.path.exists(path):
            return path
    return SYSTEM_SOCKET
