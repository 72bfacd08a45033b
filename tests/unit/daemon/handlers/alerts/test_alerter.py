"""`trouble` handlers in clusters of daemons in virtual time."""

from __future__ import annotations

import json
from contextlib import asynccontextmanager
from dataclasses import replace
from itertools import pairwise

import pytest
import trio

from gossipd.core.alerting.alerter import RETRY_MAX_S, RETRY_MIN_S
from gossipd.core.alerting.keepers import KEEPERS
from gossipd.core.alerting.member_index import STARTUP_S
from gossipd.core.commands import SetTags
from gossipd.core.serf.config import SerfConfig
from gossipd.daemon.handlers.alerts import alerter, wording
from gossipd.daemon.handlers.dispatch.dispatcher import run_handlers
from gossipd.daemon.health.faults import Fault
from gossipd.daemon.member_list_readiness import ViewReadiness
from gossipd.daemon.services.catalog import CurrentCatalog
from gossipd.daemon.services.troubles import ServiceTroubles
from gossipd.daemon.state import record_file
from gossipd.daemon.state.crashes import CRASH_LOOP
from gossipd.model.health.troubles import TroubleCause
from tests.support.jsondocs import schema_problems
from tests.support.memory import MemoryNetwork
from tests.support.virtual import call_without_thread, in_virtual_time
from tests.unit.daemon.handlers.support import FakeLauncher, Script, table
from tests.unit.daemon.test_cluster import Daemon

pytestmark = pytest.mark.slow

MAIL = table("mail", ("trouble", ""), once="mail")
FULL = Fault(TroubleCause.DISK, "snapshot", "the disk is full", ())


@pytest.fixture(autouse=True)
def without_threads(monkeypatch):
    monkeypatch.setattr(record_file, "in_thread", call_without_thread)


class Machine(Daemon):
    def __init__(self, network, number, path, alerts=MAIL):
        super().__init__(network, number, ("127.0.0.1",), SerfConfig(managed_tags={"once:mail": "yes"}))
        self.launcher = FakeLauncher()
        self._alerts = alerts
        services = ServiceTroubles(self.engine, CurrentCatalog(self.engine), ViewReadiness(self.engine, bool), dict)
        self.sources = alerter.AlertSources(lambda: self.backend.health.troubles() + services.troubles(), path)
        self.engine.node.share_troubles(lambda: self.engine.faults.troubles(shared_only=True))

    async def run(self):
        async with trio.open_nursery() as nursery:
            readiness = ViewReadiness(self.engine, bool)
            self.dispatcher = await nursery.start(
                run_handlers, self.engine, self.launcher, readiness, trio.lowlevel.checkpoint, self.sources
            )
            self.dispatcher.start([self._alerts, table("everything")])
            await super().run()
            nursery.cancel_scope.cancel()

    def runs(self):
        return [run for run in self.launcher.runs if run.variables[b"SERF_EVENT"] == b"trouble"]


@asynccontextmanager
async def machines(count, path="", alerts=MAIL):
    network = MemoryNetwork(refuses=False)
    cluster = [Machine(network, number, path, alerts) for number in range(1, count + 1)]
    async with trio.open_nursery() as nursery:
        for machine in cluster:
            nursery.start_soon(machine.run)
        await trio.sleep(10)
        yield cluster
        nursery.cancel_scope.cancel()
    assert not any(machine.engine.counters.get("internal error") for machine in cluster)


async def sent(cluster, after_s=80):
    """Wait, and return "SENDER STATE MEMBER..." for each run since the last call."""
    await trio.sleep(after_s)
    lines = []
    for machine in cluster:
        for document in (json.loads(run.stdin) for run in machine.runs()):
            assert not list(schema_problems(document, "ALERT"))
            names = [name for group in document["groups"] for name in group["members"]]
            lines.append(" ".join([machine.engine.node.name, document["state"], *names]))
        machine.launcher.runs.clear()
    return lines


