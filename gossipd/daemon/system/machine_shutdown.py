"""Finds out whether systemd stops only the daemon, or reboots or powers off the machine.

The daemon cannot ask: its user needs D-Bus for that, which may be missing or already stopped. The unit therefore saves
the output of `systemctl list-jobs` before it sends the signal, in the file that GOSSIPD_JOBS names.
"""

from __future__ import annotations

import os
from pathlib import Path

from gossipd.model.members.stops import StopKind

# The last one is the script of docs/deploys.md, which stops the daemon a few seconds before it reboots.
_REBOOT_UNITS = {b"reboot.target", b"kexec.target", b"soft-reboot.target", b"gossipd-reboot.service"}


def stop_kind() -> StopKind:
    """Return the kind of the stop that has begun, or NONE if the signal has not come from the unit."""
    try:
        lines = Path(os.environ["GOSSIPD_JOBS"]).read_bytes().splitlines()
    except (KeyError, OSError):
        return StopKind.NONE
    jobs = [words for line in lines if len(words := line.split()) == 4]  # The ID, the unit, the type and the state.
    starting = {unit for _, unit, job_type, _ in jobs if job_type == b"start"}
    if starting & _REBOOT_UNITS:
        return StopKind.REBOOT
    if b"shutdown.target" in starting:
        return StopKind.POWEROFF
    return StopKind.DAEMON if jobs else StopKind.NONE  # A valid list has at least the daemon's own job.
