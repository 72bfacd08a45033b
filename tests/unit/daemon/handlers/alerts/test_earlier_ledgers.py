"""The alerts that earlier versions have stored take effect after an upgrade. See tests/vectors/earlier."""

from __future__ import annotations

import json
import shutil
from contextlib import asynccontextmanager

import pytest
import trio

from gossipd.core.alerting.ledger import Ledger
from gossipd.core.alerting.topics import JOB, Topic
from gossipd.core.commands import SetTags
from gossipd.daemon.health.faults import Fault
from gossipd.daemon.state import record_file
from gossipd.model.health.troubles import TroubleCause
from tests.support.memory import MemoryNetwork
from tests.support.processes import ROOT
from tests.support.virtual import call_without_thread, in_virtual_time
from tests.unit.daemon.handlers.alerts.test_alerter import Machine

STATE = ROOT / "tests/vectors/earlier/state"
LEDGER = "snapshot.alerts-mail-1"
RECORDED_AT = 1799161900  # Both ledgers were complete by then.
OUTAGE_OF_0_1, JOB_OF_0_4, DRAFT_OF_0_4 = "4b15a1db6e003625", "b3fc1171a9735225", "0fa66397b9543279"


@asynccontextmanager
async def upgraded(version, tmp_path, monkeypatch):
    """Run n1 on a copy of a version's ledger, with its clock set to just after the recording."""
    shutil.copy(STATE / f"alerts-{version}" / LEDGER, tmp_path)
    monkeypatch.setattr(record_file, "in_thread", call_without_thread)
    machine = Machine(MemoryNetwork(refuses=False), 1, str(tmp_path / "snapshot"))
    start = trio.current_time()
    monkeypatch.setattr(machine.engine, "_wall", lambda: RECORDED_AT + trio.current_time() - start)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(machine.run)
        await trio.sleep(0.1)
        yield machine
        nursery.cancel_scope.cancel()
    assert not machine.engine.counters.get("internal error")


async def sent(machine):
    """Wait, and return the ID and the state of each alert since the last call."""
    machine.launcher.runs.clear()
    await trio.sleep(200)
    return [(alert["id"], alert["state"]) for alert in (json.loads(run.stdin) for run in machine.runs())]


@in_virtual_time
async def test_an_open_alert_of_0_1_is_not_repeated_and_its_all_clear_lacks_the_output(tmp_path, monkeypatch):
    assert b"hunter2" in (STATE / "alerts-0.1" / LEDGER).read_bytes()
    async with upgraded("0.1", tmp_path, monkeypatch) as machine:
        await machine.engine.run_command(SetTags({"service:db": "5432:down"}))
        assert await sent(machine) == []
        await machine.engine.run_command(SetTags({"service:db": "5432"}))
        assert await sent(machine) == [(OUTAGE_OF_0_1, "over")]
        (run,) = machine.runs()
    reasons = [group["reason"] for group in json.loads(run.stdin)["groups"]]
    assert reasons == ["db is down: the check exited with status 2; no instance is up"]
    assert b"hunter2" not in run.stdin + (tmp_path / LEDGER).read_bytes()


def test_the_incident_about_a_job_of_0_4_has_only_the_topic_of_that_job():
    ledger = Ledger()
    ledger.merge((STATE / "alerts-0.4" / LEDGER).read_bytes())
    assert [fact.topic for fact in ledger.incidents[JOB_OF_0_4].facts] == [Topic("", JOB, place="backup")]


@pytest.mark.parametrize(("db", "states"), [("5432:down", ["begun"]), ("5432", ["begun", "over"])])
@in_virtual_time
async def test_the_draft_of_0_4_is_sent_and_its_failed_job_only_gets_an_all_clear(tmp_path, monkeypatch, db, states):
    failure = Fault(TroubleCause.JOB, "backup", "the last run of the job backup failed with status 3", (), job="backup")
    async with upgraded("0.4", tmp_path, monkeypatch) as machine:
        machine.engine.faults.report("backup", failure)
        await machine.engine.run_command(SetTags({"service:db": db}))
        assert await sent(machine) == [(DRAFT_OF_0_4, state) for state in states]
        machine.engine.faults.clear("backup")
        assert await sent(machine) == [(JOB_OF_0_4, "over")]


def test_each_fault_in_the_incidents_of_0_6_keeps_its_subject():
    ledger = Ledger()
    ledger.merge((STATE / "0.6" / LEDGER).read_bytes())
    facts = {id: {fact.topic: fact.group for fact in one.facts} for id, one in ledger.incidents.items()}
    assert {id: {topic: (one.since, one.job_state) for topic, one in some.items()} for id, some in facts.items()} == {
        "e765f4eb5878f90a": {Topic("web1", "handler", place="purge#1"): (1799542384, "")},
        "8f1b965e925725f9": {
            Topic("web1", "handler", place="deploy#1"): (1799542378, ""),
            Topic("web1", "handler", place="member-join#1"): (1799542376, ""),
            Topic("web1", "handler", place="notify"): (1799542378, ""),
            Topic("web1", "check", place="raid_state/4d4d9d2a"): (1799542377, ""),
            Topic("web1", "check", place="raid_state/4d4d9d2a/critical"): (1799542377, ""),
            Topic("", JOB, place="db_backup"): (1799542378, "failed"),
            Topic("", JOB, place="import"): (1799542378, "failed"),
            Topic("", JOB, place="rotate_logs"): (1799542200, "missed"),
        },
    }
