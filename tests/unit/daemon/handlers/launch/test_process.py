"""Real child processes. Where a test needs a timeout to expire, it moves the clock once the script is ready."""

from __future__ import annotations

import fcntl
import functools
import os
import signal
import sys
from collections.abc import Callable
from math import inf

import pytest
import trio
import trio.testing

from gossipd.daemon.handlers.launch import process, termination
from gossipd.daemon.handlers.launch.process import (
    EOF_GRACE_S,
    FLOOD_BYTES,
    FLOOD_PAUSE_S,
    OUTPUT_BYTES_MAX,
    READ_BYTES,
    ProcessResult,
    ScriptProcess,
)
from tests.support.virtual import in_real_time, until
from tests.unit.daemon.handlers.support import alive, until_exists

ENVIRONMENT = dict(os.environb)
TIMEOUT_S = 1000.0


def with_movable_clock(test):
    """Run an async test under a clock that advances in real time, and that `jump` can move forward.

    The grace period before SIGKILL is extended, so that it ends only through a jump.
    """

    @functools.wraps(test)
    def run_test(*args, **kwargs):
        clock = trio.testing.MockClock(rate=1.0)
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(process, "TERM_GRACE_S", TIMEOUT_S)
            trio.run(functools.partial(test, *args, **kwargs), clock=clock, strict_exception_groups=True)

    return run_test


async def jump(seconds: float) -> None:
    await trio.testing.wait_all_tasks_blocked()
    trio.lowlevel.current_clock().jump(seconds)
    await trio.testing.wait_all_tasks_blocked()


async def run(script: str, stdin: bytes = b"", timeout_s: float = TIMEOUT_S) -> ProcessResult:
    return await ScriptProcess(script, ENVIRONMENT, stdin).finish(timeout_s, lambda: None)


async def run_until_timeout(script: str, is_ready: Callable[[], object]) -> ProcessResult:
    """Run a script, and let its timeout expire as soon as `is_ready` returns True."""

    async def expire() -> None:
        await until(is_ready)
        await jump(TIMEOUT_S)  # This passes the point at which the script is close to its timeout.
        await jump(TIMEOUT_S / 4)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(expire)
        return await run(script)


@in_real_time
async def test_the_output_has_both_streams_in_order_and_the_status_is_the_scripts():
    result = await run("echo out; echo err >&2; cat; exit 3", b"in\n")
    assert (result.status, result.output, result.timed_out) == (3, b"out\nerr\nin\n", False)
    assert result.describe() == "status=3"


@in_real_time
async def test_a_script_has_its_own_process_group_and_default_signals():
    result = await run("cut -d' ' -f1,5 /proc/$$/stat; kill -PIPE $$; echo survived")
    pid, group = result.output.split()
    assert pid == group and result.describe() == "signal=SIGPIPE"


@pytest.mark.parametrize(
    ("content", "mode", "status"),
    [("#!/bin/sh\nexit 4\n", 0o755, 4), ("exit 5\n", 0o755, 5), ("#!/bin/sh\n", 0o644, 126), (None, 0, 127)],
)
@in_real_time
async def test_a_script_file_has_the_exit_status_that_the_shell_reports(tmp_path, content, mode, status):
    path = tmp_path / "script.sh"
    if content is not None:
        path.write_text(content)
        path.chmod(mode)
    assert (await run(str(path))).status == status


@in_real_time
async def test_a_script_gets_exactly_the_given_environment_and_no_other_descriptors():
    with open("/dev/null") as ours:
        result = await run(f"ls -l /proc/self/fd/{ours.fileno()}; true")
        assert b"/dev/null" not in result.output
    environment = await ScriptProcess("exec env", {b"X": b"\xff\t\n"}, b"").finish(TIMEOUT_S, lambda: None)
    assert environment.output.replace(b"PWD=" + os.getcwdb() + b"\n", b"") == b"X=\xff\t\n\n"


@pytest.mark.parametrize("script", ["exit 0", "exec <&-; sleep 0.05", "head -c 10"])
@in_real_time
async def test_a_script_need_not_read_its_input(script):
    assert (await run(script, b"x" * 1_000_000)).status == 0


@in_real_time
async def test_a_large_input_arrives_completely_while_output_flows():
    result = await run("tee /dev/stderr | wc -c", b"y" * 3_000_000)
    assert result.output.endswith(b"y3000000\n")


@in_real_time
async def test_the_end_of_the_output_is_kept():
    result = await run("seq 1 100000")
    assert len(result.output) == OUTPUT_BYTES_MAX and result.output.endswith(b"\n99999\n100000\n")
    assert result.left_out == sum(len(f"{number}\n") for number in range(1, 100001)) - OUTPUT_BYTES_MAX
    exact = await run(f"head -c {OUTPUT_BYTES_MAX} /dev/zero")
    assert (exact.output, exact.left_out) == (bytes(OUTPUT_BYTES_MAX), 0)


