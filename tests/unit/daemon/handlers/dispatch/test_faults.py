"""Which behaviour of a handler is a trouble, and when that ends."""

from __future__ import annotations

from dataclasses import replace

import pytest
import trio

from gossipd.config.loader import load
from gossipd.core.events import MEMBERS, MemberEvent
from gossipd.daemon.handlers.dispatch import dispatcher as dispatcher_module
from gossipd.daemon.handlers.dispatch.executor import CHILDREN_MAX
from gossipd.daemon.handlers.dispatch.faults import (
    EVENTS_TEXT_MAX,
    FAILURE_KEPT_S,
    LONG_RUN_S,
    PILE_MIN,
    RECHECK_S,
    SERVICE_GRACE_S,
    WAIT_MAX_S,
    HandlerFaults,
)
from gossipd.daemon.handlers.dispatch.members_reconciler import CHANGE_WAIT_MAX_S, DEFERRED_MAX_S
from gossipd.daemon.handlers.dispatch.service_launcher import RETRY_S, ServiceLauncher
from gossipd.daemon.handlers.launch.ordering import LONG_WAIT_S, QUERY_GRACE_S, Backlog
from gossipd.daemon.handlers.launch.process import ProcessResult
from gossipd.daemon.handlers.launch.user import HandlerError
from gossipd.daemon.handlers.service import protocol
from gossipd.daemon.handlers.signatures.claim import CannotVerify
from gossipd.daemon.health.faults import QUIET_MIN_S
from gossipd.model.rendering.left_out import left_out_line
from gossipd.model.rendering.panic_threshold import KEEPS_FAILED_MEMBERS
from tests.support.members import build_member
from tests.support.subsystems import FakeReadiness
from tests.support.virtual import in_virtual_time
from tests.unit.daemon.handlers.dispatch.test_members_reconciler import JOIN, members_handler
from tests.unit.daemon.handlers.dispatch.test_service_launcher import serve
from tests.unit.daemon.handlers.support import FakeLauncher, Script, an_engine, emit, query, running, table, user

ON_USER = table("secret", ("user", ""))
ON_QUERY = table("secret", ("query", ""))
ON_JOIN = table("secret", ("member-join", ""))
PATIENT = table("secret", ("user", ""), timeout_s=1e6, sets_timeout=True)


def reasons(engine) -> list[str]:
    troubles = engine.faults.troubles()
    assert all(trouble.cause == "handler" and "secret" not in trouble.reason for trouble in troubles)
    return [trouble.reason for trouble in troubles]


async def after(engine, seconds: float, *events) -> list[str]:
    """Emit the events, wait, and return the reasons of the troubles."""
    emit(engine, *events)
    await trio.sleep(seconds)
    return reasons(engine)


class FlakyLauncher(FakeLauncher):
    """Finds that no handler can run while `error` is set."""

    error = ""

    def validate(self, handler):
        if self.error:
            raise HandlerError(self.error)


def following(*handlers, backlogs=()):
    """Return an engine, a launcher, and the faults of these handlers, for a test that reports the runs itself."""
    engine, launcher = an_engine(), FlakyLauncher()
    faults = HandlerFaults(engine, launcher, lambda: backlogs)
    faults.replace(handlers)
    return engine, launcher, faults


def exited(status: int) -> ProcessResult:
    return ProcessResult(status, b"", 1.0, False)


@in_virtual_time
async def test_failures_end_when_the_handler_has_not_run_for_long_or_is_removed_but_not_with_any_reload():
    engine = an_engine()
    async with running(engine, ON_QUERY, launcher=FakeLauncher(secret=Script(status=127))) as dispatcher:
        assert await after(engine, FAILURE_KEPT_S, query(1), query(2))
        assert not await after(engine, 3)
        dispatcher.replace([table("other", ("user", "")), ON_QUERY])
        assert await after(engine, 2, query(3))
        emit(engine, query(4), query(5))
        dispatcher.replace([])
        assert not reasons(engine) and not await after(engine, 5)


@pytest.mark.parametrize(
    ("script", "is_trouble"),
    [(Script(status=1), False), (Script(status=126), True), (Script(status=127), True), (Script(duration_s=61), True)],
)
@in_virtual_time
async def test_a_handler_for_queries_fails_only_if_it_gives_no_answer(script, is_trouble):
    engine, launcher = an_engine(), FakeLauncher(secret=script)
    async with running(engine, table("secret", ("query", ""), timeout_s=60), launcher=launcher):
        assert bool(await after(engine, 200, query(1), query(2))) == is_trouble
        launcher.scripts = {"secret": Script(status=2)}
        assert not await after(engine, 2, query(3))


