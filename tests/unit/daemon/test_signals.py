"""How signals make the daemon leave, stop or reload."""

from __future__ import annotations

import os
import signal
from types import SimpleNamespace
from typing import Any

import pytest
import trio
import trio.testing

from gossipd.config.daemon_settings import LeaveSection
from gossipd.config.schema import Config
from gossipd.core.commands import Leave
from gossipd.core.effects import Reply
from gossipd.daemon.lifecycle import EXIT_ENDED, Lifecycle
from gossipd.daemon.settings.settings import Settings
from gossipd.daemon.signals import SIGNALS, on_signal, run_signals
from tests.support.fakenode import refusing
from tests.support.virtual import in_real_time
from tests.unit.daemon.test_engine import an_engine

INT, TERM, HUP = signal.SIGINT, signal.SIGTERM, signal.SIGHUP
LEAVES, STOPS, LEFT = "leaves", "stops", "left"


def send(engine: Any, *numbers: signal.Signals, on_interrupt: bool = True, on_terminate: bool = False) -> str:
    for number in numbers:
        on_signal(engine, number, LeaveSection(on_interrupt, on_terminate))
    return state(engine.life)


def state(life: Lifecycle) -> str:
    if not life.end_requested.is_set():
        return ""
    if not life.may_stop.is_set():
        return LEAVES
    assert life.exit_code == EXIT_ENDED == 0
    return LEFT if life.has_left else STOPS


@pytest.mark.parametrize(
    "number, setting, outcome", [(INT, True, LEAVES), (INT, False, STOPS), (TERM, True, LEAVES), (TERM, False, STOPS)]
)
def test_int_and_term_leave_or_stop_as_configured(number, setting, outcome):
    on_interrupt = setting if number == INT else not setting
    assert send(an_engine(), number, on_interrupt=on_interrupt, on_terminate=not on_interrupt) == outcome


def test_int_leaves_and_term_stops_unless_configured_otherwise():
    assert LeaveSection().on_interrupt and not LeaveSection().on_terminate


@pytest.mark.parametrize("number, sent", [(INT, []), (TERM, [(b"stopping", ("127.0.0.2", 7946))])])
def test_a_stop_is_announced_to_the_members_and_a_leave_has_messages_of_its_own(number, sent):
    engine = an_engine()
    send(engine, number)
    assert engine.port.sent == sent


@pytest.mark.parametrize("second", [INT, TERM, HUP])
def test_any_second_signal_stops_at_once(second):
    assert send(an_engine(), INT, second) == STOPS


def test_a_completed_leave_stops_the_daemon():
    engine = an_engine()
    send(engine, INT)
    engine.node.on_datagram = lambda data: [Reply(1)]
    engine.receive(b"x", ("127.0.0.2", 7946))
    assert state(engine.life) == LEFT


@pytest.mark.parametrize("returns", [True, False], ids=["gossipd", "serf agent"])
def test_a_leave_by_signal_is_permanent_only_for_serf_agent(returns):
    engine, commands = an_engine(), []
    engine.node.on_command = lambda command, id: commands.append(command) or []
    on_signal(engine, INT, LeaveSection(), returns=returns)
    assert commands == [Leave(returns, reboot_timeout_s=600)]


OWN_JOB = "412 gossipd.service    stop  running\n"
SHUTDOWN = OWN_JOB + "371 shutdown.target    start waiting\n"


@pytest.mark.parametrize(
    ("jobs", "kind"),
    [
        (OWN_JOB, "daemon"),
        (OWN_JOB + "7 shutdown.target stop waiting\n8 no-reboot.target start waiting\n", "daemon"),
        *((f"{SHUTDOWN}368 {name}.target start waiting\n", "reboot") for name in ("reboot", "kexec", "soft-reboot")),
        *((f"{SHUTDOWN}368 {name}.target start waiting\n", "poweroff") for name in ("poweroff", "halt", "exit")),
        ("", ""),
        (None, ""),
    ],
)
def test_the_jobs_of_systemd_decide_the_kind_of_a_stop(tmp_path, monkeypatch, jobs, kind):
    monkeypatch.setenv("GOSSIPD_JOBS", str(tmp_path / "jobs"))
    if jobs is not None:
        (tmp_path / "jobs").write_text(jobs)
    engine, commands = an_engine(), []
    engine.node.on_command = lambda command, id: commands.append(command) or []
    on_signal(engine, INT, LeaveSection())
    assert commands == [Leave(True, kind, 600)]


def test_a_leave_that_the_core_refuses_stops_the_daemon():
    engine = an_engine()
    engine.node.on_command = refusing("already left")
    assert send(engine, INT) == STOPS


def test_a_signal_during_a_leave_by_rpc_stops_at_once():
    engine = an_engine()
    engine.leave(lambda result, error: None)
    assert send(engine, INT) == STOPS


@in_real_time
async def test_real_signals_arrive():
    reloads = []
    engine = an_engine()
    with trio.open_signal_receiver(*SIGNALS) as signals:
        os.kill(os.getpid(), HUP)  # sent before the listener starts, so it is queued
        os.kill(os.getpid(), TERM)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(
                run_signals,
                engine,
                signals,
                Settings(Config(), dict),
                SimpleNamespace(start_reload=lambda: reloads.append(True)),
            )
            await engine.life.may_stop.wait()
            nursery.cancel_scope.cancel()
    assert state(engine.life) == STOPS and reloads == [True]


@in_real_time
async def test_sighup_reloads_until_the_shutdown_begins():
    async def signals():
        for number in (HUP, INT, HUP):
            yield number

    engine, reloads = an_engine(), []
    reloader = SimpleNamespace(start_reload=lambda: reloads.append(state(engine.life)))
    commands = []
    engine.node.on_command = lambda command, id: commands.append(command) or []
    await run_signals(engine, signals(), Settings(Config(), dict), reloader)
    assert (reloads, state(engine.life), commands) == ([""], LEAVES, [Leave(True, reboot_timeout_s=600)])
