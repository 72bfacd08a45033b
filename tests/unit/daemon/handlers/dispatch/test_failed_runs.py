"""Which success makes up for a failed run, and how the trouble names its payload or member."""

import json
from contextlib import asynccontextmanager
from dataclasses import replace

import pytest
import trio

from gossipd.core.events import MEMBER_FAILED, MEMBER_JOIN, MemberEvent
from gossipd.core.jobs.failed_runs import LABELS_MAX, SPREAD_S
from gossipd.core.jobs.requests import owed_labels
from gossipd.daemon.engine import Engine
from gossipd.daemon.handlers.dispatch.faults import FAILURE_KEPT_S
from gossipd.daemon.handlers.launch.user import HandlerError
from gossipd.daemon.handlers.service.protocol import ServiceStopped
from gossipd.model.services.tags import AFTER_S, AFTER_TAG
from tests.support.members import build_member
from tests.support.virtual import in_virtual_time
from tests.unit.daemon.handlers.dispatch.test_event_failures import FAILS, JOB, ON_USER, Service, daemon  # noqa: F401
from tests.unit.daemon.handlers.dispatch.test_faults import reasons
from tests.unit.daemon.handlers.support import FakeLauncher, Script, table, user

ON_MEMBERS = table("a", (MEMBER_JOIN, ""), (MEMBER_FAILED, ""), timeout_s=60)
NOT_SUCCEEDED = "handler 1 (member-join,member-failed) has not succeeded:"


def changed(*names, kind=MEMBER_JOIN):
    return MemberEvent(kind, [build_member(name, bytes([10, 0, 0, 1])) for name in names])


def deploy(payload):
    return user("deploy", payload=payload)


class Bench:
    """Runs events through one handler."""

    def __init__(self, engine, dispatcher, launcher, handler):
        self.engine, self.dispatcher, self._launcher, self._handler = engine, dispatcher, launcher, handler

    async def run(self, *events, script=None, wait_s=0.0):
        """Queue the events together, and return the reasons of the troubles when their runs have ended."""
        self._launcher.scripts = {"a": script or Script()}
        for event in events:
            self.dispatcher._enqueue(self._handler, event)
        await trio.sleep(len(events) * self._launcher.scripts["a"].duration_s + 0.5 + wait_s)
        return reasons(self.engine)

    def listed(self):
        (trouble,) = self.engine.faults.troubles()
        assert "without a success" not in trouble.advice  # The log and the alerts get this.
        return trouble.with_payloads().advice.partition("without a success: ")[2].partition(";")[0]

    def add_alerts(self, after):
        """Add another member with this tag."""
        members = [*self.engine.node.members(), build_member("bea", bytes([10, 0, 0, 2]), {AFTER_TAG: after})]
        self.engine.node.members = lambda: members


@pytest.fixture
def bench(daemon, monkeypatch):  # noqa: F811
    monkeypatch.setattr(Engine, "wall", lambda engine, now: 1_800_000_000 + now)

    @asynccontextmanager
    async def run(handler, launcher=None):
        async with daemon(launcher := launcher or FakeLauncher(), handler) as (engine, dispatcher):
            await trio.sleep(0.1)
            yield Bench(engine, dispatcher, launcher, handler)

    return run


@pytest.mark.parametrize("handler", [ON_USER, JOB])
@in_virtual_time
async def test_the_next_events_of_a_loop_do_not_hide_a_failure_however_long_they_run(bench, handler):
    async with bench(handler) as one:
        await one.run(deploy(b"a secret"), script=FAILS)
        (reason,) = await one.run(deploy(b"b"), deploy(b"c"), script=Script(500))
        assert "an earlier run" in reason and one.listed() == "deploy 'a secret'"
    async with bench(handler) as one:
        assert await one.run() == [reason] and one.listed() == "deploy 'a secret'"
        assert not await one.run(deploy(b"a secret"))


@pytest.mark.parametrize("handler", [ON_USER, JOB])
@pytest.mark.parametrize(("tag", "after_s"), [("", AFTER_S), ("5", AFTER_S), ("soon", AFTER_S), ("600", 600)])
@pytest.mark.parametrize("is_late", [False, True])
@in_virtual_time
async def test_another_payload_ends_a_failure_once_every_alert_was_due(bench, handler, tag, after_s, is_late):
    async with bench(handler) as one:
        one.add_alerts(tag)
        await one.run(deploy(b"v1"), script=FAILS, wait_s=after_s + SPREAD_S + (0 if is_late else -2))
        assert bool(await one.run(deploy(b"v2"))) != is_late


@in_virtual_time
async def test_each_failed_payload_needs_its_own_retry_and_the_list_is_bounded(bench):
    async with bench(ON_USER) as one:
        await one.run(deploy(b"1"), deploy(b"\x1b\xff\n"), deploy(b"3"), script=FAILS)
        assert (await one.run(deploy(b"3")))[0].endswith("an earlier run for the event deploy has failed")
        assert one.listed().startswith(r"deploy 1, deploy '\x1b\xff\x0a...")
        assert not await one.run(deploy(b"\x1b\xff\n"), deploy(b"1"))
        events = [deploy(b"%040d" % number) for number in range(20)]
        await one.run(*events, script=FAILS)
        assert one.listed().endswith(", ...") and len(one.listed()) <= LABELS_MAX + 20
        assert await one.run(*events) and await one.dispatcher.reset_failed("deploy") == ["deploy"]


