"""Handlers with `once` in clusters of daemons, in virtual time."""

from __future__ import annotations

import logging
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace
from functools import partial

import pytest
import trio

from gossipd.config.handlers import Handler
from gossipd.core import once as once_module
from gossipd.core.commands import SendEvent
from gossipd.core.events import MEMBER_FAILED, MEMBERS, MemberEvent
from gossipd.core.node import Node
from gossipd.core.serf.config import SerfConfig
from gossipd.core.swim.table import SUSPECT
from gossipd.daemon.handlers.alerts.alerter import AlertSources
from gossipd.daemon.handlers.dispatch.dispatcher import Dispatcher, run_handlers
from gossipd.daemon.handlers.dispatch.members_reconciler import ONCE_WAIT_MAX_S, SETTLE_S
from gossipd.daemon.member_list_readiness import ViewReadiness
from gossipd.model.rendering.panic_threshold import KEEPS_FAILED_MEMBERS
from tests.support.fakenode import saved
from tests.support.members import build_member
from tests.support.memory import MemoryNetwork
from tests.support.virtual import in_virtual_time
from tests.unit.daemon.handlers.support import FakeLauncher, Script, an_engine, logged, running, table, user
from tests.unit.daemon.test_cluster import Daemon, seconds_until

DEPLOY = table("deploy", ("user", ""), once="alert")
STATUS = table("status", (MEMBERS, ""), once="alert")


class Machine(Daemon):
    """A daemon that runs fake scripts. All but the first join the first."""

    dispatcher: Dispatcher

    def __init__(self, network: MemoryNetwork, number: int, handlers: tuple[Handler, ...]) -> None:
        serf = SerfConfig(managed_tags={f"once:{handler.once}": "yes" for handler in handlers if handler.once})
        super().__init__(network, number, ("127.0.0.1",) if number > 1 else (), serf)
        self.handlers = handlers
        self.launcher = FakeLauncher()

    async def run(self) -> None:
        async with trio.open_nursery() as nursery:
            readiness = ViewReadiness(self.engine, lambda: bool(self.seeds) or self.engine.node.knows_others)
            self.dispatcher = await nursery.start(
                run_handlers, self.engine, self.launcher, readiness, saved, AlertSources(list, "")
            )
            self.dispatcher.start(self.handlers)
            await super().run()
            nursery.cancel_scope.cancel()

    async def send(self) -> None:
        await self.engine.run_command(SendEvent("deploy", b"", False))

    def scripts(self) -> list[str]:
        return [run.script for run in self.launcher.runs]


@asynccontextmanager
async def machines(count: int, *handlers: Handler) -> AsyncIterator[list[Machine]]:
    network = MemoryNetwork(refuses=True)
    cluster = [Machine(network, number, handlers) for number in range(1, count + 1)]
    async with trio.open_nursery() as nursery:
        for machine in cluster:
            nursery.start_soon(machine.run)
        await trio.sleep(15)
        yield cluster
        nursery.cancel_scope.cancel()
    assert [machine.engine.counters.get("internal error") for machine in cluster] == [None] * count


@in_virtual_time
async def test_handlers_that_share_a_name_and_a_queue_run_on_the_first_member_in_the_order_of_the_settings(caplog):
    caplog.set_level(logging.DEBUG, "gossipd.handlers")
    handlers = [replace(DEPLOY, script=s, once=once, queue="q") for s, once in (("x", "a"), ("all", ""), ("y", "a"))]
    async with machines(3, *handlers) as cluster:
        await cluster[2].send()
        await trio.sleep(40)
    assert [machine.scripts() for machine in cluster] == [["x", "all", "y"], ["all"], ["all"]]
    line = "once handler left to another member once=a member='n1' event=user name='deploy' ltime=1"
    assert logged(caplog).count(line) == 2


@in_virtual_time
async def test_the_handlers_of_one_event_each_run_on_the_first_member_for_their_own_name():
    network = MemoryNetwork(refuses=True)
    x, y = (replace(DEPLOY, script=name, once=name) for name in "xy")
    first, second = Machine(network, 1, (x,)), Machine(network, 2, (x, y))
    async with trio.open_nursery() as nursery:
        nursery.start_soon(first.run)
        nursery.start_soon(second.run)
        await trio.sleep(15)
        await second.send()
        await trio.sleep(3)
        nursery.cancel_scope.cancel()
    assert (first.scripts(), second.scripts()) == (["x"], ["y"])


@in_virtual_time
async def test_a_held_event_runs_the_handler_as_it_is_after_a_reload(caplog):
    caplog.set_level(logging.INFO, "gossipd.handlers")
    async with machines(3, DEPLOY) as (first, second, third):
        first.kill()
        await second.send()
        unrelated = replace(DEPLOY, script="x", once="other"), table("y", ("user", "restart"), once="alert")
        second.dispatcher.replace([replace(DEPLOY, script="edited"), *unrelated])
        await seconds_until(second.scripts)
        await trio.sleep(5)
    assert (second.scripts(), third.scripts()) == (["edited"], [])
    assert [line for line in logged(caplog) if "taken over" in line and "member='n1'" in line]


@in_virtual_time
async def test_a_member_that_stops_runs_the_events_that_it_holds_for_a_suspect_one():
    async with machines(2, DEPLOY) as (first, second):
        first.kill()
        await second.send()
        await seconds_until(lambda: second.engine.node.serf.roster.table["n1"].state == SUSPECT)
        assert second.scripts() == []
        stopped_at = trio.current_time()
        await second.dispatcher.close()
        assert second.launcher.timeline() == [("deploy", stopped_at, trio.current_time())]


