"""Runs gossipd, and records the long iterations of its event loop: `python -m tests.bench.pauses FILE FLAGS...`.

Each line of FILE has the monotonic time at which an iteration ended, the CPU time that the process used during it, and
its duration, all in seconds. Other programs hardly affect the CPU time. SIGUSR2 causes a full garbage collection.
"""

from __future__ import annotations

import gc
import os
import runpy
import signal
import sys
import time
from functools import partial

import trio

RECORDED_S = 0.001  # Shorter iterations are not recorded.


class PauseRecorder(trio.abc.Instrument):
    """Measures from the end of each wait for I/O to the start of the next, once the daemon serves its peers."""

    def __init__(self, path: str) -> None:
        self._file = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_APPEND)
        self._is_serving = False
        self._started: tuple[float, float] | None = None
        self._collection_requested = False

    def request_collection(self, *signal_arguments: object) -> None:
        self._collection_requested = True

    def task_spawned(self, task: trio.lowlevel.Task) -> None:
        self._is_serving = self._is_serving or task.name.endswith("run_transport")

    def after_io_wait(self, timeout: float) -> None:
        if self._is_serving:
            self._started = time.process_time(), time.monotonic()
        if self._collection_requested:
            self._collection_requested = False
            gc.collect()

    def before_io_wait(self, timeout: float) -> None:
        now = time.monotonic()
        if self._started is not None and now - self._started[1] >= RECORDED_S:
            os.write(self._file, f"{now} {time.process_time() - self._started[0]} {now - self._started[1]}\n".encode())


if __name__ == "__main__":
    recorder = PauseRecorder(sys.argv.pop(1))
    signal.signal(signal.SIGUSR2, recorder.request_collection)
    trio.run = partial(trio.run, instruments=[recorder])
    runpy.run_module("gossipd", run_name="__main__", alter_sys=True)
