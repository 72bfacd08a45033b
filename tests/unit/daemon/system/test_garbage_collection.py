"""When full runs of the garbage collector happen. Each case has its own process, because they depend on the heap."""

from __future__ import annotations

import gc
import subprocess
import sys

import pytest

from gossipd.daemon.system.garbage import DEFERRED_MAX
from tests.support.paths import ROOT
from tests.support.require import need

PROGRAM = """
import gc, itertools, trio, trio.testing
from gossipd.daemon.system import garbage

garbage.thread_time = itertools.count(0, {cpu_s}).__next__

async def main():
    gc.freeze()
    gc.collect()
    before = gc.get_stats()[2]["collections"]
    async with trio.open_nursery() as nursery:
        nursery.start_soon(garbage.collect_when_quiet)
        await trio.sleep(1)
        young, middle, _ = gc.get_threshold()
        kept = [[] for _ in range({runs} * (young + 1) * (middle + 2))]
        print(gc.get_stats()[2]["collections"] - before)
        await trio.sleep(10)
        print(gc.get_stats()[2]["collections"] - before)
        nursery.cancel_scope.cancel()

trio.run(main, clock=trio.testing.MockClock(autojump_threshold=0))
"""


@pytest.mark.parametrize(("runs", "cpu_s", "expected"), [(20, 0, "0 1"), (20, 1, "0 0"), (DEFERRED_MAX + 3, 1, "1 1")])
def test_a_full_run_waits_for_a_quiet_moment_but_not_forever(runs, cpu_s, expected):
    need(gc.get_threshold()[2] > 0, "full garbage collections: the collector of this Python is incremental")
    program = PROGRAM.format(runs=runs, cpu_s=cpu_s)
    assert subprocess.check_output([sys.executable, "-c", program], cwd=ROOT, text=True).split() == expected.split()
