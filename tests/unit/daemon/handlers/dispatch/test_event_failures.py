"""The trouble of a run for a user event that has not succeeded, and what edits and restarts do to it."""

import shlex
from contextlib import asynccontextmanager
from dataclasses import replace

import pytest
import trio

from gossipd.core.jobs.failed_runs import LABEL_MAX
from gossipd.daemon.engine import Engine
from gossipd.daemon.handlers.dispatch import dispatcher as dispatcher_module
from gossipd.daemon.handlers.dispatch.event_failures import NAMES_MAX
from gossipd.daemon.handlers.dispatch.faults import CUT_SHORT, FAILURE_KEPT_S, LONG_RUN_S, NO_RESULT
from gossipd.daemon.handlers.dispatch.handler_notes import RETRY_S
from gossipd.daemon.handlers.dispatch.service_launcher import CONNECTION_LOST
from gossipd.daemon.handlers.launch.launcher import ServiceUnreachable
from gossipd.daemon.handlers.launch.process import ProcessResult
from gossipd.daemon.handlers.launch.results import EVENT_PREFIX
from gossipd.daemon.handlers.launch.user import HandlerError
from gossipd.daemon.handlers.service.protocol import ServiceStopped
from gossipd.daemon.state import record_file
from gossipd.model.health import jobs
from tests.support.memory import MemoryNetwork
from tests.support.serf import SerfBench, replay
from tests.support.virtual import call_without_thread, in_virtual_time
from tests.unit.daemon.handlers.dispatch.test_edits import runs
from tests.unit.daemon.handlers.dispatch.test_faults import after, reasons
from tests.unit.daemon.handlers.support import FakeLauncher, Script, an_engine, running, table, user
from tests.unit.daemon.test_cluster import Daemon

ON_USER = table("a", ("user", ""))
DEPLOY = table("a", ("user", "deploy"))
FAILS = Script(status=3)


def failed(outcome="exited with status 3", name="deploy", handler="1 (user)"):
    return [f"handler {handler} has not succeeded: its last run for the event {name} {outcome}"]


class Service(FakeLauncher):
    """Lets scripts run on without a daemon, and keeps their results."""

    outlives_daemon = True

    def __init__(self, **scripts):
        super().__init__(**scripts)
        self.kept = {}

    async def start(self, handler, variables, stdin, token=b"", claim=None):
        self.kept[token] = trio.current_time(), self.scripts.get(handler.script, Script())
        return await super().start(handler, variables, stdin)

    async def kept_tokens(self):
        return [*self.kept]

    async def kept_result(self, token):
        if token not in self.kept:
            raise HandlerError("no such query")
        started_at, script = self.kept[token]
        await trio.sleep_until(started_at + script.duration_s)
        return ProcessResult(script.status, b"", script.duration_s, False)

    async def discard_result(self, token):
        self.kept.pop(token, None)

    async def resume_queries(self, report, guard):
        async def resume(token):
            report(token, None)
            report(token, await self.kept_result(token))
            await self.discard_result(token)

        async with trio.open_nursery() as nursery:
            for token in self.kept:
                if not token.startswith(EVENT_PREFIX.encode()):
                    nursery.start_soon(resume, token)


def saved_runs(engine):
    """Return the unfinished runs as the next daemon reads them from the snapshot."""
    snapshot = SerfBench().serf.snapshot
    snapshot.events.runs.update(engine.node.host.handler_runs.unfinished())
    events = replay(snapshot.serializer()()).events
    return events.runs if events else {}


@pytest.fixture
def daemon(tmp_path, monkeypatch):
    """Return a function that runs a daemon, which has only the unfinished runs and the files of the previous one."""
    monkeypatch.setattr(record_file, "in_thread", call_without_thread)
    engines = []

    @asynccontextmanager
    async def run(launcher, *handlers):
        is_job = any(handler.once for handler in handlers)
        engine = Daemon(MemoryNetwork(refuses=False), 1, ()).engine if is_job else an_engine()
        engine.node.keeps_members, engine.node.may_have_cluster = True, lambda: False
        if engines:
            engine.node.host.snapshot.events.runs.update(saved_runs(engines[-1]))
        if is_job:
            engine.start()
        engines.append(engine)
        async with running(engine, *handlers, launcher=launcher, snapshot_path=f"{tmp_path}/snapshot") as dispatcher:
            yield engine, dispatcher
        assert "internal error" not in engine.counters

    return run