@asynccontextmanager
async def a_joining_machine(*handlers: Handler) -> AsyncIterator[Machine]:
    """Run a machine that has just started, and whose seed does not respond."""
    machine = Machine(MemoryNetwork(refuses=True), 2, handlers)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(machine.run)
        await trio.sleep(0.1)
        yield machine
        nursery.cancel_scope.cancel()


@in_virtual_time
async def test_a_held_event_that_is_due_runs_before_a_new_one_even_if_the_timer_is_late(caplog):
    caplog.set_level(logging.INFO, "gossipd.handlers")
    async with a_joining_machine(DEPLOY) as machine:
        machine.dispatcher.on_event(user("held"))
        trio.lowlevel.current_clock().jump(once_module.JOINING_MAX_S)
        machine.dispatcher.on_event(user("new"))
        await trio.sleep(3)
    assert [run.variables[b"SERF_USER_EVENT"] for run in machine.launcher.runs] == [b"held", b"new"]
    assert not [line for line in logged(caplog) if line.startswith("once")]
    assert "internal error" not in machine.engine.counters


@in_virtual_time
async def test_events_that_cannot_be_held_are_logged_once_a_second_with_their_first_members(caplog, monkeypatch):
    caplog.set_level(logging.INFO, "gossipd.handlers")
    monkeypatch.setattr(once_module, "HELD_MAX", 0)
    event = MemberEvent(MEMBER_FAILED, [build_member(name, bytes(4), status="failed") for name in "abcdef"])
    async with a_joining_machine(table("x", (MEMBER_FAILED, ""), once="alert")) as machine:
        for pause_s in (0, 0.5, 0.75):
            await trio.sleep(pause_s)
            machine.dispatcher.on_event(event)
    line = (
        "once handler has too many held events, the oldest cannot be taken over once=alert event=member-failed "
        "members=6 names=['a', 'b', 'c', 'd', 'e']"
    )
    assert [line for line in logged(caplog) if line.startswith("once")] == [line, f"{line} more=1"]


@in_virtual_time
async def test_unsafe_names_reach_only_the_handlers_that_allow_them():
    careful = table("careful", (MEMBER_FAILED, ""), once="alert", unsafe_names=False)
    async with machines(1, careful, replace(careful, script="any", unsafe_names=True)) as [machine]:
        members = [build_member(name, bytes(4), status="failed") for name in ("x;id", "web")]
        machine.dispatcher.on_event(MemberEvent(MEMBER_FAILED, members))
        await trio.sleep(5)
    assert [(run.script, run.stdin.count(b"\n")) for run in machine.launcher.runs] == [("careful", 1), ("any", 2)]


@in_virtual_time
async def test_a_members_handler_moves_to_the_next_member_at_once_even_if_that_is_then_alone():
    async with machines(2, replace(STATUS, interval_s=600.0)) as (first, second):
        assert (first.scripts(), second.scripts()) == (["status"], [])
        first.kill()
        await seconds_until(lambda: second.sees()["n1"] == "failed")
        await trio.sleep(0.1)
        assert second.scripts() == ["status"]


@pytest.mark.parametrize("script", [Script(status=1), Script(output=KEEPS_FAILED_MEMBERS.encode())])
@in_virtual_time
async def test_the_fault_of_a_members_handler_ends_once_another_member_runs_it(caplog, script):
    caplog.set_level(logging.INFO, "gossipd.handlers")
    async with machines(2, STATUS) as (first, second):
        second.launcher.scripts["status"] = script
        replace_tags = first.engine.node.serf.local_node.replace_managed_tags
        first.engine.run_in_core(partial(replace_tags, {}))
        first.dispatcher.replace([])
        await trio.sleep(10)
        assert len(second.engine.faults.troubles()) == 1
        first.engine.run_in_core(partial(replace_tags, {"once:alert": "yes"}))
        first.dispatcher.replace([STATUS])
        await trio.sleep(10)
        runs = len(second.scripts())
        second.dispatcher.run_members_handlers()
        await trio.sleep(15)
        assert not second.engine.faults.troubles()
        assert len(second.scripts()) == runs
    assert [line for line in logged(caplog) if " runs on " in line] == [
        f"members handler runs on {where} member once=alert member={name!r} script='status'"
        for where, name in (("another", "n1"), ("this", "n2"), ("another", "n1"))
    ]


@in_virtual_time
async def test_a_members_handler_waits_for_a_merge_and_failed_members_in_its_input_are_no_fault(monkeypatch):
    async with machines(1, STATUS) as [machine]:
        failed = [build_member(name, name.encode() * 4, status="failed", incarnation=1) for name in "bc"]
        members = [*machine.engine.node.members(), *failed]
        monkeypatch.setattr(Node, "members", lambda node: members)
        merged_at = trio.current_time() + 3
        monkeypatch.setattr(Node, "is_adding_members", property(lambda node: trio.current_time() < merged_at))
        machine.dispatcher.run_members_handlers()
        await trio.sleep(5)
        _, run = machine.launcher.runs
        assert (run.start, run.stdin.count(b"\n")) == (pytest.approx(merged_at, abs=0.1), 3)
        assert not machine.engine.faults.troubles()


@in_virtual_time
async def test_a_members_handler_runs_on_a_node_that_never_finds_its_cluster():
    machine = Machine(MemoryNetwork(refuses=True), 2, (STATUS,))
    with trio.move_on_after(2 * ONCE_WAIT_MAX_S):
        await machine.run()
    assert machine.launcher.starts() == [pytest.approx(ONCE_WAIT_MAX_S + SETTLE_S, abs=0.5)]
    assert not machine.engine.faults.troubles()


@in_virtual_time
async def test_without_once_no_timer_loop_is_started():
    engine = an_engine()
    async with running(engine, table("x"), launcher=FakeLauncher()):
        await trio.sleep(1)
        assert not engine._timers
