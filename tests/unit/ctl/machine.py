"""Scripts in place of journalctl and systemctl, on a PATH that has no other program."""

from __future__ import annotations

import json
import shlex
from pathlib import Path


class FakeMachine:
    """The programs in `directory`. A program does not exist until `install` creates it."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        directory.mkdir()

    def install(self, name: str, *lines: str, then: str = "") -> None:
        """Create a program that prints `lines` and then runs the shell command `then`."""
        program = self.directory / name
        printing = "".join(f"printf '%s\\n' {shlex.quote(line)}\n" for line in lines)
        program.write_text(f'#!/bin/sh\necho "$@" >> "$0.calls"\n{printing}{then}\n')
        program.chmod(0o755)

    def journal(self, *entries: dict[str, object], then: str = "") -> None:
        """Install a journalctl that prints `entries`, whatever its options are."""
        self.install("journalctl", *map(json.dumps, entries), then=then)

    def calls(self, name: str) -> list[list[str]]:
        """Return the arguments of each run of a program so far."""
        log = self.directory / f"{name}.calls"
        return [line.split() for line in log.read_text().splitlines()] if log.exists() else []
