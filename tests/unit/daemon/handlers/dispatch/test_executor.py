"""How the executor counts and logs a run. test_dispatcher.py covers the order of runs."""

from __future__ import annotations

import logging

import pytest
import trio

from gossipd.daemon.handlers.dispatch.executor import Executor
from gossipd.daemon.handlers.launch.process import not_run
from gossipd.daemon.handlers.launch.user import HandlerError
from gossipd.daemon.handlers.service.protocol import ServiceStopped
from gossipd.daemon.handlers.signatures.claim import missing_signature
from tests.support.virtual import in_virtual_time
from tests.unit.daemon.handlers.support import FakeLauncher, Script, an_engine, query, table, user


@pytest.fixture(autouse=True)
def at_debug_level(caplog):
    caplog.set_level(logging.DEBUG, "gossipd")


async def run(executor: Executor):
    handler = table("x", timeout_s=10)
    return await executor.run(handler, user("deploy"), executor.enqueue(handler, []))


@pytest.mark.parametrize(
    ("script", "status", "counters", "level", "words"),
    [
        (Script(), 0, [], "DEBUG", "done"),
        (Script(status=3), 3, ["failures"], "WARNING", "failed"),
        (Script(duration_s=11), -15, ["timeouts"], "WARNING", "timed out"),
        (Script(error=HandlerError("lost")), 127, ["failures"], "WARNING", "failed"),
        (Script(error=ServiceStopped()), 127, [], "INFO", "cancelled because gossipd-handlers.service is stopping"),
    ],
)
@in_virtual_time
async def test_each_way_to_end_has_its_counter_and_its_log_line(caplog, script, status, counters, level, words):
    engine = an_engine()
    result = await run(Executor(engine, FakeLauncher(x=script), trio.lowlevel.checkpoint))
    assert result.status == status
    counted = {name: count for name, count in engine.counters.items() if count}
    assert counted == {f"handler {name}": 1 for name in ("runs", *counters)}
    assert caplog.records[-1].levelname == level
    assert caplog.messages[-1].startswith(f"handler {words} script='x' event=user:deploy ltime=1")


@pytest.mark.parametrize(
    ("error", "reason", "line"),
    [(HandlerError("no user"), "no user", "handler not started"), (KeyError(), "internal error", "internal error")],
)
@in_virtual_time
async def test_a_script_that_cannot_start_gives_a_failed_result_with_the_reason(caplog, error, reason, line):
    class Broken(FakeLauncher):
        async def start(self, *arguments):
            raise error

    assert await run(Executor(an_engine(), Broken(), trio.lowlevel.checkpoint)) == not_run(reason)
    assert caplog.messages[0].startswith(line)


@pytest.mark.parametrize(
    ("outlives_daemon", "save", "summary"),
    [
        (False, trio.lowlevel.checkpoint, "skipped because gossipd is stopping count=2"),
        (False, trio.sleep_forever, "skipped because gossipd is stopping count=3"),
        (True, trio.lowlevel.checkpoint, "continue in gossipd-handlers.service count=3"),
    ],
)
@in_virtual_time
async def test_a_stop_counts_each_run_that_it_skips_or_leaves_to_the_service(caplog, outlives_daemon, save, summary):
    launcher = FakeLauncher()
    launcher.outlives_daemon = outlives_daemon
    executor = Executor(an_engine(), launcher, save)
    with trio.move_on_after(0.5):
        async with trio.open_nursery() as nursery:
            for _ in range(3):
                nursery.start_soon(run, executor)
            await trio.sleep(0.25)
            executor.stop()
    caplog.clear()
    executor.log_stop_summary()
    assert caplog.messages == [f"handler runs {summary}"]


@in_virtual_time
async def test_each_refusal_is_counted_but_those_of_one_script_are_logged_every_ten_seconds(caplog):
    engine, handler = an_engine(), table("x", signers="/keys")
    executor = Executor(engine, FakeLauncher(), trio.lowlevel.checkpoint)
    executor.validate([handler])
    for pause_s in (0, 9, 1):
        await trio.sleep(pause_s)
        assert (await executor.run(handler, query(1), executor.enqueue(handler, None))).refused
    line = f"signature refused script='x' event=query:load ltime=1 reason={missing_signature().reason!r}"
    assert caplog.messages == [line, f"{line} more=1"]
    assert engine.counters == {"handler refusals": 3} and not engine.faults.troubles()


@in_virtual_time
async def test_a_script_that_is_killed_together_with_the_daemon_is_logged_as_cancelled(caplog):
    engine = an_engine()
    engine.life.end_requested.set()
    await run(Executor(engine, FakeLauncher(x=Script(status=-15)), trio.lowlevel.checkpoint))
    assert caplog.messages == ["handler cancelled because gossipd is stopping script='x' event=user:deploy ltime=1"]
