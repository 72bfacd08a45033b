"""The daemon's reaction to losing a name conflict."""

from __future__ import annotations

import logging
from typing import Any

import pytest

from gossipd.core.effects import Effect, NameLost
from gossipd.daemon.lifecycle import EXIT_ENDED, EXIT_NAME_LOST, Lifecycle
from tests.support.subsystems import a_backend
from tests.unit.daemon.test_engine import an_engine

BEA = ("127.0.0.2", 7946)
WHY = "lost the name 'ann' to 127.0.0.2:7946: 0 of 2 votes"


def loses_its_name(engine: Any) -> None:
    lost: list[Effect] = [NameLost(WHY)]
    engine.node.name_conflict = WHY
    engine.node.on_datagram = lambda data: lost
    engine.receive(b"x", BEA)


def test_the_daemon_logs_why_and_exits_at_once_with_a_dedicated_status(caplog):
    engine = an_engine()
    loses_its_name(engine)
    assert engine.life.may_stop.is_set() and engine.life.exit_code == EXIT_NAME_LOST
    assert EXIT_NAME_LOST not in (0, 1, 2, 78)
    (record,) = caplog.records
    assert record.levelno == logging.ERROR
    assert record.getMessage().startswith(f"name conflict: {WHY}: stopping. To rename this machine, run: ")


def test_a_daemon_configured_to_stay_keeps_running_and_reports_the_conflict(caplog):
    engine = an_engine()
    engine.life.survives_name_conflict = True
    loses_its_name(engine)
    assert not engine.life.end_requested.is_set()
    assert caplog.messages == [f"name conflict: {WHY}: keeping the name, as configured"]
    assert a_backend(engine).stats()["gossipd"]["name_conflict"] == WHY
    engine.node.name_conflict = ""
    assert "name_conflict" not in a_backend(engine).stats()["gossipd"]


@pytest.mark.parametrize("leave_is_over", [True, False])
def test_a_daemon_that_is_already_leaving_keeps_its_normal_exit_status(leave_is_over):
    life = Lifecycle()
    life.end_requested.set()
    if leave_is_over:
        life.may_stop.set()
    life.stop(EXIT_NAME_LOST)
    assert life.may_stop.is_set() and life.exit_code == EXIT_ENDED