@in_virtual_time
async def test_a_handler_keeps_its_failures_when_it_moves_and_a_duplicate_has_the_first_number():
    _, _, faults = following(ON_USER)
    faults.of(ON_USER).note_result(user("a"), exited(1))
    faults.replace([table("other", ("user", "a"), ("query", "")), ON_USER, ON_USER])
    assert faults.failure_counts() == {"1 user:a,query": "0", "2 user": "1"}


@in_virtual_time
async def test_a_signed_command_that_runs_ends_the_troubles_of_its_handler_even_if_it_fails():
    handler = table("secret", ("query", "exec"), signers="/keys")
    engine, launcher, faults = following(handler)
    for _ in range(2):
        faults.of(handler).note_error(query(1), CannotVerify("ssh-keygen hangs"))
    launcher.error = "no signers"
    faults.of(handler).note_error(query(1), CannotVerify("no signers"))
    assert reasons(engine) == [
        "handler 1 (query:exec) keeps failing: its last run could not be carried out",
        "handler 1 (query:exec) cannot be started",
    ]
    launcher.error = ""
    faults.of(handler).note_result(query(1), exited(127))
    assert reasons(engine) == []
    faults.replace([])
    faults.of(handler).note_error(query(1), CannotVerify("no signers"))
    assert reasons(engine) == []


@in_virtual_time
async def test_the_errors_of_a_handler_that_cannot_be_started_are_a_second_trouble_only_for_a_file():
    handler = table("secret")
    engine, launcher, faults = following(handler)
    launcher.error = "there is no user ann"
    faults.of(handler).verify_can_run()
    for event in (user("a"), JOIN, MemberEvent(MEMBERS, [])):
        faults.of(handler).note_error(event, HandlerError(launcher.error))
    stale = "handler 1 (*) has left its file out of date: its last run could not be carried out"
    assert reasons(engine) == ["handler 1 (*) cannot be started", stale]
    launcher.error = ""
    assert await after(engine, RECHECK_S - 1) == ["handler 1 (*) cannot be started", stale]
    assert await after(engine, 1) == [stale]
    for _ in range(2):
        faults.of(handler).note_error(query(1), HandlerError("lost"))
    assert reasons(engine) == [stale, "handler 1 (*) keeps failing: its last run could not be carried out"]


@pytest.mark.parametrize(("length", "mark"), [(EVENTS_TEXT_MAX, ""), (EVENTS_TEXT_MAX + 1, "...")])
@in_virtual_time
async def test_a_long_list_of_events_is_cut_in_the_reason(length, mark):
    engine, name = an_engine(), "x" * (length - len("user:"))
    async with running(engine, table("secret", ("user", name)), launcher=FakeLauncher(secret=Script(status=1))):
        (reason,) = await after(engine, 3, user(name), user(name))
    assert reason.startswith(f"handler 1 ({f'user:{name}'[:EVENTS_TEXT_MAX]}{mark}) has not succeeded")


@in_virtual_time
async def test_a_handler_that_cannot_be_started_is_a_trouble_before_any_event_and_until_it_can():
    def no_user(handler):
        raise HandlerError("there is no user ann")

    engine, launcher = an_engine(), FakeLauncher()
    launcher.validate = no_user
    async with running(engine, ON_USER, launcher=launcher):
        assert reasons(engine) == ["handler 1 (user) cannot be started"]
        del launcher.validate
        assert not await after(engine, RECHECK_S)


@pytest.mark.parametrize(
    ("waiting", "limit_s", "words"), [(PILE_MIN, LONG_WAIT_S, "does not move"), (PILE_MIN - 1, WAIT_MAX_S, "so slow")]
)
@in_virtual_time
async def test_a_script_that_hangs_is_a_trouble_while_runs_wait_for_it(waiting, limit_s, words):
    engine, launcher = an_engine(), FakeLauncher(secret=Script(1000))
    async with running(engine, PATIENT, launcher=launcher):
        assert not await after(engine, limit_s - 1, *[user("a")] * (1 + waiting))
        assert words in (await after(engine, 2))[0]
        launcher.scripts = {}
        assert not await after(engine, 1000)


