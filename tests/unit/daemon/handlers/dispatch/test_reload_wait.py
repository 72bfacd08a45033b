"""Runs for events that fall due between an edit of the settings files and the reload or restart."""

from dataclasses import replace

import pytest
import trio

from gossipd.core.events import MEMBER_FAILED, MEMBER_JOIN, MemberEvent
from gossipd.daemon.handlers.dispatch.executor import LOOKUP_INTERVAL_S
from gossipd.daemon.handlers.dispatch.faults import RELOAD_GRACE_S
from gossipd.daemon.handlers.dispatch.service_launcher import ServiceLauncher
from gossipd.daemon.handlers.launch.launcher import NotConfigured
from tests.support.members import build_member
from tests.support.virtual import in_real_time, in_virtual_time
from tests.unit.daemon.handlers.dispatch.test_edits import runs
from tests.unit.daemon.handlers.dispatch.test_event_failures import ON_USER, Service, daemon  # noqa: F401
from tests.unit.daemon.handlers.dispatch.test_faults import after
from tests.unit.daemon.handlers.service import test_server
from tests.unit.daemon.handlers.service.test_server import not_roots  # noqa: F401
from tests.unit.daemon.handlers.support import Script, query, table, user

# ruff: noqa: F811

EDITED = replace(ON_USER, script="b")
EVENTS = [user(str(number), number) for number in range(1, 6)]
WAITS = ["handler 1 (user) has events that wait, because the handler service refuses its script"]
ON_MEMBERS = table("a", (MEMBER_JOIN, ""), (MEMBER_FAILED, ""))
KINDS = MEMBER_JOIN, MEMBER_FAILED
CHANGES = [MemberEvent(kind, [build_member(name, bytes(4))]) for name in ("ann", "bea") for kind in KINDS]


class Strict(Service):
    """Refuses the scripts that are not in `files`, which takes a moment."""

    def __init__(self, files, **scripts):
        super().__init__(**scripts)
        self.files = files
        self.refusals = 0

    async def start(self, handler, variables, stdin, token=b"", claim=None):
        if handler.script in self.files:
            return await super().start(handler, variables, stdin, token)

        async def refuse(timeout_s, on_near_timeout):
            await trio.sleep(0.1)
            self.refusals += 1
            raise NotConfigured("unknown")

        return refuse

    async def is_configured(self, handler, variables):
        return handler.script in self.files


def states(engine):
    return list(engine.node.host.handler_runs.unfinished().values())


@pytest.mark.parametrize(
    ("files", "handlers", "expected"), [("b", [EDITED], "b1 b2 b3 b4 b5"), ("a", None, "a1 a2 a3 a4 a5"), ("", [], "")]
)
@in_virtual_time
async def test_refused_runs_wait_for_a_reload_or_for_the_edit_to_be_undone(daemon, files, handlers, expected):
    async with daemon(service := Strict("b"), ON_USER) as (engine, dispatcher):
        assert not await after(engine, RELOAD_GRACE_S - 1, *EVENTS)
        assert await after(engine, 2) == WAITS == await after(engine, 10_000)
        assert "systemctl reload gossipd" in [part.text for part in engine.faults.troubles()[0].advice_parts]
        assert states(engine) == [False] * 5 and service.refusals == 1
        service.files = files
        if handlers is not None:
            dispatcher.replace(handlers)
        assert not await after(engine, LOOKUP_INTERVAL_S + 6)
        assert runs(service) == expected and not states(engine) and not service.kept


@pytest.mark.parametrize("reload_at", [0.05, 1])
@in_virtual_time
async def test_a_refused_run_keeps_its_turn_even_if_the_reload_comes_before_the_refusal(daemon, reload_at):
    async with daemon(service := Strict("b", b=Script(10)), ON_USER) as (engine, dispatcher):
        await after(engine, reload_at, EVENTS[0])
        dispatcher.replace([EDITED])
        await after(engine, 1)
        assert not await after(engine, 30, EVENTS[1])
    assert runs(service) == "b1 b2" and service.runs[1].start == service.runs[0].end


@pytest.mark.parametrize("is_shutdown", [False, True])
@in_virtual_time
async def test_refused_runs_do_not_delay_a_stop_and_follow_in_order_after_the_restart(daemon, is_shutdown):
    service, other = Strict("bc"), table("c", ("user", "2"), queue="q")
    async with daemon(service, replace(ON_USER, queue="q"), other) as (engine, dispatcher):
        await after(engine, 1, *EVENTS[:3])
        await dispatcher.close(is_shutdown)
        assert trio.current_time() == 1 and states(engine) == [False] * 4
    async with daemon(service, replace(EDITED, queue="q"), other) as (engine, _):
        assert not await after(engine, 10)
    assert runs(service) == "b1 b2 c2 b3"


