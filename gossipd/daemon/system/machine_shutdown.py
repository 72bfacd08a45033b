"""Finds out whether a shutdown lies ahead, and whether systemd stops only the daemon or the whole machine.

The daemon cannot ask: its user needs D-Bus for that, which may be missing or already stopped. The unit therefore saves
the output of `systemctl list-jobs` before it sends the signal, in the file that GOSSIPD_JOBS names. It appends
when timers.target was stopped, which a shutdown does at once because no unit is ordered after it.

Before that signal, two files announce a shutdown: logind's schedule, and the marker of gossipd-shutdown.service.
"""

from __future__ import annotations

import os
import re
import time
from pathlib import Path

from gossipd.model.members.shutdowns import NO_SHUTDOWN, Shutdown, ShutdownState
from gossipd.model.members.stops import StopKind

_REBOOT_UNITS = {b"reboot.target", b"kexec.target", b"soft-reboot.target"}
SHUTDOWN_AGE_MAX_S = 300.0  # An earlier stop of timers.target had another cause.
SCHEDULE_PATH = "/run/systemd/shutdown/scheduled"  # It exists from `shutdown +1` until the end, or until `shutdown -c`.
QUEUED_PATH = "/run/gossipd.shutdown"  # This must match systemd/gossipd-shutdown.service.


def pending_shutdown() -> Shutdown:
    """Return what lies ahead of this machine. The files are in memory, so reading them does not block."""
    if os.path.exists(QUEUED_PATH):
        return Shutdown(ShutdownState.QUEUED)
    try:
        version = os.stat(SCHEDULE_PATH).st_mtime_ns
    except OSError:
        return NO_SHUTDOWN
    try:
        schedule = Path(SCHEDULE_PATH).read_bytes()
    except OSError:
        schedule = b""
    # Only some versions of logind mark the mere warning of `shutdown -k`. The others remove the file when it is due.
    if re.search(rb"(?m)^MODE=dry-", schedule):
        return NO_SHUTDOWN
    due = re.search(rb"(?m)^USEC=(\d{1,11})\d{6}$", schedule)
    return Shutdown(ShutdownState.SCHEDULED, int(due[1]) if due else 0, max(version, 0))


def stop_kind() -> StopKind:
    """Return the kind of the stop that has begun, or NONE if the signal has not come from the unit."""
    lines = _read_jobs().splitlines()
    jobs = [words for line in lines if len(words := line.split()) == 4]  # The ID, the unit, the type and the state.
    starting = {unit for _, unit, job_type, _ in jobs if job_type == b"start"}
    if starting & _REBOOT_UNITS:
        return StopKind.REBOOT
    if b"shutdown.target" in starting:
        return StopKind.POWEROFF
    return StopKind.DAEMON if jobs else StopKind.NONE  # A valid list has at least the daemon's own job.


def is_shutting_down() -> bool:
    """Return True if the daemon is being stopped for a reboot or a poweroff."""
    return stop_kind() in (StopKind.REBOOT, StopKind.POWEROFF)


def is_restarting() -> bool:
    """Return True if systemd is stopping the daemon to start it again, and keeps its sockets open meanwhile."""
    return bool(re.search(rb"(?m)^ *\d+ +gossipd\.service +restart ", _read_jobs()))


def shutdown_began_at() -> float:
    """Return the `time.monotonic` at which the shutdown began, or the present if that is unknown."""
    now = time.monotonic()
    match = re.search(rb"(?m)^ActiveExitTimestampMonotonic=([1-9]\d{0,19})$", _read_jobs())
    began_at = int(match[1]) / 1e6 if match else now
    return began_at if now - SHUTDOWN_AGE_MAX_S <= began_at <= now else now


def _read_jobs() -> bytes:
    try:
        return Path(os.environ["GOSSIPD_JOBS"]).read_bytes()
    except (KeyError, OSError):
        return b""