@in_real_time
async def test_a_background_process_that_holds_the_output_open_is_neither_awaited_nor_killed(monkeypatch):
    assert EOF_GRACE_S < 1.0
    monkeypatch.setattr(process, "EOF_GRACE_S", 0.1)
    result = await run("sleep 300 & echo $!")
    assert alive(int(result.output))
    os.kill(int(result.output), signal.SIGKILL)
    assert result.succeeded and result.duration_s >= 0.1


@in_real_time
async def test_a_script_that_closes_its_output_early_is_awaited():
    result = await run("exec >&- 2>&-; sleep 0.1; exit 4")
    assert result.status == 4 and result.duration_s >= 0.1


@with_movable_clock
async def test_a_timeout_sends_term_to_the_whole_group_and_then_kill(tmp_path):
    ready, got_term = tmp_path / "ready", tmp_path / "term"
    script = f"trap ': >{got_term}' TERM; (trap '' TERM; : >{ready}; sleep 30; true) & echo $!; wait; wait"

    async def end_the_grace_period() -> None:
        while not got_term.exists():  # The time limit of `until` would not survive the jumps.
            await trio.sleep(0.01)
        await jump(TIMEOUT_S)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(end_the_grace_period)
        result = await run_until_timeout(script, ready.exists)
    assert result.timed_out and result.describe() == "signal=SIGKILL" and got_term.exists()
    await until(lambda: not alive(int(result.output)))


@with_movable_clock
async def test_a_script_that_exits_on_term_keeps_its_status_and_output(tmp_path):
    ready = tmp_path / "ready"
    result = await run_until_timeout(f"trap 'echo bye; exit 5' TERM; (: >{ready}; exec sleep 30) & wait", ready.exists)
    assert (result.timed_out, result.status, result.output) == (True, 5, b"bye\n")
    assert result.duration_s < 2 * TIMEOUT_S, "the grace period was not used up"


@with_movable_clock
async def test_a_program_that_has_closed_its_output_may_clean_up_after_the_shell_has_died(tmp_path):
    program, ready, cleaned = tmp_path / "program", tmp_path / "ready", tmp_path / "cleaned"
    program.write_text(
        f"#!{sys.executable} -S\nimport os, signal, time\n"
        "signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])\nos.close(1); os.close(2)\n"
        f"os.mkdir('{ready}')\nsignal.sigwait([signal.SIGTERM])\ntime.sleep(0.1)\nos.mkdir('{cleaned}')\n"
    )
    program.chmod(0o755)
    result = await run_until_timeout(str(program), ready.exists)
    assert result.timed_out and cleaned.exists()


@with_movable_clock
async def test_a_script_is_reported_once_when_it_has_used_three_quarters_of_its_timeout(tmp_path):
    reports = []
    child = ScriptProcess(until_exists(tmp_path / "go"), ENVIRONMENT, b"")
    async with trio.open_nursery() as nursery:
        nursery.start_soon(child.finish, TIMEOUT_S, lambda: reports.append("close"))
        await jump(0.7 * TIMEOUT_S)
        assert not reports
        await jump(0.06 * TIMEOUT_S)
        await jump(0.2 * TIMEOUT_S)
        assert reports == ["close"] and alive(child.pid)
        await jump(0.06 * TIMEOUT_S)
        await until(lambda: not alive(child.pid))


@in_real_time
async def test_a_cancellation_after_the_exit_does_not_discard_the_result(tmp_path, monkeypatch):
    monkeypatch.setattr(process, "EOF_GRACE_S", inf)
    child = ScriptProcess(f"({until_exists(tmp_path / 'go')}) & exit 3", ENVIRONMENT, b"")
    results = []

    async def finish() -> None:
        results.append(await child.finish(TIMEOUT_S, lambda: None))

    async with trio.open_nursery() as nursery:
        nursery.start_soon(finish)
        await until(child.has_ended_by_itself)
        nursery.cancel_scope.cancel()
        (tmp_path / "go").touch()
    assert [(result.status, result.timed_out) for result in results] == [(3, False)]


@in_real_time
async def test_no_descriptor_or_zombie_remains_after_children_that_ended_or_could_not_start():
    before = sorted(os.listdir("/proc/self/fd"))
    await run("true", b"x" * 100_000)
    await run("exec sleep 30", b"x" * 100_000, timeout_s=0.05)
    for environment in ({b"A": b"\0"}, {b"A": b"x" * 10_000_000}):
        with pytest.raises((ValueError, OSError)):
            ScriptProcess("true", environment, b"x" * 100_000)
    assert sorted(os.listdir("/proc/self/fd")) == before
    with pytest.raises(ChildProcessError):
        os.waitpid(-1, os.WNOHANG)


