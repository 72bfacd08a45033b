"""`gossipctl copy`: replaces a file on members, with a signed command that gets the file as its input."""

from __future__ import annotations

import os
import re
import stat
import sys
from functools import partial

from gossipd.client.operations.copy_pieces import PieceSender
from gossipd.client.operations.copy_script import (
    FILE_BYTES_MAX,
    PRIVATE_KEY_PATTERN,
    Copy,
    diff_payload,
    offer_payload,
    whole_payload,
)
from gossipd.client.operations.query_progress import QueryEvent, Signing, TouchNeeded
from gossipd.client.operations.query_sender import Request
from gossipd.ctl.cli.arguments import Arguments, UsageError
from gossipd.ctl.commands.query.command import run_query
from gossipd.ctl.commands.query.options import QueryOptions
from gossipd.ctl.commands.query.reporter import Reporter
from gossipd.ctl.commands.query.views import View
from gossipd.ctl.connection import connect
from gossipd.model.handlers import EXEC_QUERY

NEW_FILE_MODE_MAX = 0o755
READABLE_BY_ALL = 0o444
_PRIVATE_KEY = re.compile(PRIVATE_KEY_PATTERN.encode())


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
    check = arguments.text("check")
    if check and not check.strip():
        raise UsageError("option --check: the command is empty")
    content, mode = _read_file(path)
    if not arguments.flag("allow_private"):
        _reject_private(path, content, mode)
    name = os.path.basename(path)
    copy = Copy(
        destination,
        name,
        mode & NEW_FILE_MODE_MAX,
        content,
        arguments.flag("in_place"),
        check,
        arguments.flag("backup"),
    )
    send = partial(run_query, arguments, options, EXEC_QUERY, typed_payload=None)
    if options.is_diff:
        if check:
            arguments.warn("note: --diff does not run the --check command")
        return send(diff_payload(copy, arguments.flag("allow_private")))
    if copy.needs_pieces:
        return send(offer_payload(copy), create_sender=partial(_create_piece_sender, arguments, copy))
    return send(whole_payload(copy))


def _create_piece_sender(
    arguments: Arguments, copy: Copy, request: Request, view: View, reporter: Reporter
) -> PieceSender:
    """Return a sender that shows its progress, and says once why a key may prompt again and again."""
    needs_note = sys.stderr.isatty()

    def report(event: QueryEvent) -> None:
        nonlocal needs_note
        may_prompt = isinstance(event, TouchNeeded) or (isinstance(event, Signing) and not event.is_in_agent)
        if needs_note and may_prompt:
            needs_note = False
            reporter.progress.warn(
                f"note: this file needs {copy.piece_count + 1} more signatures; "
                "if the key asks for its passphrase each time, load it with ssh-add first"
            )
        reporter.report(event)

    def show_piece(number: int) -> None:
        reporter.show_activity(f"sending piece {number} of {copy.piece_count}" if number else "")

    return PieceSender(lambda: connect(arguments), request, view, copy, report, show_piece)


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
            content = file.read(FILE_BYTES_MAX + 1)
    except OSError as error:
        raise UsageError(f"copy: cannot read {path}: {error.strerror}") from None
    if len(content) > FILE_BYTES_MAX:
        raise UsageError(f"copy: {path} has more than {FILE_BYTES_MAX} bytes, which is the limit")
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
