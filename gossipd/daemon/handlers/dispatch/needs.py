"""Finds out whether the programs and files in a handler's `needs` are usable, without running its script.

The packaged daemon sees less than a script does, which runs outside the sandbox and possibly as another user. A need is
therefore reported only if it is known to be unmet. A path that this process cannot examine counts as usable.
"""

from __future__ import annotations

import os
import re
import stat
from codecs import BOM_UTF8
from contextlib import suppress
from pathlib import Path

from gossipd.config.handlers import Handler
from gossipd.daemon.handlers.launch.user import HandlerError, User
from gossipd.daemon.system.sandbox import HIDDEN, NOT_EXECUTABLE

CONTENT_BYTES_MAX = 1 << 16
"""This much of a file is searched for content."""
DEFAULT_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
"""/bin/sh searches these directories if PATH is not set."""
_SANDBOXED = tuple(f"{path}/" for paths in (HIDDEN | NOT_EXECUTABLE).values() for path in paths)
_PATH_ASSIGNMENT = re.compile(r"(?m)^[^#\n]*?\bPATH=([^\s;]*)")
_PLAIN_DIRECTORY = re.compile(r"/[\w./@%+,=-]*")
_URL_LINE = re.compile(rb"(?mi)^[^#\n]*https?://\S")


def unmet_needs(handler: Handler) -> list[str]:
    """Return a message for each program or file that the script needs and cannot use. None has a file's content."""
    needs = handler.needs
    try:
        user = User(handler.user) if needs and handler.user else None
    except HandlerError:
        return []  # An unknown user is reported separately.
    other_user = user if user and user.uid != os.getuid() else None
    messages = (
        _file_defect(need, other_user) if os.path.isabs(need) else _program_defect(need, handler.script, other_user)
        for need in dict.fromkeys(needs)
    )
    return [message for message in messages if message]


def _program_defect(name: str, script: str, other_user: User | None) -> str:
    """Return a message if the program is neither in PATH nor in a directory that the script adds to it, or else ""."""
    directories = os.environ.get("PATH", DEFAULT_PATH).split(":")
    for value in _PATH_ASSIGNMENT.findall(script):
        added = [part for part in re.sub("[\"']", "", value).split(":") if part not in ("$PATH", "${PATH}")]
        if not all(map(_PLAIN_DIRECTORY.fullmatch, added)):
            return ""  # Only the shell can tell where the script searches.
        directories += added
    if any(_may_be_program(os.path.join(directory, name), other_user) for directory in directories):
        return ""
    return f"{name} is not installed, or not in PATH"


def _may_be_program(path: str, other_user: User | None) -> bool:
    """Return False if the script is known to be unable to execute `path`."""
    if _is_hidden(path):
        return True
    try:
        is_file = stat.S_ISREG(os.stat(path).st_mode)
        return is_file and (_is_permitted(other_user, path, os.X_OK) if other_user else os.access(path, os.X_OK))
    except OSError as error:
        return other_user is not None and isinstance(error, PermissionError)


def _file_defect(path: str, other_user: User | None) -> str:
    """Return why the script cannot use the file, or "". Without `other_user`, it runs as this process's user."""
    if _is_hidden(path):
        return ""
    try:
        status = os.stat(path)
        if not stat.S_ISREG(status.st_mode):
            return f"{path} is not a regular file"
        if not status.st_size:
            return f"{path} is empty"
        if other_user and not _is_permitted(other_user, path, os.R_OK):
            return f"{path} is not readable by the user {other_user.name}"
        with open(path, "rb") as file:
            return _content_defect(path, file.read(CONTENT_BYTES_MAX))
    except (FileNotFoundError, NotADirectoryError):
        return f"{path} does not exist"
    except PermissionError:
        return "" if other_user else f"{path} is not readable by the user {_own_name()}"
    except OSError as error:
        return f"{path} cannot be read: {error.strerror}"


def _content_defect(path: str, content: bytes) -> str:
    """Return a message if the file is blank, or lacks the URL that its name promises, or else ""."""
    if not content.removeprefix(BOM_UTF8).strip():
        return f"{path} is empty"
    lines = content.replace(b"\0", b"").replace(b"\r", b"\n")  # The webhook recipe accepts UTF-16 in the same way.
    if path.endswith(".url") and not _URL_LINE.search(lines):
        return f"{path} has no URL that begins with https:// or http://"
    return ""


def _is_permitted(user: User, path: str, access: int) -> bool:
    """Return False if the mode of the file, or of a directory above it, keeps `user` out. Raises OSError."""
    target = Path(os.path.realpath(path))
    steps = [(target, access), *((directory, os.X_OK) for directory in (*target.parents, *Path(path).parents))]
    return all(user.mode_allows(step.stat(), wanted) or _has_acl(step) for step, wanted in steps)


def _has_acl(path: Path) -> bool:
    with suppress(OSError):
        return "system.posix_acl_access" in os.listxattr(path)
    return False


def _is_hidden(path: str) -> bool:
    """Return True if scripts run in the handler service, where `path` may not be what the daemon's sandbox shows."""
    if not os.environ.get("GOSSIPD_HANDLERS"):
        return False
    return path.startswith(_SANDBOXED) or os.path.realpath(path).startswith(_SANDBOXED)


def _own_name() -> str:
    with suppress(HandlerError):
        return User(os.getuid()).name
    return str(os.getuid())
