"""Moves the full runs of Python's garbage collector to quiet moments.

Among 5,000 members, such a run takes up to 80 ms. Allocations trigger it, so it would lengthen the steps that are the
longest already. Python still decides whether a run is worthwhile, and starts one itself if no quiet moment comes.
"""

from __future__ import annotations

import gc
from time import thread_time

import trio

INTERVAL_S = 2.0
QUIET_S = 0.02
QUIET_SHARE = 0.2  # The loop is quiet if it has used less than this share of the CPU for QUIET_S.
DEFERRED_MAX = 100  # A full run waits for at most this many runs of the middle generation.
_THRESHOLDS = gc.get_threshold()


async def collect_when_quiet() -> None:
    try:
        while True:
            count = gc.get_count()[2]
            gc.set_threshold(*_THRESHOLDS[:2], count + DEFERRED_MAX)
            await _wait_for_quiet_after(count)
            gc.set_threshold(1, *_THRESHOLDS[1:])
            _ = [set[int]() for _ in range(3)]  # With that threshold, these allocations start the collector.
    finally:
        gc.set_threshold(*_THRESHOLDS)


async def _wait_for_quiet_after(count: int) -> None:
    """Wait until the collector has left `count` behind, and the loop is quiet."""
    while True:
        await trio.sleep(INTERVAL_S)
        if gc.get_count()[2] < count:  # A full run has happened, from which the limit counts anew.
            return
        if gc.get_count()[2] > count:
            before = thread_time()
            await trio.sleep(QUIET_S)
            if thread_time() - before < QUIET_SHARE * QUIET_S:
                return