@pytest.mark.parametrize("unique", [False, True])
@pytest.mark.parametrize("restarts", [0, 1, 2])
@in_virtual_time
async def test_a_refused_job_runs_once(daemon, unique, restarts):
    service, event = Strict("b"), user("1", payload=b"x")
    old, new = (replace(handler, once="job", unique=unique) for handler in (ON_USER, EDITED))
    async with daemon(service, old) as (engine, dispatcher):
        dispatcher._enqueue(old, event)
        assert not await after(engine, 20)
        if not restarts:
            dispatcher.replace([new])
            assert not await after(engine, 20)
    for handler in [old] * (restarts - 1) + [new]:
        async with daemon(service, handler) as (engine, _):
            assert not await after(engine, 20)
    async with daemon(service, new) as (engine, dispatcher):
        assert runs(service) == "b1"
        dispatcher._enqueue(new, event)
        assert not await after(engine, 20)
    assert runs(service) == ("b1" if unique else "b1 b1")


def member_runs(service):
    return [(run.script, run.variables[b"SERF_EVENT"].decode(), run.stdin.split()[0].decode()) for run in service.runs]


@pytest.mark.parametrize("script", ["b", "a"], ids=["reloaded", "undone"])
@in_virtual_time
async def test_refused_member_events_run_in_their_order_after_a_reload_or_an_undone_edit(daemon, script):
    async with daemon(service := Strict("b"), ON_MEMBERS) as (engine, dispatcher):
        assert not await after(engine, RELOAD_GRACE_S - 10, *CHANGES)
        service.files = script
        if script == "b":
            dispatcher.replace([replace(ON_MEMBERS, script="b")])
        assert not await after(engine, 20)
        assert member_runs(service) == [(script, event.kind, event.members[0].name) for event in CHANGES]
        assert not engine.node.held and "handler failures" not in engine.counters


@in_virtual_time
async def test_refused_member_events_together_hold_up_other_handlers_only_for_the_grace_period(daemon):
    async with daemon(service := Strict("c"), *(replace(ON_MEMBERS, script=name) for name in "abc")) as (engine, _):
        await after(engine, RELOAD_GRACE_S - 1, *CHANGES)
        assert not service.runs
        assert await after(engine, 10)
        assert member_runs(service) == [("c", event.kind, event.members[0].name) for event in CHANGES]
        assert not engine.node.held and engine.counters["handler failures"] == 2 * len(CHANGES)


@in_virtual_time
async def test_member_events_wait_again_for_a_later_edit(daemon):
    async with daemon(service := Strict("b"), ON_MEMBERS) as (engine, dispatcher):
        await after(engine, 2 * RELOAD_GRACE_S + 1, CHANGES[0])
        await after(engine, 2, CHANGES[1])
        dispatcher.replace([replace(ON_MEMBERS, script="b")])
        await after(engine, 2)
    assert member_runs(service) == [("b", MEMBER_FAILED, "ann")]


@in_virtual_time
async def test_a_member_event_that_is_refused_during_a_shutdown_is_not_tried_again(daemon):
    async def finds_the_script(handler, variables):
        return True

    service = Strict("b")
    service.is_configured = finds_the_script
    async with daemon(service, ON_MEMBERS) as (engine, dispatcher):
        await after(engine, 1, CHANGES[1])
        await dispatcher.close(is_shutdown=True)
        assert service.refusals == 2 and engine.node.held == ["ann"]


@pytest.mark.parametrize("is_shutdown", [False, True])
@in_virtual_time
async def test_a_stop_leaves_refused_departures_in_the_snapshot_without_a_delay(daemon, is_shutdown):
    async with daemon(Strict("b"), ON_MEMBERS) as (engine, dispatcher):
        await after(engine, 1, *CHANGES[1:])
        await dispatcher.close(is_shutdown)
        assert trio.current_time() == 1 and sorted(engine.node.held) == ["ann", "bea"]


@in_virtual_time
async def test_a_stop_runs_the_member_events_of_a_script_that_is_no_longer_refused(daemon):
    async with daemon(service := Strict("b"), ON_MEMBERS) as (engine, _):
        await after(engine, 1, *CHANGES)
        service.files = "a"
    assert len(service.runs) == len(CHANGES) and not engine.node.held


@in_virtual_time
async def test_a_refused_query_fails_at_once(daemon):
    async with daemon(Strict("b"), table("a")) as (engine, _):
        await after(engine, 1, query(1))
        assert engine.counters["handler failures"] == 1


@in_real_time
async def test_a_lookup_follows_the_files_and_neither_runs_nor_logs_anything(tmp_path, caplog):
    script, variables = f"touch {tmp_path}/ran", {b"SERF_EVENT": b"user", b"SERF_USER_EVENT": b"x"}
    async with test_server.serving(tmp_path, test_server.table(script)) as path:
        launcher = ServiceLauncher(path, "")
        assert await launcher.is_configured(table(script), variables)
        assert not await launcher.is_configured(table(script, user="other"), variables)
        (tmp_path / "config/site.toml").write_text(test_server.table("true"))
        assert not await launcher.is_configured(table(script), variables) and not caplog.text
        with pytest.raises(NotConfigured):
            await test_server.run_in_service(path, script, variables=variables)
    assert not (tmp_path / "ran").exists()
