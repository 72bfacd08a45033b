"""Handlers for `members`: when they run, and with which list. Real scripts, in real time."""

from __future__ import annotations

import time
from pathlib import Path
from types import SimpleNamespace

import trio
import trio.testing

from gossipd.config.handlers import Handler
from gossipd.core.events import MEMBER_JOIN, MEMBERS, MemberEvent
from gossipd.daemon.handlers import reconciler as follower
from tests.support.virtual import in_real_time, until
from tests.unit.daemon.handlers.test_dispatcher import an_engine, emit, lines, running, user

JOIN = MemberEvent(MEMBER_JOIN, [])


def a_handler(script: str, interval_s: float = 0.1) -> Handler:
    return Handler(((MEMBERS, ""),), script, interval_s=interval_s)


@in_real_time
async def test_a_script_gets_the_whole_list_at_the_start_and_after_changes(tmp_path):
    engine = an_engine()
    async with running(engine, a_handler(f"echo $SERF_EVENT $(cut -f1) >>{tmp_path}/log")):
        assert await lines(tmp_path / "log", 1) == ["members ann"]
        await trio.sleep(0.2)
        emit(engine, user("deploy"))  # no change of members
        emit(engine, JOIN)
        await lines(tmp_path / "log", 2)
        await trio.sleep(0.2)
    assert len(await lines(tmp_path / "log", 2)) == 2


@in_real_time
async def test_changes_during_a_run_and_the_interval_lead_to_one_more(tmp_path):
    engine = an_engine()
    async with running(engine, a_handler(f"date +%s.%N >>{tmp_path}/log; sleep 0.2", 0.5)):
        await lines(tmp_path / "log", 1)
        for _ in range(20):
            emit(engine, JOIN)
            await trio.sleep(0.01)
        first, second = map(float, await lines(tmp_path / "log", 2))
        await trio.sleep(0.7)
        assert second - first >= 0.45 and len(await lines(tmp_path / "log", 2)) == 2
        emit(engine, JOIN)  # after a pause at once
        assert time.time() - float((await lines(tmp_path / "log", 3))[2]) < 0.3


@in_real_time
async def test_a_script_that_fails_is_tried_again(tmp_path):
    async with running(an_engine(), a_handler(f"echo x >>{tmp_path}/log; test $(wc -l <{tmp_path}/log) = 3")):
        await lines(tmp_path / "log", 3)
        await trio.sleep(0.5)
        assert len(await lines(tmp_path / "log", 3)) == 3


@in_real_time
async def test_a_reload_runs_it_as_its_template_may_have_changed(tmp_path):
    engine = an_engine()
    async with running(engine, a_handler(f"echo x >>{tmp_path}/log")) as dispatcher:
        await lines(tmp_path / "log", 1)
        dispatcher.run_for_members()
        await lines(tmp_path / "log", 2)
        dispatcher.replace([])  # and ends it with its table
        emit(engine, JOIN)
        await trio.sleep(0.2)
    assert len(await lines(tmp_path / "log", 2)) == 2


@in_real_time
async def test_it_does_not_run_while_the_list_is_a_guess(tmp_path, monkeypatch):
    monkeypatch.setattr(follower, "SETTLE_S", 0.0)
    monkeypatch.setattr(follower, "LOOK_S", 0.01)
    engine, until = an_engine(), "another member is found"
    async with running(
        engine, a_handler(f"echo x >>{tmp_path}/log"), readiness=SimpleNamespace(not_ready_reason=lambda: until)
    ):
        emit(engine, JOIN)
        await trio.sleep(0.2)
        assert not Path(tmp_path / "log").exists()
        until = ""
        await lines(tmp_path / "log", 1)


@in_real_time
async def test_a_script_that_runs_when_a_reload_removes_its_handler_finishes(tmp_path):
    engine, log, go = an_engine(), tmp_path / "log", tmp_path / "go"
    script = f"echo begun >>{log}; until test -e {go}; do sleep 0.01; done; echo ended >>{log}"
    async with running(engine, a_handler(script)) as dispatcher:
        await lines(log, 1)
        emit(engine, JOIN)
        dispatcher.replace([])
        await trio.testing.wait_all_tasks_blocked()
        go.touch()
        await until(lambda: not len(dispatcher._tasks))  # so no further run can follow
    assert log.read_text().split() == ["begun", "ended"]


@in_real_time
async def test_a_reload_that_cancels_a_waiting_run_lets_nobody_overtake_the_running_one(tmp_path):
    engine, log = an_engine(), tmp_path / "log"
    slow = Handler((("user", "slow"),), f"echo begun >>{log}; sleep 0.3; echo ended >>{log}", queue="q")
    last = Handler((("user", "last"),), f"echo last >>{log}", queue="q")
    async with running(engine, slow, last) as dispatcher:
        emit(engine, user("slow"))
        await lines(log, 1)
        dispatcher.replace([slow, last, Handler(((MEMBERS, ""),), f"echo removed >>{log}", queue="q")])
        await trio.testing.wait_all_tasks_blocked()
        emit(engine, user("last"))
        dispatcher.replace([slow, last])
        assert await lines(log, 3) == ["begun", "ended", "last"]