@pytest.mark.parametrize(
    ("script", "outcome"),
    [
        (FAILS, "exited with status 3"),
        (Script(status=-9), "was killed by signal 9"),
        (Script(1000), "timed out after 2m"),
        (Script(error=HandlerError("secret")), "could not be carried out"),
        (Script(error=ServiceStopped()), CUT_SHORT),
        (Script(error=ServiceUnreachable(CONNECTION_LOST)), NO_RESULT),
    ],
)
@in_virtual_time
async def test_the_first_failure_lasts_until_a_success_for_the_same_name(daemon, script, outcome):
    launcher = FakeLauncher(a=script)
    async with daemon(launcher, replace(ON_USER, timeout_s=120)) as (engine, _):
        assert await after(engine, 10 * FAILURE_KEPT_S, user("deploy")) == failed(outcome)
        launcher.scripts = {}
        assert await after(engine, 2, user("ping")) == failed(outcome)
        assert not await after(engine, 2, user("deploy"))
    async with daemon(launcher, ON_USER) as (engine, _):
        assert not await after(engine, 2)


@pytest.mark.parametrize("by_restart", [False, True])
@pytest.mark.parametrize(
    ("handlers", "heir"),
    [
        ([DEPLOY], "1 (user:deploy)"),
        ([table("q", ("query", "")), replace(DEPLOY, script="b", user="root")], "2 (user:deploy)"),
        ([ON_USER], "1 (user)"),
        ([table("b", ("user", "x"), ("user", "deploy"))], "1 (user:x,user:deploy)"),
        ([table("b", ("user", "x"))], ""),
        ([], ""),
    ],
)
@in_virtual_time
async def test_a_failure_survives_an_edit_but_not_a_removal(daemon, handlers, heir, by_restart):
    expected = failed(handler=heir) if heir else []
    logger = table("log")
    async with daemon(FakeLauncher(a=FAILS), DEPLOY, logger) as (engine, dispatcher):
        assert await after(engine, 2, user("deploy"))
        if not by_restart:
            dispatcher.replace([*handlers, logger])
            assert reasons(engine) == expected
    async with daemon(FakeLauncher(), *handlers, logger) as (engine, _):
        assert reasons(engine) == expected


@in_virtual_time
async def test_the_failure_of_the_only_handler_does_not_return_when_that_is_added_again(daemon):
    async with daemon(FakeLauncher(a=FAILS), ON_USER) as (engine, _):
        assert await after(engine, 2, user("deploy"))
    for handlers in [], [ON_USER]:
        async with daemon(FakeLauncher(), *handlers) as (engine, _):
            assert not await after(engine, 2)


@pytest.mark.parametrize("name", ["deploy", "", "*", "-x", "a b'", "\x1b[2J\udcff", "x" * (LABEL_MAX + 1)])
@in_virtual_time
async def test_the_advised_command_dismisses_one_name_for_good(daemon, caplog, name):
    caplog.set_level("ERROR")  # Debian 12's pytest-xdist cannot pass on a captured line with a surrogate.
    async with daemon(FakeLauncher(a=FAILS), ON_USER) as (engine, _):
        _, reason = await after(engine, 3, user("other"), user(name))
        assert reason.isprintable() and reason.endswith("status 3")
        assert len({one.subjects for one in engine.faults.troubles()}) == 2
    async with daemon(FakeLauncher(), ON_USER) as (engine, dispatcher):
        *words, label = shlex.split(engine.faults.troubles()[1].advice_parts[-1].text)
        assert words[:2] == ["gossipctl", "reset-failed"] and 0 < len(label) <= LABEL_MAX
        assert [await dispatcher.reset_failed(label) for _ in range(2)] == [[label], []]
    async with daemon(FakeLauncher(), ON_USER) as (engine, _):
        assert reasons(engine) == failed(name="other")