@pytest.mark.parametrize(
    ("script", "outcome"),
    [
        (FAILS, "exited with status 3"),
        (Script(61), "timed out after 60 s"),
        (Script(error=HandlerError("secret")), "could not be carried out"),
    ],
)
@in_virtual_time
async def test_one_failure_for_a_member_is_a_trouble_until_a_run_for_that_member_succeeds(bench, script, outcome):
    async with bench(ON_MEMBERS) as one:
        last = await one.run(changed("web2"), script=script)
        assert last == [f"{NOT_SUCCEEDED} its last run for the event member-join {outcome}; members: web2"]
        earlier = await one.run(changed("web3"), changed("web2", kind=MEMBER_FAILED))
        assert earlier == [last[0].replace("its last", "an earlier")]
    async with bench(ON_MEMBERS) as one:
        assert await one.run() == earlier
        assert not await one.run(changed("web1", "web2"))


@pytest.mark.parametrize("handler", [ON_USER, JOB])
@in_virtual_time
async def test_a_trouble_dates_from_the_first_failure_in_a_row_also_after_a_restart(bench, handler):
    for _ in range(2):
        async with bench(handler) as one:
            for _ in range(3):
                await one.run(deploy(b"a"), script=FAILS, wait_s=100)
        async with bench(handler) as one:
            (trouble,) = one.engine.faults.troubles()
            assert one.engine.clock() - trouble.since == pytest.approx(301, abs=5)
            assert not await one.run(deploy(b"a"))


@in_virtual_time
async def test_a_handler_with_once_names_its_members_too(bench):
    async with bench(replace(ON_MEMBERS, once="job")) as one:
        failed = await one.run(changed(*"abcde"), script=FAILS)
        assert failed == ["the last run of the job job failed with status 3; members: a, b, c, ..."]
        assert await one.run(changed(*"abd")) == ["an earlier run of the job job has failed; members: c, e"]
        assert not await one.run(changed(*"ce"))


@pytest.mark.parametrize(("tag", "after_s"), [("", AFTER_S), ("7200", 7200)])
@in_virtual_time
async def test_a_failure_for_a_member_expires_an_hour_after_its_alert(bench, tag, after_s):
    async with bench(ON_MEMBERS) as one:
        one.add_alerts(tag)
        assert await one.run(changed("web2"), script=FAILS, wait_s=FAILURE_KEPT_S + after_s - 2)
        assert not await one.run(wait_s=2)


@in_virtual_time
async def test_a_failure_for_a_member_ends_with_a_reset_or_its_handler_and_a_stop_causes_none(bench):
    async with bench(ON_MEMBERS) as one:
        assert not await one.run(changed("web2"), script=Script(error=ServiceStopped()))
        assert await one.run(changed("web2"), script=FAILS)
        assert await one.dispatcher.reset_failed("member-join") == ["member-join"] and not await one.run()
        assert await one.run(changed("web2"), script=FAILS)
        one.dispatcher.replace([replace(ON_MEMBERS, script="b")])
        assert await one.run()
        one.dispatcher.replace([ON_USER])
        assert not await one.run()


@in_virtual_time
async def test_a_failure_for_a_member_counts_although_its_handler_was_edited_during_the_run(bench, tmp_path):
    async with bench(ON_MEMBERS, FakeLauncher(a=Script(10, 3))) as one:
        one.dispatcher._enqueue(ON_MEMBERS, changed("web2"))
        for timeout_s in 70, 80:
            await trio.sleep(1)
            one.dispatcher.replace([replace(ON_MEMBERS, timeout_s=timeout_s)])
        assert (await one.run(wait_s=10))[0].endswith("; members: web2")
    (stored,) = json.loads((tmp_path / "snapshot.handlers").read_text().splitlines()[-1])["handlers"]
    assert len(stored["failures"]) == 1


@pytest.mark.parametrize("handler", [JOB, replace(JOB, unique=True)])
@pytest.mark.parametrize("status", [3, 0])
@in_virtual_time
async def test_a_run_that_outlasts_a_restart_counts_for_its_own_payload(bench, handler, status):
    service = Service(a=Script(50, status))
    async with bench(handler, service) as one:
        await one.run(deploy(b"1"), script=FAILS, wait_s=2)
        service.scripts["a"] = Script(50, status)
        for event in replace(deploy(b"1"), attempt=2), deploy(b"2"):
            one.dispatcher._enqueue(handler, event)
        await trio.sleep(5)
    service.scripts["a"] = Script(60)
    async with bench(handler, service) as one:
        await trio.sleep(200)
        assert len(service.runs) == 3
        if handler.unique:
            assert owed_labels(one.engine.node.jobs.get("job", trio.current_time())) == ("deploy 1" if status else "")
        else:
            assert [trouble.payloads for trouble in one.engine.faults.troubles()] == (["deploy 1"] if status else [])


@pytest.mark.parametrize(("status", "is_trouble"), [(3, True), (0, False)])
@in_virtual_time
async def test_a_plain_run_that_outlasts_a_restart_is_not_hidden_by_the_next_and_ends_an_old_failure(
    bench, status, is_trouble
):
    service = Service()
    async with bench(ON_USER, service) as one:
        await one.run(deploy(b"0"), script=FAILS, wait_s=100)
        service.scripts["a"] = Script(50, status)
        for payload in b"1", b"2":
            one.dispatcher._enqueue(ON_USER, deploy(payload))
        await trio.sleep(5)
    async with bench(ON_USER, service) as one:
        assert bool(await one.run(wait_s=200)) == is_trouble and len(service.runs) == 3


@pytest.mark.parametrize("handler", [ON_USER, JOB])
@in_virtual_time
async def test_a_run_that_a_power_cut_has_lost_is_not_hidden_by_the_next_payload(bench, handler):
    async with bench(handler, Service(a=Script(50))) as one:
        one.dispatcher._enqueue(handler, deploy(b"1"))
        await trio.sleep(5)
    async with bench(handler, Service()) as one:
        assert await one.run(deploy(b"2"), wait_s=AFTER_S + SPREAD_S)
        assert not await one.run(deploy(b"3"))