@in_virtual_time
async def test_the_script_that_holds_up_a_shared_queue_is_named_and_not_those_that_wait():
    engine = an_engine()
    handlers = table("waits", ("user", "a"), queue="q"), table("secret", ("user", "b"), queue="q", timeout_s=1e6)
    async with running(engine, *handlers, launcher=FakeLauncher(secret=Script(1000))) as dispatcher:
        (reason,) = await after(engine, LONG_WAIT_S + 1, user("b"), *[user("a")] * PILE_MIN)
        assert reason.startswith("handler 2 (user:b) ")
        dispatcher.replace(handlers[1:])
        assert not reasons(engine)


@pytest.mark.parametrize(
    ("running_s", "waits_s", "failure"),
    [
        (LONG_WAIT_S, [LONG_WAIT_S, 0, 0], "does not finish, so the queue behind it does not move"),
        (LONG_WAIT_S - 1, [100, 100, 100], ""),
        (100, [LONG_WAIT_S - 1, 0, 0], ""),
        (1, [WAIT_MAX_S, 0], "is so slow that runs wait for minutes in the queue behind it"),
    ],
)
@in_virtual_time
async def test_each_queue_is_judged_by_its_oldest_run_and_by_when_it_last_moved(running_s, waits_s, failure):
    await trio.sleep(1000)
    removed = table("removed")
    backlogs = [
        Backlog(ON_USER, 0, [(removed, 0)]),
        Backlog(ON_USER, 1000, [(ON_USER, 1000)]),
        Backlog(removed, 1000 - running_s, [(ON_USER, 1000 - wait_s) for wait_s in waits_s]),
    ]
    engine, _, _ = following(ON_USER, backlogs=backlogs)
    assert reasons(engine) == reasons(engine) == ([f"a removed handler (*) {failure}"] if failure else [])


@in_virtual_time
async def test_each_stuck_queue_is_its_own_trouble_and_ends_by_itself():
    handlers = table("a"), table("b")
    backlogs = [Backlog(handler, 0, [(handler, 0)]) for handler in handlers]
    engine, _, _ = following(*handlers, backlogs=backlogs)
    assert [reason[:9] for reason in await after(engine, WAIT_MAX_S)] == ["handler 1", "handler 2"]
    del backlogs[0]
    assert [reason[:9] for reason in reasons(engine)] == ["handler 2"]


@in_virtual_time
async def test_a_long_script_is_no_trouble_if_nothing_waits_or_if_it_has_taken_as_long_before():
    engine = an_engine()
    async with running(engine, PATIENT, launcher=FakeLauncher(secret=Script(1000))):
        assert not await after(engine, 999, user("a"))
        assert not await after(engine, 2)
        assert not await after(engine, 999, *[user("a")] * (1 + PILE_MIN))


@in_virtual_time
async def test_dropped_events_are_a_trouble_for_a_while(monkeypatch):
    monkeypatch.setattr(dispatcher_module, "EVENTS_MAX", 2)
    engine = an_engine()
    async with running(engine, ON_JOIN, launcher=FakeLauncher(secret=Script(0.001))):
        assert "events are dropped" in (await after(engine, 1, *[JOIN] * 4))[0]
        assert not await after(engine, QUIET_MIN_S)


# Files


@in_virtual_time
async def test_one_failure_of_a_members_handler_is_a_trouble_until_a_retry_succeeds():
    engine, launcher = an_engine(), FakeLauncher(secret=Script(status=1))
    async with running(engine, members_handler("secret"), launcher=launcher):
        (reason,) = await after(engine, 2)
        assert reason == "handler 1 (members) has left its file out of date: its last run exited with status 1"
        launcher.scripts = {}
        assert not await after(engine, 10)  # The retry follows the interval and a pause of the same length.


@pytest.mark.parametrize("is_removed", [False, True])
@in_virtual_time
async def test_a_members_handler_that_is_deferred_for_long_is_a_trouble(is_removed):
    engine, readiness = an_engine(), FakeReadiness(lambda: "another member is found")
    async with running(engine, members_handler(), launcher=FakeLauncher(), readiness=readiness) as dispatcher:
        assert not await after(engine, DEFERRED_MAX_S - 1)
        assert await after(engine, 2) == ["handler 1 (members) does not update its file until another member is found"]
        if is_removed:
            dispatcher.replace([])
        else:
            readiness.not_ready_reason = str
        assert not await after(engine, 1)