@in_virtual_time
async def test_failures_for_too_many_names_take_no_more_room_and_are_not_forgotten(daemon):
    launcher, events = FakeLauncher(a=FAILS), [user(str(number)) for number in range(NAMES_MAX + 5)]
    async with daemon(launcher, ON_USER) as (engine, dispatcher):
        assert len(await after(engine, 100, *events)) == NAMES_MAX + 1
        launcher.scripts = {}
        assert "a run for one of many events" in (await after(engine, 100, *events))[0]
        assert await dispatcher.reset_failed("") == ["*"] and not reasons(engine)


@in_virtual_time
async def test_the_success_of_an_earlier_event_does_not_hide_a_dropped_one(daemon, monkeypatch):
    monkeypatch.setattr(dispatcher_module, "EVENTS_MAX", 1)
    async with daemon(FakeLauncher(), ON_USER) as (engine, _):
        assert await after(engine, 100, *[user("deploy")] * 3) == failed("was dropped, because too many were waiting")
        assert not await after(engine, 2, user("deploy"))


@pytest.mark.parametrize(("old", "new"), [(0, 3), (3, 0)])
@in_virtual_time
async def test_the_later_run_counts_if_an_edited_script_overtakes_the_old_one(daemon, old, new):
    async with daemon(FakeLauncher(a=Script(50, old), b=Script(1, new)), ON_USER) as (engine, dispatcher):
        await after(engine, 1, user("deploy"))
        dispatcher.replace([replace(ON_USER, script="b")])
        assert await after(engine, 100, user("deploy")) == (failed() if new else [])


@in_virtual_time
async def test_a_run_that_a_stop_has_killed_is_a_trouble_although_another_event_succeeds(daemon):
    async with daemon(FakeLauncher(a=Script(50)), ON_USER) as (engine, _):
        await after(engine, 1, user("deploy"), user("ping"))
    for _ in range(2):
        async with daemon(FakeLauncher(), ON_USER) as (engine, _):
            assert await after(engine, 5) == failed(NO_RESULT)


@pytest.mark.parametrize(
    ("status", "loses_power", "expected"), [(0, False, []), (3, False, failed()), (0, True, failed(NO_RESULT))]
)
@pytest.mark.parametrize("scripts", ["aaa", "abc"])
@in_virtual_time
async def test_the_service_keeps_a_result_across_restarts_and_edits(daemon, scripts, status, loses_power, expected):
    service = Service(a=Script(50, status))
    first, second, third = (replace(ON_USER, script=script) for script in scripts)
    async with daemon(service, first) as (engine, _):
        await after(engine, 1, user("deploy"))
    async with daemon(service, second) as (engine, _):
        assert not await after(engine, 1)
    if loses_power:
        service.kept.clear()
    async with daemon(service, third) as (engine, _):
        assert await after(engine, 100) == expected
    assert runs(service) == "adeploy" and not service.kept and not engine.node.host.handler_runs.unfinished()


@pytest.mark.parametrize(
    ("handlers", "payloads"),
    [([ON_USER], [b"v1", b"v2"]), ([replace(one, queue="q") for one in (ON_USER, DEPLOY)], [b""])],
)
@in_virtual_time
async def test_a_run_keeps_its_result_if_the_previous_one_had_the_same_token(daemon, monkeypatch, handlers, payloads):
    save = record_file.RecordFile.save

    async def save_slowly(file):
        await trio.sleep(1)  # The next run starts before the previous one is forgotten.
        return await save(file)

    monkeypatch.setattr(record_file.RecordFile, "save", save_slowly)
    service = Service(a=Script(50))
    async with daemon(service, *handlers) as (engine, _):
        await after(engine, 60, *(user("deploy", payload=payload) for payload in payloads))
    async with daemon(service, *handlers) as (engine, _):
        assert not await after(engine, 100)
    assert len(service.runs) == 2 and not service.kept


