"""Puts a script that begins with #! into a temporary file, from which its interpreter reads it."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager
from shlex import join
from tempfile import TemporaryDirectory
from textwrap import dedent

from gossipd.base.text import to_bytes
from gossipd.daemon.handlers.launch.user import User
from gossipd.model.commands.shell import interpreter_of

MEMORY_DIRECTORY = "/dev/shm"  # A check of the disks must run although they are full.


@contextmanager
def interpreter_command(script: str, user: User | None) -> Iterator[str]:
    """Supply a command for /bin/sh that runs the script with its interpreter. Raises OSError.

    Only `user` can read the file. It has a directory to itself, because Python imports the files next to a script.
    """
    parent = MEMORY_DIRECTORY if os.access(MEMORY_DIRECTORY, os.W_OK) else None
    with TemporaryDirectory(dir=parent, ignore_cleanup_errors=True) as directory:
        path = f"{directory}/run"
        with open(path, "wb") as file:
            os.fchmod(file.fileno(), 0o700)
            os.fchown(file.fileno(), user.uid if user else -1, -1)
            file.write(to_bytes(dedent(script).lstrip() if script[0].isspace() else script))
        os.chmod(directory, 0o755)
        yield f"exec {join([*interpreter_of(script), path])}"