@pytest.mark.parametrize(("changes", "limit_s"), [([], WAIT_MAX_S), ([JOIN], 5 + CHANGE_WAIT_MAX_S)])
@in_virtual_time
async def test_a_members_handler_that_hangs_is_a_trouble_sooner_if_a_change_waits(changes, limit_s):
    engine, launcher = an_engine(), FakeLauncher(secret=Script(1000))
    async with running(engine, members_handler("secret", timeout_s=1e6), launcher=launcher):
        await trio.sleep(0.1)
        assert not await after(engine, limit_s - 1, *changes)
        assert "does not finish" in (await after(engine, 2))[0]
        launcher.scripts = {}
        assert not await after(engine, 1000)


@pytest.mark.parametrize(
    ("script", "output", "is_trouble"),
    [("update", "", True), ("gossipctl render --failed a b", "", False), ("gossipctl render a b", "kept", True)],
)
@in_virtual_time
async def test_a_file_that_keeps_failed_members_is_a_trouble_until_they_are_back(script, output, is_trouble):
    engine = an_engine()
    launcher = FakeLauncher(**{script: Script(output=(output and KEEPS_FAILED_MEMBERS).encode())})
    members = [build_member(name, name.encode() * 4, status="failed", incarnation=1) for name in "bc"]
    engine.node.members = lambda: [build_member("a", b"aaaa"), *members]
    async with running(engine, members_handler(script), launcher=launcher):
        assert ["keeps failed members" in reason for reason in await after(engine, 2)] == [True] * is_trouble
        members.clear()
        launcher.scripts = {}
        assert not await after(engine, 10, JOIN)


@in_virtual_time
async def test_a_change_that_is_deferred_after_a_finished_run_does_not_blame_that_run():
    engine, readiness = an_engine(), FakeReadiness(str)
    async with running(engine, members_handler(), launcher=FakeLauncher(), readiness=readiness):
        await trio.sleep(10)
        readiness.not_ready_reason = lambda: "a join"
        assert await after(engine, 10 + CHANGE_WAIT_MAX_S, JOIN) == [
            "handler 1 (members) does not update its file until a join"
        ]


@in_virtual_time
async def test_the_last_run_of_a_removed_members_handler_leaves_no_trouble():
    engine, launcher = an_engine(), FakeLauncher(render=Script(10, output=KEEPS_FAILED_MEMBERS.encode()))
    async with running(engine, members_handler(), launcher=launcher) as dispatcher:
        await trio.sleep(1)
        dispatcher.replace([])
        assert not await after(engine, 20)


@pytest.mark.parametrize("by_check", [True, False])
@in_virtual_time
async def test_a_member_that_is_left_out_is_mentioned_and_tried_again_if_a_check_rejected_it(by_check):
    engine = an_engine()
    launcher = FakeLauncher(render=Script(output=left_out_line({"web2": "why"}, by_check).encode()))
    async with running(engine, members_handler(), launcher=launcher):
        await trio.sleep(2)
        (trouble,) = engine.faults.troubles()
        assert trouble.cause == "left out" and "web2" in trouble.reason and trouble.advice.endswith("why")
        launcher.scripts = {}
        await trio.sleep(60)
        assert bool(engine.faults.troubles()) != by_check
        assert not await after(engine, 10, JOIN)


# The handler service


@pytest.mark.parametrize("handlers", [[], [ON_QUERY]])
@in_virtual_time
async def test_a_missing_socket_of_the_service_is_a_trouble_if_there_are_handlers(tmp_path, handlers):
    engine, path = an_engine(), tmp_path / "handlers.sock"
    async with running(engine, *handlers, launcher=ServiceLauncher(str(path), "")):
        assert not await after(engine, 5, query(1), query(2))
        assert len(await after(engine, SERVICE_GRACE_S)) == len(handlers)
        path.touch()
        with pytest.MonkeyPatch.context() as patch:
            serve(patch, {(protocol.TOKENS, b""): protocol.encode_tokens(())})
            assert not await after(engine, RETRY_S + 0.1)


@in_virtual_time
async def test_a_service_that_does_not_reply_is_a_trouble_and_is_asked_again_only_until_it_does(tmp_path, monkeypatch):
    engine, replies = an_engine(), {}
    connections = serve(monkeypatch, replies)
    async with running(engine, ON_USER, launcher=ServiceLauncher(str(tmp_path), "")) as dispatcher:
        with pytest.raises(HandlerError):
            await dispatcher.confirm_handlers()
        assert not reasons(engine)
        assert "service is unreachable" in (await after(engine, SERVICE_GRACE_S))[0]
        replies[protocol.TOKENS, b""] = protocol.encode_tokens(())
        assert not await after(engine, 20)
        count = len(connections)
        assert not await after(engine, 1000) and len(connections) == count