@in_virtual_time
async def test_each_of_two_handlers_for_an_event_gets_its_own_result(daemon):
    service, handlers = Service(a=Script(50), b=Script(50, 3)), [ON_USER, replace(ON_USER, script="b")]
    async with daemon(service, *handlers) as (engine, _):
        await after(engine, 1, user("deploy"))
    async with daemon(service, *handlers) as (engine, _):
        assert await after(engine, 100) == failed(handler="2 (user)")


@in_virtual_time
async def test_a_script_that_hangs_since_before_the_restart_is_a_trouble(daemon):
    service = Service(a=Script(5000))
    async with daemon(service, ON_USER) as (engine, _):
        await after(engine, 1, user("deploy"))
    async with daemon(service, ON_USER) as (engine, _):
        assert await after(engine, LONG_RUN_S + 1) == ["handler 1 (user) has a run that has not ended after 10m"]


@in_virtual_time
async def test_only_the_results_of_forgotten_runs_for_events_are_discarded(daemon):
    service = Service(a=Script(50))
    async with daemon(service, ON_USER) as (engine, _):
        await after(engine, 1, user("deploy"))
    assert [token.startswith(EVENT_PREFIX.encode()) for token in service.kept] == [True]
    service.kept[b"job.backup-1 00"] = 0, Script()
    async with daemon(service) as (engine, _):
        assert not await after(engine, 1) and [*service.kept] == [b"job.backup-1 00"]


@pytest.mark.parametrize(("kind", "starts"), [(FakeLauncher, [0, 3, 4]), (Service, [0, 50, 51])])
@in_virtual_time
async def test_waiting_events_run_the_script_that_was_edited_for_the_restart_after_the_old_one(daemon, kind, starts):
    launcher = kind(a=Script(50))
    async with daemon(launcher, ON_USER) as (engine, _):
        await after(engine, 1, user("1"), user("2"), user("3"))
    async with daemon(launcher, replace(ON_USER, script="b")) as (engine, _):
        assert bool(await after(engine, 100)) == (kind is FakeLauncher)
    assert (runs(launcher), launcher.starts()) == ("a1 b2 b3", starts)


@in_virtual_time
async def test_the_service_gets_the_waiting_events_of_a_node_that_has_left_for_good(daemon):
    async with daemon(service := Service(a=Script(50)), ON_USER) as (engine, _):
        await after(engine, 1, user("1"), user("2"))
        engine.node.host.snapshot.leave()
    assert runs(service) == "a1 a2"


@in_virtual_time
async def test_an_edit_of_one_of_two_handlers_with_one_script_leaves_each_its_waiting_event(daemon):
    service = Service(a=Script(10))
    async with daemon(service, DEPLOY, ON_USER) as (engine, _):
        await after(engine, 1, user("1"), user("deploy"))
    async with daemon(service, replace(DEPLOY, script="b"), ON_USER) as (engine, _):
        assert not await after(engine, 100)
    assert sorted(runs(service).split()) == ["a1", "adeploy", "bdeploy"]


@in_virtual_time
async def test_a_waiting_event_that_an_ambiguous_edit_drops_is_a_trouble(daemon):
    service = Service(a=Script(10))
    async with daemon(service, ON_USER) as (engine, _):
        await after(engine, 1, user("1"), user("deploy"))
    async with daemon(service, *(replace(ON_USER, script=script) for script in "bc")) as (engine, _):
        assert await after(engine, 100) == failed("was dropped, because the handlers were changed")
    assert runs(service) == "a1"


