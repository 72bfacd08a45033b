"""A daemon notices that its predecessors keep ending unexpectedly."""

from __future__ import annotations

import json
import os
from pathlib import Path

import pytest
import trio

from gossipd.daemon.health.faults import QUIET_MIN_S, RECURRENCE_WINDOW_S, RECURRENCES_KEPT
from gossipd.daemon.state import crashes
from gossipd.daemon.state.crashes import SUFFIX, CrashRecord
from gossipd.daemon.state.files import SMALL_FILE_BYTES_MAX
from gossipd.daemon.state.snapshot import DISK_WAIT_S
from tests.support.virtual import call_without_thread, in_virtual_time
from tests.unit.daemon.handlers.support import an_engine


@pytest.fixture(autouse=True)
def without_threads(monkeypatch):
    monkeypatch.setattr(crashes, "in_thread", call_without_thread)


async def run_daemon(directory: Path, for_s: int, *, orderly: bool = False, clock_offset_s: float = 0.0) -> int:
    """Run a daemon's record for `for_s`, and return for how many seconds the daemon reported a crash loop."""
    engine, reported_s = an_engine(), 0
    engine.wall = lambda now: now + clock_offset_s
    async with trio.open_nursery() as nursery:
        nursery.start_soon(CrashRecord(engine, str(directory / "snapshot")).run)
        for _ in range(for_s):
            await trio.sleep(0.5)
            reported_s += [trouble.cause for trouble in engine.faults.troubles()] == ["flapping"]
            await trio.sleep(0.5)
        if orderly:
            engine.life.stop()
        nursery.cancel_scope.cancel()
    return reported_s


@pytest.mark.parametrize(
    ("lives_s", "reported_s"),
    [([5], 0), ([5, 5], QUIET_MIN_S), ([900, 40, 5], 80), ([5, int(RECURRENCE_WINDOW_S) + 1], 0)],
)
@in_virtual_time
async def test_two_recent_crashes_are_reported_until_the_daemon_has_run_for_a_while(tmp_path, lives_s, reported_s):
    for life_s in lives_s:
        await run_daemon(tmp_path, life_s)
    assert await run_daemon(tmp_path, 100) == reported_s


@in_virtual_time
async def test_orderly_restarts_never_count_and_leave_no_file(tmp_path, caplog):
    assert [await run_daemon(tmp_path, 2, orderly=True) for _ in range(4)] == [0] * 4
    assert not [*tmp_path.iterdir()] and not caplog.text


@in_virtual_time
async def test_restarts_that_lie_in_the_future_are_ignored(tmp_path):
    for _ in range(3):
        await run_daemon(tmp_path, 2, clock_offset_s=1000)
    assert await run_daemon(tmp_path, 2) == 0


@pytest.mark.parametrize(
    "text", ["", "7", '["x"]', "[NaN]", f"[{10**400}]", "[" * 5000, " " * (SMALL_FILE_BYTES_MAX + 1)], ids=len
)
@in_virtual_time
async def test_a_damaged_record_is_no_crash_loop(tmp_path, text):
    (tmp_path / f"snapshot{SUFFIX}").write_text(text)
    assert await run_daemon(tmp_path, 2, orderly=True) == 0 and not [*tmp_path.iterdir()]


@in_virtual_time
async def test_a_record_that_cannot_be_written_is_ignored(tmp_path):
    assert [await run_daemon(tmp_path / "missing", 2, orderly=orderly) for orderly in (False, False, True)] == [0] * 3


@in_virtual_time
async def test_the_private_record_keeps_the_latest_restarts_in_order_and_each_is_logged(tmp_path, caplog):
    path = tmp_path / "snapshot.running"
    await run_daemon(tmp_path, 1)
    await run_daemon(tmp_path, 1)
    assert (path.read_text(), path.stat().st_mode & 0o777) == ("[1.0]", 0o600)
    assert caplog.messages == ["the previous gossipd process ended unexpectedly recent_restarts=1"]
    earlier = [1 - age / 10 for age in range(RECURRENCES_KEPT)]
    path.write_text(json.dumps(earlier))
    await run_daemon(tmp_path, 1)
    assert json.loads(path.read_text()) == [*sorted(earlier)[1:], 2.0]


@pytest.mark.parametrize(("disk_s", "left"), [(DISK_WAIT_S / 2, []), (1000, ["snapshot.running"])])
@in_virtual_time
async def test_a_stop_waits_only_briefly_for_the_removal_of_the_record(tmp_path, monkeypatch, disk_s, left):
    async def slowly(work, *arguments):
        await trio.sleep(disk_s)
        return work(*arguments)

    (tmp_path / "snapshot.running").write_text("[]")
    monkeypatch.setattr(crashes, "in_thread", slowly)
    await run_daemon(tmp_path, 1, orderly=True)
    assert (trio.current_time(), [path.name for path in tmp_path.iterdir()]) == (1 + min(disk_s, DISK_WAIT_S), left)


@in_virtual_time
async def test_a_write_that_runs_after_an_orderly_end_leaves_no_record(tmp_path, monkeypatch):
    async def hang_first(work, *arguments):
        monkeypatch.setattr(crashes, "in_thread", call_without_thread)
        abandoned.append(lambda: work(*arguments))
        await trio.sleep_forever()

    abandoned = []
    monkeypatch.setattr(crashes, "in_thread", hang_first)
    await run_daemon(tmp_path, 1, orderly=True)
    abandoned.pop()()
    assert not [*tmp_path.iterdir()]


@pytest.mark.parametrize(
    ("ends", "faults"), [("pp", [crashes.RESET_LOOP]), ("pc", []), ("cp", []), ("cpc", [crashes.CRASH_LOOP])]
)
@in_virtual_time
async def test_power_cuts_and_crashes_are_counted_apart(tmp_path, ends, faults):
    for end in ends:
        await run_daemon(tmp_path, 1)
        if end == "p":
            os.utime(tmp_path / "snapshot.running", (0, 0))
    engine = an_engine()
    engine.wall = float
    with trio.move_on_after(1):
        await CrashRecord(engine, str(tmp_path / "snapshot")).run()
    assert [(one.reason, one.since) for one in engine.faults.troubles()] == [(fault.reason, 1) for fault in faults]
