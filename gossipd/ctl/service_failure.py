"""Asks systemd for the state of gossipd.service, and the journal why it has failed."""

from __future__ import annotations

import os
from subprocess import run

from gossipd.ctl.journal import NO_ACCESS, decode_field, may_read_system_journal, read_entries
from gossipd.ctl.text.output import CommandFailed, Exit

LINES_MAX = 10  # how many journal lines are quoted at most
RECENT_S = 5.0  # only errors logged within this time before the process exited count as its cause
ERROR_PRIORITY = 3  # syslog's LOG_ERR
_PROPERTIES = "Result,ExecMainPID,ExecMainStatus,ExecMainExitTimestampMonotonic"


def unit_properties(names: str) -> dict[str, str]:
    """Return the properties of gossipd.service with these comma-separated names, or nothing if systemd does not run."""
    try:
        shown = run(["systemctl", "show", f"--property={names}", "gossipd"], capture_output=True)
    except OSError:
        return {}
    return dict(line.partition("=")[::2] for line in os.fsdecode(shown.stdout).splitlines())


def service_failure() -> CommandFailed | None:
    """Return an error that says why the service's last process failed, or None if it did not or there is no systemd."""
    unit = unit_properties(_PROPERTIES)
    if unit.get("Result", "success") == "success":
        return None
    if lines := _last_errors(unit["ExecMainPID"], int(unit["ExecMainExitTimestampMonotonic"]) / 1e6):
        if any(line.endswith(":") for line in lines):  # Commands to choose from must not be joined into one.
            return CommandFailed(Exit.UNREACHABLE, f"gossipd has failed: {lines[0]}; see:", "journalctl -eu gossipd")
        return CommandFailed(Exit.UNREACHABLE, f"gossipd has failed: {'; '.join(lines)}")
    text = f"gossipd has failed ({unit['Result']}, status {unit['ExecMainStatus']})"
    if not may_read_system_journal():
        return CommandFailed(Exit.UNREACHABLE, f"{text}; {NO_ACCESS}")
    return CommandFailed(Exit.UNREACHABLE, f"{text}; see:", "journalctl -u gossipd")


def _last_errors(pid: str, exited_at: float) -> list[str]:
    """Return the errors that the process `pid` logged just before it exited, oldest first.

    `exited_at` is in seconds since boot. The list is empty if the journal cannot be read.
    """
    options = ["--quiet", "--boot", "--reverse", f"--lines={LINES_MAX}", f"--priority={ERROR_PRIORITY}", f"_PID={pid}"]
    try:
        return [
            decode_field(entry["MESSAGE"]).removeprefix("gossipd: ")
            for entry in read_entries(options, silent=True)
            if int(entry["__MONOTONIC_TIMESTAMP"]) / 1e6 > exited_at - RECENT_S
        ][::-1]
    except (FileNotFoundError, ValueError):
        return []