@in_virtual_time
async def test_work_may_wait_for_twice_the_longest_success_of_a_script():
    _, _, faults = following(ON_USER)
    for status, duration_s in ((0, 50.0), (0, 10.0), (1, 500.0)):
        faults.of(ON_USER).note_result(user("a"), ProcessResult(status, b"", duration_s, False))
    assert [faults.of(ON_USER).patience_s(at_least_s) for at_least_s in (30, 101)] == [100, 101]


@in_virtual_time
async def test_every_kind_of_trouble_ends_with_the_removal_of_its_handler():
    engine, launcher, faults = following(ON_USER)
    launcher.error = "there is no user ann"
    faults.of(ON_USER).verify_can_run()
    faults.of(ON_USER).note_dropped_event()
    for event in (query(1), query(2), MemberEvent(MEMBERS, [])):
        faults.of(ON_USER).note_result(event, exited(127))
    assert len(reasons(engine)) == 4
    faults.replace([])
    faults.of(ON_USER).note_error(MemberEvent(MEMBERS, []), HandlerError("lost"))
    assert reasons(engine) == []


@pytest.mark.parametrize("script", [Script(1e5), Script(output=KEEPS_FAILED_MEMBERS.encode())], ids=["hangs", "keeps"])
@in_virtual_time
async def test_the_troubles_of_a_file_end_as_soon_as_its_handler_is_removed(script):
    engine = an_engine()
    async with running(
        engine, members_handler("secret", timeout_s=1e6), launcher=FakeLauncher(secret=script)
    ) as dispatcher:
        await trio.sleep(0.5)
        assert await after(engine, WAIT_MAX_S, JOIN)
        dispatcher.replace([])
        assert reasons(engine) == []


@in_virtual_time
async def test_a_member_that_is_leaving_is_not_a_failed_member_in_the_file():
    engine, launcher = an_engine(), FakeLauncher()
    members = [build_member("a", b"aaaa"), build_member("b", b"bbbb", status="leaving")]
    engine.node.members = lambda: members
    async with running(engine, members_handler(), launcher=launcher):
        assert not await after(engine, 2)
    assert len(launcher.runs) == 1


@pytest.mark.parametrize("event", [user("a"), query(1), JOIN])
@in_virtual_time
async def test_a_lone_script_that_hangs_is_a_trouble_until_it_ends_and_then_may_take_twice_as_long(event):
    engine, launcher = an_engine(), FakeLauncher(secret=Script(900))
    async with running(engine, table("secret"), launcher=launcher):
        assert not await after(engine, LONG_RUN_S - 1, event)
        assert await after(engine, 2) == ["handler 1 (*) has a run that has not ended after 10m"]
        assert not await after(engine, 300)
        launcher.scripts["secret"] = Script(2000)
        assert not await after(engine, 1799, event)
        assert await after(engine, 2) == ["handler 1 (*) has a run that has not ended after 30m"]


@pytest.mark.parametrize(("line", "is_trouble"), [("", True), ("timeout = '2h'", False), ("timeout = '12h'", False)])
@in_virtual_time
async def test_a_timeout_in_the_settings_allows_a_long_run_also_after_a_reload(tmp_path, line, is_trouble):
    (tmp_path / "a.toml").write_text(f"[[handler]]\nrun = 'secret'\n{line}\n")
    (handler,) = load([str(tmp_path / "a.toml")]).handlers
    engine = an_engine()
    before = table("secret", unsafe_names=False)
    async with running(engine, before, launcher=FakeLauncher(secret=Script(5000))) as dispatcher:
        assert await after(engine, LONG_RUN_S + 1, user("a"))
        dispatcher.replace([handler])
        assert bool(reasons(engine)) == is_trouble
        dispatcher.replace([])
        assert not reasons(engine)


@pytest.mark.parametrize(("name", "is_trouble"), [("exec", False), ("deploy", True)])
@in_virtual_time
async def test_a_signed_command_may_take_long_but_no_other_signed_query(name, is_trouble):
    engine = an_engine()
    handler = table("secret", ("query", "exec"), ("query", "deploy"), signers="/keys")
    async with running(engine, handler, launcher=FakeLauncher(secret=Script(5000))):
        assert bool(await after(engine, 4000, replace(query(1, name), signature=b"x"))) == is_trouble