@pytest.mark.parametrize("content", [b"[", b'{"handlers": [{"failures": [[1]]}]}', b"[" * 100_000])
@in_virtual_time
async def test_a_damaged_file_is_reported_and_replaced(daemon, tmp_path, caplog, content):
    (tmp_path / "snapshot.handlers").write_bytes(content)
    async with daemon(FakeLauncher(a=FAILS), ON_USER) as (engine, _):
        await after(engine, 2, user("deploy"))
    async with daemon(FakeLauncher(), ON_USER) as (engine, _):
        assert reasons(engine) == failed() and caplog.text.count("earlier failures of handlers are unknown") == 1


@in_virtual_time
async def test_a_failure_is_written_once_the_disk_works_again(daemon, tmp_path):
    path = tmp_path / "snapshot.handlers"
    path.mkdir()
    async with daemon(FakeLauncher(a=FAILS), ON_USER) as (engine, _):
        await after(engine, 2, user("deploy"))
        path.rmdir()
        await trio.sleep(RETRY_S)
        assert "status 3" in path.read_text()


@pytest.mark.parametrize("status", [0, 3])
@in_virtual_time
async def test_a_job_that_hangs_is_a_trouble_also_after_a_restart_and_its_failure_is_only_that_of_a_job(daemon, status):
    service, job = Service(a=Script(2000, status)), replace(ON_USER, once="job")
    hangs = ["handler 1 (user) has a run that has not ended after 10m"]
    async with daemon(service, job) as (engine, dispatcher):
        dispatcher._enqueue(job, user("deploy"))
        assert await after(engine, LONG_RUN_S + 1) == hangs
    async with daemon(service, job) as (engine, _):
        assert await after(engine, LONG_RUN_S + 1) == hangs
        assert await after(engine, 1000) == (["the last run of the job job failed with status 3"] if status else [])


JOB = replace(ON_USER, once="job")
JOB_LOST = [f"the last run of the job job {jobs.NO_RESULT}"]


@pytest.mark.parametrize("loses_power", [False, True])
@pytest.mark.parametrize("events", [1, 2])
@in_virtual_time
async def test_a_job_without_unique_is_a_trouble_only_if_its_result_is_lost(daemon, monkeypatch, events, loses_power):
    monkeypatch.setattr(Engine, "wall", lambda engine, now: 1_800_000_000 + now)
    service = Service(a=Script(100))
    async with daemon(service, JOB) as (engine, dispatcher):
        for ltime in range(events):
            dispatcher._enqueue(JOB, user("deploy", ltime))
        await trio.sleep(60)
    async with daemon(service, JOB) as (engine, _):
        assert not await after(engine, 20 if events == 1 else 60)  # The second run outlasts the end of the first.
    if loses_power:
        service.kept.clear()
    for _ in range(2):
        async with daemon(service, JOB) as (engine, _):
            assert await after(engine, 200) == (JOB_LOST if loses_power else [])
    async with daemon(service, JOB) as (engine, dispatcher):
        dispatcher._enqueue(JOB, user("deploy", 9))
        assert not await after(engine, 200) and len(service.runs) == events + 1


@pytest.mark.parametrize("loses_power", [False, True])
@pytest.mark.parametrize("restarts", [1, 2])
@in_virtual_time
async def test_a_result_from_before_a_restart_does_not_count_for_the_next_run_of_a_job(daemon, restarts, loses_power):
    service, job = Service(a=Script(100)), replace(JOB, unique=True)
    async with daemon(service, job) as (_, dispatcher):
        for ltime, day in enumerate([b"monday", b"tuesday"]):
            dispatcher._enqueue(job, user("deploy", ltime, day))
        await trio.sleep(60)
    for _ in range(restarts):
        async with daemon(service, job):
            await trio.sleep(60 / restarts)  # The first run ends, and the second one does not.
    if loses_power:
        service.kept.clear()
    async with daemon(service, job) as (engine, _):
        await trio.sleep(200)
        state = engine.node.jobs.get("job", engine.clock())
        assert (state.has_failed, state.failure.failure) == (loses_power, jobs.NO_RESULT if loses_power else "")
    assert len(service.runs) == 2


