"""`gossipctl copy`: replaces a file on members, with a signed command that gets the file as its input."""

from __future__ import annotations

import os
import re
import stat

from gossipd.client.operations.copy_script import copy_payload
from gossipd.ctl.cli.arguments import Arguments, UsageError
from gossipd.ctl.commands.query.command import run_query
from gossipd.ctl.commands.query.options import QueryOptions
from gossipd.model.exec_payload import INPUT_BYTES_MAX
from gossipd.model.handlers import EXEC_QUERY

NEW_FILE_MODE_MAX = 0o755
READABLE_BY_ALL = 0o444
_PRIVATE_KEY = re.compile(rb"-----BEGIN [A-Z0-9 ]{0,20}PRIVATE KEY|PuTTY-User-Key-File")


def run(arguments: Arguments) -> int:
    """Read the file, send it as `gossipctl exec` would, and return the exit status."""
    options = QueryOptions(arguments)
    path, destination = arguments.words
    if destination == "~":
        destination = "~/"
    if not destination.startswith(("/", "~/")):
        raise UsageError(f"copy: the destination {destination!r} must begin with / or ~/; --node selects the members")
    if not destination.isprintable():
        raise UsageError(f"copy: the destination {destination!a} contains an invisible character")
    content, mode = _read_file(path)
    if not arguments.flag("allow_private"):
        _reject_private(path, content, mode)
    name = os.path.basename(path)
    payload = copy_payload(destination, name, mode & NEW_FILE_MODE_MAX, content, arguments.flag("in_place"))
    return run_query(arguments, options, EXEC_QUERY, payload, typed_payload=None)


def _read_file(path: str) -> tuple[bytes, int]:
    """Return the content and the mode of a regular file. Raises UsageError."""
    expanded = os.path.expanduser(path)
    try:
        if path == "-" or not stat.S_ISREG(mode := os.stat(expanded).st_mode):
            raise UsageError(
                f"copy: {path} is not a regular file; for a pipe or an archive of a directory, use",
                "gossipctl exec --input",
            )
        with open(expanded, "rb") as file:
            content = file.read(INPUT_BYTES_MAX + 1)
    except OSError as error:
        raise UsageError(f"copy: cannot read {path}: {error.strerror}") from None
    if len(content) > INPUT_BYTES_MAX:
        raise UsageError(f"copy: {path} has more than {INPUT_BYTES_MAX} bytes, which is the limit")
    return content, mode


def _reject_private(path: str, content: bytes, mode: int) -> None:
    if mode & READABLE_BY_ALL != READABLE_BY_ALL:
        cause = f"is not readable by all (mode {stat.S_IMODE(mode):o})"
    elif _PRIVATE_KEY.search(content):
        cause = "contains a private key"
    else:
        return
    raise UsageError(
        f"copy: {path} {cause}, but every member can read what is sent, even one that is not selected; "
        "to send it anyway, add",
        "--allow-private",
    )