@in_virtual_time
async def test_commands_that_hang_hold_up_no_other_script_and_are_a_trouble_while_further_ones_wait():
    engine, launcher = an_engine(), FakeLauncher(secret=Script(5000))
    commands = [replace(query(number, "exec"), signature=b"x") for number in range(CHILDREN_MAX + 1)]
    handlers = table("secret", ("query", "exec"), signers="/keys"), table("deploy", ("user", ""))
    async with running(engine, *handlers, launcher=launcher):
        assert not await after(engine, 1000, *commands[1:])
        assert not await after(engine, WAIT_MAX_S - 1, commands[0], user("a"))
        assert launcher.timeline()[-1] == ("deploy", 1000, 1001)
        assert await after(engine, 2) == ["commands wait for minutes, because 64 others are still running"]
        assert not await after(engine, 4000)


@in_virtual_time
async def test_a_long_wait_for_a_slot_is_a_trouble():
    engine = an_engine()
    handlers = [replace(PATIENT, script=str(number)) for number in range(CHILDREN_MAX + 1)]
    async with running(engine, *handlers, launcher=FakeLauncher(**{one.script: Script(400) for one in handlers})):
        assert not await after(engine, WAIT_MAX_S - 1, user("a"))
        assert await after(engine, 2) == ["handlers wait for minutes, because 64 scripts are still running"]
        assert not await after(engine, 100)


@in_virtual_time
async def test_a_handler_for_members_and_events_has_a_time_limit_for_each():
    engine, launcher = an_engine(), FakeLauncher(secret=Script(100))
    async with running(engine, table("secret", (MEMBERS, ""), ("user", "")), launcher=launcher):
        assert await after(engine, 300, user("a")) == [
            "handler 1 (members,user) has left its file out of date: its last run timed out after 60 s"
        ]
    assert {(run.variables[b"SERF_EVENT"], round(run.end - run.start)) for run in launcher.runs if run.end} == {
        (b"members", 60),
        (b"user", 100),
    }


@in_virtual_time
async def test_a_script_that_hangs_and_holds_up_others_is_one_trouble():
    engine = an_engine()
    async with running(engine, ON_USER, launcher=FakeLauncher(secret=Script(5000))):
        (reason,) = await after(engine, LONG_RUN_S + 1, user("a"), user("a"))
    assert "queue behind it" in reason


@in_virtual_time
async def test_a_script_in_serfs_syntax_that_hangs_is_a_trouble_and_is_not_killed():
    engine, launcher = an_engine(), FakeLauncher(secret=Script(1e6))
    async with running(engine, "user=secret", launcher=launcher):
        assert not await after(engine, LONG_RUN_S - 1, user("a"))
        assert await after(engine, 2) == ["handler 1 (user) has a run that has not ended after 10m"]
        assert not await after(engine, 1e6) and launcher.runs[0].end == 1e6


@in_virtual_time
async def test_a_queue_that_moves_is_no_trouble_between_two_runs():
    engine, launcher = an_engine(), FakeLauncher(secret=Script(10))
    async with running(engine, ON_USER, launcher=launcher):
        emit(engine, *(user("deploy", ltime) for ltime in range(12)))
        for number in range(1, 9):
            await trio.sleep_until(10 * number)
            for _ in range(50):  # This looks after every step of the change from one run to the next.
                assert not reasons(engine)
                await trio.lowlevel.checkpoint()


@pytest.mark.parametrize(("busy_s", "starts"), [(2 + QUERY_GRACE_S, [0, 32]), (4 + QUERY_GRACE_S, [0])])
@in_virtual_time
async def test_a_query_does_not_start_long_after_its_timeout(caplog, busy_s, starts):
    engine, launcher = an_engine(), FakeLauncher(secret=Script(busy_s))
    async with running(engine, ON_QUERY, launcher=launcher):
        await after(engine, 200, *(replace(query(id), deadline=3) for id in (1, 2)))
    assert launcher.starts() == starts
    assert ("earlier runs were still in progress after 33 s" in caplog.text) == (len(starts) == 1)


@in_virtual_time
async def test_queries_that_a_slow_script_keeps_out_are_no_trouble():
    engine = an_engine()
    async with running(engine, ON_QUERY, launcher=FakeLauncher(secret=Script(120))):
        assert not await after(engine, 100, *(replace(query(id), deadline=3) for id in (1, 2, 3)))
