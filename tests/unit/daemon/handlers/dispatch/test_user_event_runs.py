"""Which runs for user events a stop, a restart and a failing disk leave, resume and skip."""

import logging
from dataclasses import replace

import pytest
import trio

from gossipd.daemon.handlers.dispatch.user_event_runs import REJOIN_WAIT_S, REPLAY_DISK_WAIT_S
from tests.support.virtual import in_virtual_time
from tests.unit.daemon.handlers.support import FakeLauncher, Script, an_engine, emit, running, table, user


def names(launcher):
    return [(run.script, run.variables[b"SERF_USER_EVENT"].decode()) for run in launcher.runs]


@in_virtual_time
async def test_only_the_runs_that_had_not_started_are_resumed(caplog):
    caplog.set_level(logging.INFO)
    engine, first, second = an_engine(), FakeLauncher(slow=Script(20), old=Script(20)), FakeLauncher()
    async with running(engine, *map(table, ["slow", "quick", "old"]), launcher=first):
        emit(engine, user("a"), user("b"), user("c"))
        await trio.sleep(5)
    async with running(engine, *map(table, ["slow", "quick", "new"]), launcher=second):
        await trio.sleep(5)
    assert names(second) == [("slow", "b"), ("slow", "c")] and not engine.node.host.handler_runs.unfinished()
    assert [caplog.text.count(words) for words in ("not run again", "queued again", "event dropped")] == [2, 2, 2]


@pytest.mark.parametrize(("write_s", "expected"), [(REPLAY_DISK_WAIT_S - 1, "ab"), (REPLAY_DISK_WAIT_S + 1, "b")])
@in_virtual_time
async def test_a_replay_waits_for_the_cluster_and_runs_only_with_a_record(write_s, expected):
    async def save(wait_s=1.0):
        await trio.sleep(min(wait_s, write_s))
        return write_s < wait_s

    engine, launcher = an_engine(), FakeLauncher()
    node = engine.node
    node.keeps_members, node.may_have_cluster = True, lambda: True
    async with running(engine, table("x"), launcher=launcher, save=save):
        emit(engine, replace(user("a"), is_replay=True), user("b"))
        await trio.sleep(100)
    assert names(launcher) == [("x", name) for name in expected] and launcher.starts()[0] == REJOIN_WAIT_S + write_s
    assert list(node.host.handler_runs.marks()) == ["me"]


@in_virtual_time
async def test_a_run_still_waits_if_the_daemon_stops_during_the_write():
    engine = an_engine()
    async with running(engine, table("x"), launcher=FakeLauncher(), save=trio.sleep_forever):
        emit(engine, user("a"))
    assert list(engine.node.host.handler_runs.unfinished().values()) == [False]