async def sender_of(cluster, alert):
    """Wait, check that `alert` was sent once and nothing else was, and return the machine that sent it.

    Each member counts its turn from the moment when it notices the trouble. For a trouble that another member shares,
    these moments can be more than a turn apart, so the names alone do not determine the sender.
    """
    lines = [line.split(" ", 1) for line in await sent(cluster)]
    assert [text for _, text in lines] == [alert]
    return next(machine for machine in cluster if machine.engine.node.name == lines[0][0])


@in_virtual_time
async def test_another_member_sends_for_the_first_and_a_third_sends_the_all_clear_if_the_sender_dies():
    async with machines(KEEPERS + 2) as cluster:
        cluster[0].engine.faults.report("disk", FULL)
        first = await sender_of(cluster, "begun n1")
        assert first is not cluster[0]
        first.kill()
        assert await sender_of(cluster, f"begun {first.engine.node.name}") is not cluster[0]
        cluster[0].engine.faults.clear("disk")
        assert await sender_of(cluster, "over n1") is not first


@pytest.mark.parametrize(("script", "senders"), [(Script(status=75), ["n1", "n2"]), (Script(duration_s=25), ["n1"])])
@in_virtual_time
async def test_the_next_member_sends_if_the_script_fails_but_not_if_it_is_slow(script, senders):
    async with machines(4) as cluster:
        cluster[0].launcher.scripts["mail"] = script
        cluster[2].kill()
        cluster[3].kill()
        assert await sent(cluster, 120) == [f"{name} begun n3 n4" for name in senders]


@pytest.mark.parametrize(("count", "lost"), [(2, "n2"), (3, "n2 n3"), (5, "n2 n3 n4 n5")])
@in_virtual_time
async def test_a_member_that_is_left_alone_names_the_others_without_delay(count, lost):
    async with machines(count) as cluster:
        for machine in cluster[1:]:
            machine.kill()
        assert await sent(cluster, 30) == []
        assert await sent(cluster, 20) == [f"n1 begun {lost}"]


@in_virtual_time
async def test_a_restart_or_an_edit_neither_repeats_an_alert_nor_loses_its_all_clear(tmp_path):
    for is_full, expected in ((True, ["n1 begun n1"]), (True, []), (False, ["n1 over n1"]), (False, [])):
        async with machines(1, str(tmp_path / "snapshot")) as cluster:
            cluster[0].dispatcher.replace([replace(MAIL, script="edited")])
            if is_full:
                cluster[0].engine.faults.report("disk", FULL)
            assert await sent(cluster) == expected


@in_virtual_time
async def test_a_handler_without_once_keeps_its_unsent_alerts_and_its_file_when_it_is_edited(tmp_path):
    broken = table("broken", ("trouble", ""))
    async with machines(1, str(tmp_path / "snapshot")) as cluster:
        (machine,) = cluster
        machine.launcher.scripts["broken"] = Script(status=1)
        machine.dispatcher.replace([broken])
        machine.engine.faults.report("disk", FULL)
        assert set(await sent(cluster)) == {"n1 begun n1"}
        machine.engine.faults.clear("disk")
        await sent(cluster)
        machine.dispatcher.replace([replace(broken, script="repaired")])
        await trio.sleep(80)
        assert [FULL.reason.encode() in run.stdin for run in machine.runs() if run.script == "repaired"][:1] == [True]
    (key,) = alerter.trouble_handlers([replace(broken, script="repaired")])
    assert [path.name for path in tmp_path.glob("snapshot.alerts-*") if "mail" not in path.name] == [
        f"snapshot.alerts-{key}"
    ]


