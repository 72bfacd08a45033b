"""Detects a crash loop, from a file that exists only while a daemon runs or after it has ended unexpectedly.

The file lies next to the snapshot, whose lock also protects it. A daemon writes it at its start, and removes it as soon
as it begins to stop or leave. A daemon that finds the file therefore follows one that crashed, was killed or lost
power. The file holds the Unix times of the recent starts at which that was the case, as a JSON array.
"""

from __future__ import annotations

import json
import logging
import os
import threading
from contextlib import suppress

import trio

from gossipd.daemon.engine import Engine
from gossipd.daemon.health.faults import RECURRENCE_WINDOW_S, RECURRENCES_KEPT, Fault, quiet_time_s
from gossipd.daemon.state.files import read_small_file, replace_file
from gossipd.daemon.state.snapshot import DISK_WAIT_S
from gossipd.daemon.system.threads import in_thread
from gossipd.model.advice import advise, command
from gossipd.model.troubles import TroubleCause

SUFFIX = ".running"  # The file's path is that of the snapshot, with this suffix.
RESTARTS_MIN = 2  # This many unexpected restarts within RECURRENCE_WINDOW_S are a crash loop.
CRASH_LOOP = Fault(
    TroubleCause.FLAPPING,
    "gossipd keeps ending unexpectedly and being restarted",
    advise("to find out what ends it, run:", command("journalctl -eu gossipd; journalctl -ek")),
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
                self._report(await in_thread(self._record_start, engine.wall(engine.clock())))
            await engine.life.end_requested.wait()
        finally:
            if engine.life.end_requested.is_set():
                with trio.CancelScope(deadline=trio.current_time() + DISK_WAIT_S, shield=True), suppress(OSError):
                    await in_thread(self._remove)

    def _report(self, restarts: list[float]) -> None:
        """Log that the previous daemon ended unexpectedly if it did, and report a fault if that keeps happening."""
        if restarts:
            log.warning("the previous gossipd process ended unexpectedly recent_restarts=%d", len(restarts))
        if len(restarts) >= RESTARTS_MIN:
            self._engine.faults.report(self, CRASH_LOOP, for_s=quiet_time_s(restarts))

    def _record_start(self, wall_time: float) -> list[float]:
        """Write the file, and return the times of the recent unexpected restarts, with this one. Raises OSError."""
        with self._thread_lock:
            previous = read_small_file(self._path)
            restarts = []
            if previous is not None:
                recent = [at for at in _parse(previous) if wall_time - RECURRENCE_WINDOW_S <= at <= wall_time]
                restarts = sorted([*recent, wall_time])[-RECURRENCES_KEPT:]
            if not self._is_removed:
                replace_file(self._path, json.dumps(restarts).encode(), 0o600)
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
