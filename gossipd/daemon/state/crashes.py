"""Detects a crash loop, from a file that exists only while a daemon runs or after it has ended unexpectedly.

The file lies next to the snapshot, whose lock also protects it. A daemon writes it at its start, and removes it as soon
as it begins to stop or leave. A daemon that finds the file therefore follows one that crashed, was killed or lost
power. The file holds the Unix times of the recent starts at which that was the case, as a JSON array. A time is
negative if the machine has booted since the start before it, so that gossipd is not to blame.
"""

from __future__ import annotations

import json
import logging
import os
import threading
from contextlib import suppress

import trio

from gossipd.base.boot import booted_at
from gossipd.daemon.engine import Engine
from gossipd.daemon.health.faults import RECURRENCE_WINDOW_S, RECURRENCES_KEPT, Fault, quiet_time_s
from gossipd.daemon.state.files import FILE_MODE, read_small_file, replace_file
from gossipd.daemon.state.snapshot import DISK_WAIT_S
from gossipd.daemon.system.threads import in_thread
from gossipd.model.health.advice import advise, command
from gossipd.model.health.troubles import TroubleCause

SUFFIX = ".running"  # The file's path is that of the snapshot, with this suffix.
RESTARTS_MIN = 2  # This many unexpected restarts within RECURRENCE_WINDOW_S are a crash loop.
CRASH_LOOP = Fault(
    TroubleCause.FLAPPING,
    "",  # This is the same trouble that other members find.
    "gossipd keeps ending unexpectedly and being restarted",
    advise("to find out what ends it, run:", command("journalctl -eu gossipd; journalctl -ek")),
)
RESET_LOOP = Fault(
    TroubleCause.FLAPPING,
    "",
    "the machine keeps losing power or being reset",
    advise("check its power supply, hypervisor and kernel; run:", command("journalctl -e -b -1")),
)

log = logging.getLogger("gossipd.state")


def has_crashed(snapshot_path: str) -> bool:
    """Return True if the previous daemon with this snapshot has ended unexpectedly. Call this before it is recorded."""
    return os.path.exists(snapshot_path + SUFFIX)


class CrashRecord:
    """The file that tells the next daemon how this one has ended. Errors are ignored; the snapshot reports them."""

    def __init__(self, engine: Engine, snapshot_path: str) -> None:
        self._engine = engine
        self._path = snapshot_path + SUFFIX
        self._thread_lock = threading.Lock()  # A cancelled task may leave its thread behind, still writing.
        self._is_removed = False

    async def run(self) -> None:
        """Record this start, report a crash loop if there is one, and remove the record at an orderly end."""
        engine = self._engine
        try:
            with suppress(OSError):
                self._report(await in_thread(self._record_start, engine.wall_time()))
            await engine.life.end_requested.wait()
        finally:
            if engine.life.end_requested.is_set():
                with trio.CancelScope(deadline=trio.current_time() + DISK_WAIT_S, shield=True), suppress(OSError):
                    await in_thread(self._remove)

    def _report(self, restarts: list[float]) -> None:
        """Log that the previous daemon ended unexpectedly if it did, and report a fault if that keeps happening."""
        if not restarts:
            return
        was_reset = restarts[-1] < 0
        alike = [abs(at) for at in restarts if (at < 0) == was_reset]
        how = "with the machine" if was_reset else "unexpectedly"
        log.warning("the previous gossipd process ended %s recent_restarts=%d", how, len(alike))
        if len(alike) >= RESTARTS_MIN:
            fault = RESET_LOOP if was_reset else CRASH_LOOP
            self._engine.faults.report(self, fault, for_s=quiet_time_s(alike), age_s=alike[-1] - alike[0])

    def _record_start(self, wall_time: float) -> list[float]:
        """Write the file, and return the times of the recent unexpected restarts, with this one. Raises OSError."""
        with self._thread_lock:
            previous = read_small_file(self._path)
            restarts = []
            if previous is not None:
                recent = [at for at in _parse(previous) if wall_time - RECURRENCE_WINDOW_S <= abs(at) <= wall_time]
                was_reset = os.stat(self._path).st_mtime < booted_at()
                restarts = sorted([*recent, -wall_time if was_reset else wall_time], key=abs)[-RECURRENCES_KEPT:]
            if not self._is_removed:
                replace_file(self._path, json.dumps(restarts).encode(), FILE_MODE)
            return restarts

    def _remove(self) -> None:
        """Remove the file for good. Raises OSError."""
        with self._thread_lock:
            self._is_removed = True
            os.unlink(self._path)


def _parse(text: bytes) -> list[float]:
    """Return the times in the file's content, or none if it is damaged."""
    try:
        return [float(moment) for moment in json.loads(text)]
    except (ValueError, TypeError, OverflowError, RecursionError):
        return []