@pytest.mark.parametrize("once", ["", "mail"])
@in_virtual_time
async def test_unsent_alerts_survive_an_edit_that_is_followed_by_a_restart(tmp_path, once):
    path, broken = str(tmp_path / "snapshot"), table("broken", ("trouble", ""), once=once)
    async with machines(1, path, broken) as (machine,):
        machine.launcher.scripts["broken"] = Script(status=1)
        machine.engine.faults.report("disk", FULL)
        assert set(await sent([machine])) == {"n1 begun n1"}
    for is_sent in True, False:
        async with machines(1, path, replace(broken, script="repaired")) as (machine,):
            await trio.sleep(200)
            assert any(FULL.reason.encode() in run.stdin for run in machine.runs()) == is_sent
    assert len([*tmp_path.glob("snapshot.alerts-*")]) == 1


@in_virtual_time
async def test_a_failed_run_is_repeated_with_growing_pauses_and_its_texts_are_limited():
    async with machines(1) as (machine,):
        machine.launcher.scripts["mail"] = Script(status=1)
        machine.engine.faults.report("disk", replace(FULL, reason="x\n" * 20_000))
        await trio.sleep(400)
        runs = machine.runs()
        pauses = [later.start - earlier.end for earlier, later in pairwise(runs)]
        assert pauses == pytest.approx([RETRY_MIN_S, 60, RETRY_MAX_S, RETRY_MAX_S], abs=2)
        summary, text = (runs[0].variables[name] for name in (b"GOSSIPD_REASON", b"GOSSIPD_TEXT"))
        assert (len(summary), len(text)) == (wording.SUMMARY_MAX, wording.TEXT_MAX) and b"\n" not in summary


@pytest.mark.parametrize("cause", ["disk", "service"])
@in_virtual_time
async def test_the_failure_of_a_member_does_not_end_its_other_troubles(cause):
    async with machines(4) as cluster:
        await trio.sleep(STARTUP_S)
        if cause == "disk":
            cluster[3].engine.faults.report("disk", FULL)
        else:
            await cluster[3].engine.run_command(SetTags({"service:web": "80:down"}))
        await cluster[2].engine.run_command(SetTags({"service:web": "80"}))
        assert await sent(cluster) == ["n1 begun n4"]
        cluster[3].kill()
        assert await sent(cluster) == ["n1 begun n4"]


@in_virtual_time
async def test_a_long_outage_of_the_mail_leaves_one_alert():
    async with machines(3) as cluster:
        for machine in cluster:
            machine.launcher.scripts["mail"] = Script(status=75, output=b"x" * 999 + b" no relay\n")
        cluster[2].engine.faults.report("disk", FULL)
        await sent(cluster, 400)
        (trouble,) = (one for one in cluster[1].backend.health.troubles() if not one.members)
        error = " no relay".rjust(alerter.ERROR_CHARACTERS_MAX, "x")
        assert trouble.cause == "alert" and f"status 75: {error};" in trouble.advice
        for machine in cluster:
            machine.launcher.scripts["mail"] = Script(duration_s=8)
        cluster[0].dispatcher.replace([MAIL])
        assert len(await sent(cluster, 60)) == 1
        await sent(cluster, 300)
        assert [trouble.cause for trouble in cluster[1].backend.health.troubles()] == ["disk"]


@in_virtual_time
async def test_a_failing_sender_hands_its_all_clear_over():
    async with machines(3) as cluster:
        cluster[2].engine.faults.report("disk", FULL)
        assert await sender_of(cluster, "begun n3") is cluster[0]
        cluster[0].launcher.scripts["mail"] = Script(status=75)
        cluster[2].engine.faults.clear("disk")
        assert sorted(line[3:] for line in await sent(cluster[1:], 120)) == ["begun n1", "over n3"]


@in_virtual_time
async def test_an_alert_about_a_crash_loop_does_not_hide_that_of_its_sender():
    async with machines(3) as cluster:
        for index, expected in ((2, "n1 begun n3"), (0, "n2 begun n1")):
            cluster[index].engine.faults.report("loop", CRASH_LOOP)
            assert await sent(cluster) == [expected]