@in_virtual_time
async def test_a_job_without_unique_is_a_trouble_if_a_stop_of_the_service_kills_it(daemon):
    async with daemon(Service(a=Script(100, error=ServiceStopped())), JOB) as (engine, dispatcher):
        dispatcher._enqueue(JOB, user("deploy"))
        assert await after(engine, 101) == ["the last run of the job job could not be carried out"]


@pytest.mark.parametrize("handler", [ON_USER, JOB])
@pytest.mark.parametrize("older", [Script(), FAILS])
@in_virtual_time
async def test_older_runs_that_follow_a_restart_do_not_hide_a_dropped_event(daemon, monkeypatch, handler, older):
    monkeypatch.setattr(dispatcher_module, "EVENTS_MAX", 2)
    dropped, service = failed("was dropped, because too many were waiting"), Service(a=Script(10))
    async with daemon(service, handler) as (engine, dispatcher):
        for ltime in range(4):
            dispatcher._enqueue(handler, user("deploy", ltime))
        assert dropped[0] in await after(engine, 1)
    service.scripts["a"] = older
    async with daemon(service, handler) as (engine, dispatcher):
        await trio.sleep(9.5)
        service.scripts = {}
        assert await after(engine, 100) == dropped and len(service.runs) == 3
        dispatcher._enqueue(handler, user("deploy", 4))
        assert not await after(engine, 2)


@in_virtual_time
async def test_a_later_event_that_has_waited_across_a_restart_makes_up_for_a_dropped_one(daemon, monkeypatch):
    monkeypatch.setattr(dispatcher_module, "EVENTS_MAX", 1)
    async with daemon(service := Service(a=Script(10)), ON_USER) as (engine, _):
        await after(engine, 11, *(user("deploy", ltime) for ltime in range(3)))
        assert await after(engine, 1, user("deploy", 3))
    async with daemon(service, ON_USER) as (engine, _):
        assert not await after(engine, 100)


@pytest.mark.parametrize(
    ("count", "ended", "is_lost"), [(29, 0, False), (40, 0, True), (40, 15, False), (40, 40, False)]
)
@in_virtual_time
async def test_runs_for_which_the_snapshot_has_no_room_are_a_trouble_only_if_they_are_lost(
    daemon, count, ended, is_lost
):
    service, lost = Service(a=Script(10)), failed("was lost at a restart, because too many were waiting")
    async with daemon(service, ON_USER) as (engine, _):
        events = [user("deploy", ltime, bytes(9000)) for ltime in range(count)]
        assert not await after(engine, 1 + 10 * ended, *events)
    for seconds in 15, 1000:
        async with daemon(service, replace(ON_USER, script="b")) as (engine, _):
            assert await after(engine, seconds) == (lost if is_lost else [])
    assert (len(service.runs) < count) == is_lost
    async with daemon(service, ON_USER) as (engine, _):
        assert not await after(engine, 11, user("deploy", count))


@in_virtual_time
async def test_a_failure_keeps_its_subject_and_its_first_start_through_an_edit_and_a_restart(daemon, monkeypatch):
    monkeypatch.setattr("gossipd.daemon.engine.Engine.wall_time", lambda engine: 1e9 + engine.clock())

    def described(engine):
        return [(one.subjects, one.since) for one in engine.faults.troubles()]

    deploy = replace(ON_USER, filters=(("user", "deploy"),))
    edited = replace(deploy, filters=(("user", "deploy"), ("user", "rollback")))
    other = replace(ON_USER, script="b")
    async with daemon(FakeLauncher(a=FAILS, b=FAILS), deploy, other) as (engine, dispatcher):
        await after(engine, 500, user("deploy"))
        first = described(engine)
        assert sorted(subjects for subjects, _ in first) == [("deploy#1",), ("deploy#2",)]
        await after(engine, 5, user("deploy"))
        dispatcher.replace([edited, other])
        await trio.sleep(5)
        assert dict(described(engine)) == pytest.approx(dict(first), abs=2)
    async with daemon(FakeLauncher(), edited, other) as (engine, _):
        assert dict(described(engine)) == pytest.approx(dict(first), abs=2)