@in_real_time
async def test_a_flood_of_output_is_read_at_a_limited_rate():
    reads = 100
    result = await run(f"yes | head -c {FLOOD_BYTES + reads * READ_BYTES}")
    assert result.output == b"y\n" * (OUTPUT_BYTES_MAX // 2)
    assert result.duration_s >= reads * FLOOD_PAUSE_S >= 0.2


@pytest.mark.parametrize(
    ("status", "timed_out", "expected"),
    [(-15, False, True), (-2, False, True), (143, False, True), (130, False, True)]
    + [(-15, True, False), (-9, False, False), (15, False, False), (2, False, False), (0, False, False)],
)
def test_only_term_and_int_from_outside_count_as_stop_signals(status, timed_out, expected):
    assert ProcessResult(status, b"", 1.0, timed_out).killed_by_stop_signal == expected


@in_real_time
async def test_a_program_named_by_its_path_reports_the_signal_that_killed_it(tmp_path):
    program = tmp_path / "program"
    program.write_text("#!/bin/sh\ncat /proc/$PPID/comm\nkill -KILL $$\n")
    program.chmod(0o755)
    result = await run(str(program))
    assert (result.status, result.output) == (-signal.SIGKILL, b"script-reaper\n")
    missing = await run(str(tmp_path / "missing"))
    assert missing.status == 127 and b"missing: not found" in missing.output


@pytest.mark.parametrize(
    ("status", "timed_out", "succeeded", "description"),
    [(0, False, True, "status=0"), (0, True, False, "status=0"), (-9, False, False, "signal=SIGKILL")]
    + [(-40, False, False, "signal=40")],
)
def test_only_status_0_within_the_timeout_is_a_success(status, timed_out, succeeded, description):
    result = ProcessResult(status, b"", 1.0, timed_out)
    assert (result.succeeded, result.describe()) == (succeeded, description)


def test_a_cut_keeps_the_end_of_the_output_and_counts_what_it_leaves_out():
    result = ProcessResult(3, b"abcde", 1.0, False, left_out=10)
    assert result.cut_to(2) == ProcessResult(3, b"de", 1.0, False, left_out=13)
    assert result.cut_to(5) == result.cut_to(6) == result


@in_real_time
async def test_a_script_does_not_inherit_that_python_ignores_the_signal_for_a_file_that_is_too_large():
    assert (await run("ulimit -c 0; kill -XFSZ $$; echo survived")).describe() == "signal=SIGXFSZ"


@in_real_time
async def test_a_script_gets_its_input_even_if_its_pipe_may_not_grow(monkeypatch):
    def refuse(*arguments: object) -> None:
        raise PermissionError

    monkeypatch.setattr(fcntl, "fcntl", refuse)
    assert int((await run("wc -c", bytes(100_000))).output) == 100_000


@in_real_time
async def test_a_cancelled_script_is_killed_and_collected_before_the_cancellation_goes_on():
    child = ScriptProcess("trap '' TERM; exec sleep 30", ENVIRONMENT, b"")
    with trio.CancelScope() as scope, pytest.MonkeyPatch.context() as patch:
        patch.setattr(process, "TERM_GRACE_S", 0.0)
        patch.setattr(process, "KILL_GRACE_S", TIMEOUT_S)
        scope.cancel()
        await child.finish(TIMEOUT_S, lambda: None)
    assert scope.cancelled_caught and not os.path.exists(f"/proc/{child.pid}")


@in_real_time
async def test_a_script_that_may_not_be_signalled_is_abandoned_and_counts_as_killed(monkeypatch):
    def refuse(group: int, number: int) -> None:
        raise PermissionError

    monkeypatch.setattr(os, "killpg", refuse)
    monkeypatch.setattr(process, "TERM_GRACE_S", 0.0)
    monkeypatch.setattr(termination, "KILL_GRACE_S", 0.0)
    child = ScriptProcess("exec sleep 30", ENVIRONMENT, b"")
    try:
        result = await child.finish(0.0, lambda: None)
    finally:
        os.kill(child.pid, signal.SIGKILL)
    assert (result.status, result.timed_out) == (-signal.SIGKILL, True)


@in_real_time
async def test_the_input_is_released_once_it_is_written():
    stdin = bytearray(b"input")
    script = ScriptProcess("cat", ENVIRONMENT, stdin)
    stdin.clear()  # This raises BufferError while a view of it exists.
    assert (await script.finish(TIMEOUT_S, lambda: None)).output == b"input"
