"""The dispatcher and the executor. Most tests use a fake launcher in virtual time; the last ones run real scripts."""

from __future__ import annotations

import logging
import signal
from dataclasses import replace
from math import inf
from typing import Any

import pytest
import trio
import trio.testing

from gossipd.core.commands import Command, Decline, Report, Respond, ScriptResult
from gossipd.core.effects import Reply
from gossipd.core.events import MEMBER_FAILED, MEMBER_JOIN, MEMBER_LEAVE, MEMBER_REAP, MEMBER_UPDATE, MemberEvent
from gossipd.daemon.handlers.dispatch import dispatcher as dispatcher_module
from gossipd.daemon.handlers.dispatch.dispatcher import EVENTS_MAX, SHUTDOWN_WAIT_S, STOP_GRACE_S
from gossipd.daemon.handlers.dispatch.executor import CHILDREN_MAX
from gossipd.daemon.handlers.launch import process
from gossipd.daemon.handlers.launch.log_text import SCRIPT_CHARACTERS_MAX, abbreviate
from gossipd.daemon.handlers.launch.user import HandlerError
from gossipd.daemon.handlers.service.protocol import ServiceStopped
from gossipd.errors import CommandError
from tests.support.fakenode import FakeNode
from tests.support.members import build_member
from tests.support.virtual import in_real_time, in_virtual_time, until
from tests.unit.daemon.handlers.support import (
    FakeLauncher,
    Script,
    alive,
    an_engine,
    emit,
    lines,
    logged,
    query,
    recording,
    running,
    table,
    user,
)

HUNG = Script(duration_s=inf)

# --- events


@in_virtual_time
async def test_runs_of_one_script_keep_their_order_whichever_handler_matched():
    engine, launcher = an_engine(), FakeLauncher()
    async with running(engine, "user:a=x", "user:b=x", table("x", ("user", "c")), launcher=launcher):
        emit(engine, user("a", 1), user("b", 2), user("c", 3), user("a", 4))
        await trio.sleep(10)
    assert [run.variables[b"SERF_USER_LTIME"] for run in launcher.runs] == [b"1", b"2", b"3", b"4"]
    assert launcher.starts() == [0, 1, 2, 3]


@in_virtual_time
async def test_handlers_in_serfs_notation_run_one_after_the_other():
    engine, launcher = an_engine(), FakeLauncher()
    async with running(engine, "user:deploy=deploy", "user:restart=restart", launcher=launcher):
        emit(engine, user("deploy"), user("restart"))
        await trio.sleep(10)
    assert launcher.timeline() == [("deploy", 0, 1), ("restart", 1, 2)]


@pytest.mark.parametrize(
    ("queue", "expected"),
    [
        ("", {("join", b"ann", 0), ("leave", b"bea", 0), ("leave", b"ann", 5)}),
        ("backends", {("join", b"ann", 0), ("leave", b"bea", 5), ("leave", b"ann", 6)}),
    ],
)
@in_virtual_time
async def test_the_script_for_a_leave_waits_for_the_script_for_that_members_join(queue, expected):
    engine, launcher = an_engine(), FakeLauncher(join=Script(5))
    ann, bea = engine.node.members(), [build_member("bea", bytes(4))]
    handlers = table("join", (MEMBER_JOIN, ""), queue=queue), table("leave", (MEMBER_LEAVE, ""), queue=queue)
    async with running(engine, *handlers, launcher=launcher):
        emit(engine, MemberEvent(MEMBER_JOIN, ann), MemberEvent(MEMBER_LEAVE, bea), MemberEvent(MEMBER_LEAVE, ann))
        await trio.sleep(10)
    assert {(run.script, run.stdin[:3], run.start) for run in launcher.runs} == expected


@pytest.mark.parametrize("kind", [MEMBER_LEAVE, MEMBER_FAILED, MEMBER_REAP])
@pytest.mark.parametrize(("stop_at", "pinned"), [(1, ["bea", "ann"]), (10.5, [])])
@in_virtual_time
async def test_a_departed_member_stays_in_the_snapshot_until_its_script_starts(kind, stop_at, pinned):
    engine, launcher = an_engine(), FakeLauncher(join=Script(10), depart=HUNG)
    ann = engine.node.members()
    both = [build_member("bea", bytes(4)), *ann]
    async with running(engine, table("join", (MEMBER_JOIN, "")), table("depart", (kind, "")), launcher=launcher):
        emit(engine, MemberEvent(MEMBER_JOIN, ann), MemberEvent(kind, both))
        await trio.sleep(stop_at)
    assert engine.node.held == pinned


@in_virtual_time
async def test_a_member_that_has_not_departed_is_not_pinned_while_its_script_waits():
    engine = an_engine()
    ann = engine.node.members()
    async with running(engine, "x", launcher=FakeLauncher(x=HUNG)):
        emit(engine, MemberEvent(MEMBER_JOIN, ann), MemberEvent(MEMBER_UPDATE, ann))
    assert engine.node.held == []


@in_virtual_time
async def test_the_snapshot_is_saved_before_each_script_starts():
    """Otherwise a script that reboots the machine would run again after every boot."""
    engine, launcher = an_engine(), FakeLauncher()
    async with running(engine, "x", launcher=launcher, save=lambda: trio.sleep(0.25)):
        emit(engine, query(1), user("deploy"))
        await trio.sleep(10)
    assert [(run.variables[b"SERF_EVENT"], run.start) for run in launcher.runs] == [(b"query", 0.25), (b"user", 1.5)]


@pytest.mark.parametrize(
    ("name", "safe"),
    [
        ("web-1.eu_2@x", True),
        ("web 1", True),
        ("Zo\u00eb's laptop", True),
        ("\udcff", True),
        ("", False),
        ("a\n", False),
        ("$(id)", False),
        ("$HOME", False),
        ("x;id", False),
        ("x&id", False),
        ("x|id", False),
        ("x>ran", False),
        ("x<ran", False),
        ("`id`", False),
        ("x\\073id", False),
        ("../x", False),
        ("-oProxyCommand=id", False),
    ],
)
@in_virtual_time
async def test_member_names_that_a_shell_could_execute_reach_only_handlers_that_allow_them(caplog, name, safe):
    engine, launcher = an_engine(), FakeLauncher()
    fine, other = build_member("fine", bytes(4)), build_member(name, bytes(4))
    strict_join = table("strict", (MEMBER_JOIN, ""), unsafe_names=False)
    strict_leave = table("leave", (MEMBER_LEAVE, ""), unsafe_names=False)
    async with running(engine, "member-join=any", strict_join, strict_leave, launcher=launcher):
        emit(engine, MemberEvent(MEMBER_JOIN, [other, fine]), MemberEvent(MEMBER_LEAVE, [other]))
        await trio.sleep(10)
    member_counts = {run.script: run.stdin.count(b"\n") for run in launcher.runs}
    assert member_counts == ({"any": 2, "strict": 2, "leave": 1} if safe else {"any": 2, "strict": 1})
    warning = (
        f"member names unsafe in scripts event=member-join members=1 names=[{ascii(name)}] handlers_run=1 "
        "handlers_skipped=1"
    )
    assert logged(caplog) == ([] if safe else [warning])


@in_virtual_time
async def test_the_warning_counts_all_unsafe_names_and_shows_the_first_five(caplog):
    engine, launcher = an_engine(), FakeLauncher()
    members = [build_member(name, bytes(4)) for name in ("a", *(f"x;{number}" for number in range(6)), "b")]
    handlers = [table(script, (MEMBER_JOIN, ""), unsafe_names=script == "any") for script in ("one", "any", "two")]
    async with running(engine, *handlers, launcher=launcher):
        emit(engine, MemberEvent(MEMBER_JOIN, members))
        await trio.sleep(10)
    assert {run.script: run.stdin.count(b"\n") for run in launcher.runs} == {"one": 2, "any": 8, "two": 2}
    assert logged(caplog) == [
        "member names unsafe in scripts event=member-join members=6 names=['x;0', 'x;1', 'x;2', 'x;3', 'x;4'] "
        "handlers_run=1 handlers_skipped=2"
    ]


@in_virtual_time
async def test_events_beyond_a_scripts_backlog_are_dropped_with_one_warning_a_second(caplog):
    engine, launcher = an_engine(), FakeLauncher(hung=HUNG)
    async with running(engine, table("hung", ("user", "first")), table("x", ("user", "other")), launcher=launcher):
        emit(engine, *(user("first", number) for number in range(EVENTS_MAX + 5000)))
        emit(engine, user("other"))
        await trio.sleep(1)
        assert engine.counters == {"handler events dropped": 4999, "handler runs": 2}
        emit(engine, user("first"))
    assert logged(caplog) == [
        f"handler too slow, events dropped script='hung' dropped={dropped} waiting={EVENTS_MAX}"
        for dropped in (1, 4999)
    ]


@in_virtual_time
async def test_a_finished_run_frees_its_place_in_the_backlog_and_a_query_without_one_is_declined(monkeypatch):
    monkeypatch.setattr(dispatcher_module, "EVENTS_MAX", 1)
    commands: list[Command] = []
    engine, launcher = an_engine(recording(commands)), FakeLauncher()
    async with running(engine, "x", launcher=launcher):
        emit(engine, user("a"), user("b"), query(1))
        assert commands == [Decline(1)]
        await trio.sleep(1.5)
        emit(engine, user("c"), user("dropped"))
        await trio.sleep(10)
    assert launcher.starts() == [0, 1, 2]


@in_virtual_time
async def test_the_number_of_concurrent_scripts_is_limited():
    engine, launcher = an_engine(), FakeLauncher()
    async with running(engine, *(table(f"x{number}") for number in range(CHILDREN_MAX + 2)), launcher=launcher):
        emit(engine, user("x"))
        await trio.sleep(10)
    assert launcher.starts() == [0] * 64 + [1, 1]


@in_virtual_time
async def test_the_launcher_learns_of_accepted_settings_if_there_are_or_just_were_handlers():
    launcher = FakeLauncher()
    counts = []
    async with running(an_engine(), launcher=launcher) as dispatcher:
        for handlers in [], [table("x")], [], []:
            dispatcher.replace(handlers)
            await dispatcher.confirm_handlers()
            counts.append(launcher.accepted_settings)
        for has_checks in True, False, False:
            await dispatcher.confirm_handlers(has_checks=has_checks)
            counts.append(launcher.accepted_settings)
    assert counts == [0, 1, 2, 2, 3, 4, 4]


# --- queries


@pytest.mark.parametrize(
    ("first", "expected"),
    [(Script(5, output=b"first"), b"first"), (Script(5), b"second"), (Script(5, status=1, output=b"no"), b"second")],
)
@in_virtual_time
async def test_the_first_configured_handler_that_succeeds_with_output_responds(first, expected):
    commands: list[Command] = []
    engine, launcher = an_engine(recording(commands)), FakeLauncher(first=first, second=Script(output=b"second"))
    async with running(engine, "query=first", "query=second", launcher=launcher):
        emit(engine, query(1))
        await trio.sleep(10)
    assert commands == [Respond(1, expected)]


@pytest.mark.parametrize(("second_s", "responds_at"), [(1, 6), (7, 7)])
@in_virtual_time
async def test_a_slow_first_handler_holds_back_a_response_for_three_quarters_of_the_time_limit(second_s, responds_at):
    commands: list[Command] = []
    engine, launcher = an_engine(recording(commands)), FakeLauncher(first=HUNG, second=Script(second_s, output=b"2"))
    async with running(engine, "query=first", "query=second", launcher=launcher):
        await trio.sleep(100)
        emit(engine, replace(query(1), deadline=108.0))
        await trio.sleep(responds_at - 0.01)
        assert not commands
        await trio.sleep(0.02)
        assert commands == [Respond(1, b"2")]


@in_virtual_time
async def test_a_query_that_is_past_its_deadline_holds_back_no_response():
    commands: list[Command] = []
    engine, launcher = an_engine(recording(commands)), FakeLauncher(first=HUNG, second=Script(output=b"2"))
    async with running(engine, "query=first", "query=second", launcher=launcher):
        emit(engine, replace(query(1), deadline=-1.0))
    assert commands == [Respond(1, b"2")]


@in_virtual_time
async def test_a_sender_that_wants_results_gets_the_first_failure_or_else_the_first_output():
    commands: list[Command] = []
    engine = an_engine(recording(commands))
    launcher = FakeLauncher(
        failing=Script(status=3, output=b"one"),
        two=Script(output=b"two"),
        three=Script(output=b"three"),
        truncated=Script(output=b"end", left_out=1),
    )
    specs = "query=silent", "query=two", "query:a=failing", "query=truncated", "query=three"
    async with running(engine, *specs, launcher=launcher):
        emit(engine, replace(query(1, "a"), token=b"a"))
        await trio.sleep(10)
        emit(engine, replace(query(2, "b"), token=b"b"))
        await trio.sleep(10)
    running_a, end_a, running_b, end_b = commands
    assert (running_a, running_b) == (Report(b"a"), Report(b"b"))
    assert [(end.token, end.result.status, end.output, end.last, end.other_outputs) for end in (end_a, end_b)] == [
        (b"a", 3, b"one", True, []),
        (b"b", 0, b"two", True, [b"three"]),
    ]
    assert launcher.discarded == [b"a", b"b"]


@in_virtual_time
async def test_a_hung_handler_delays_neither_other_handlers_nor_responses():
    commands: list[Command] = []
    engine = an_engine(recording(commands))
    launcher = FakeLauncher(hung=HUNG, stuck=HUNG, load=Script(0.25, output=b"0.5"), record=Script(0.25))
    handlers = table("record", ("user", "")), table("load", ("query", "load")), table("hung"), table("stuck")
    async with running(engine, *handlers, launcher=launcher):
        for number in range(5):
            emit(engine, user("deploy", number), query(number), user("other"))
            await trio.sleep(0.375)
            assert commands == [Respond(id, b"0.5") for id in range(number + 1)]
            await trio.sleep(0.625)
    starts = [run.start for run in launcher.runs if run.script == "record"]
    assert starts == [number + offset for number in range(5) for offset in (0, 0.25)]


@pytest.mark.parametrize(
    "script", [Script(status=1, output=b"x"), Script(), Script(status=-9, output=b"x"), Script(inf, output=b"x")]
)
@in_virtual_time
async def test_a_query_is_declined_unless_a_script_succeeds_with_output(script):
    commands: list[Command] = []
    engine = an_engine(recording(commands))
    async with running(engine, table("x", ("query", ""), timeout_s=60), launcher=FakeLauncher(x=script)):
        emit(engine, query(1))
        await trio.sleep(100)
    assert engine.counters["handler runs"] == 1
    assert commands == [Decline(1)]


@in_virtual_time
async def test_a_query_is_declined_after_its_last_script_unless_another_subsystem_may_respond():
    commands: list[Command] = []
    engine, launcher = an_engine(recording(commands)), FakeLauncher(echo=Script(output=b"x"))
    async with running(engine, "query:a,query:b=silent", "query:b=echo", "query=quiet", launcher=launcher):
        assert engine.may_respond(query(1, "c")) and not engine.may_respond(user("c"))
        emit(engine, query(1, "a"), query(2, "b"))
        await trio.sleep(10)
    assert commands == [Decline(1), Respond(2, b"x")]
    commands.clear()
    engine.add_responder(lambda query: query.name == "a")
    async with running(engine, "query=silent", launcher=launcher):
        emit(engine, query(3, "a"), query(4, "b"))
        await trio.sleep(10)
    assert commands == [Decline(4)]


@in_virtual_time
async def test_a_response_that_the_core_rejects_is_logged(caplog):
    def reject(command: Command, id: int) -> list[Any]:
        if isinstance(command, Respond) and command.query == 1:
            raise CommandError("response is past the deadline")
        return [Reply(id, error="too large")]

    engine = an_engine(reject)
    async with running(engine, "query=x", launcher=FakeLauncher(x=Script(output=b"x"))):
        emit(engine, query(1), query(2))
        await trio.sleep(10)
    assert logged(caplog) == [
        f"handler response not sent script='x' event=query:load ltime=1 error={error!r}"
        for error in ("response is past the deadline", "too large")
    ]


@in_virtual_time
async def test_after_a_rejected_response_the_next_handlers_output_is_tried():
    payloads = []

    def reject_large(command: Command, id: int) -> list[Any]:
        payloads.append(command.payload)
        if command.payload == b"large":
            raise CommandError("too large")
        return [Reply(id)]

    engine, launcher = an_engine(reject_large), FakeLauncher(a=Script(1, output=b"large"), b=Script(2, output=b"small"))
    async with running(engine, "query=a", "query=b", launcher=launcher):
        emit(engine, query(1))
        await trio.sleep(10)
    assert payloads == [b"large", b"small"]


@in_virtual_time
async def test_a_result_is_not_the_last_if_another_subsystem_may_respond():
    commands: list[Command] = []
    engine = an_engine(recording(commands))
    engine.add_responder(lambda query: True)
    async with running(engine, "x", launcher=FakeLauncher()):
        emit(engine, replace(query(1), token=b"t"))
        await trio.sleep(10)
    assert commands[-1].result is not None and not commands[-1].last


@in_virtual_time
async def test_a_timeout_is_reported_to_the_sender_with_the_output_so_far():
    commands: list[Command] = []
    engine, launcher = an_engine(recording(commands)), FakeLauncher(x=Script(inf, output=b"end", left_out=7))
    async with running(engine, table("x", timeout_s=4.0), launcher=launcher):
        emit(engine, replace(query(1), token=b"t"))
        await trio.sleep(10)
    assert commands == [Report(b"t"), Report(b"t", ScriptResult(-15, 4.0, True, 7), b"end")]


@pytest.mark.parametrize(
    ("specs", "resumes"),
    [
        ([], False),
        (["user=x"], False),
        (["user=x", "query:a=y"], True),
        (["x"], True),
        ([table("x", ("user", ""), ("query", "a"), ("user", "b")), "user=y"], True),
    ],
)
@in_virtual_time
async def test_the_queries_of_a_previous_daemon_are_resumed_only_if_a_handler_is_for_queries(specs, resumes):
    class WithLeftover(FakeLauncher):
        async def resume_queries(self, report, guard):
            report(b"left over", None)

    commands: list[Command] = []
    async with running(an_engine(recording(commands)), *specs, launcher=WithLeftover()):
        await trio.sleep(1)
    assert commands == ([Report(b"left over")] if resumes else [])


@pytest.mark.parametrize(
    ("signers", "signature", "discarded"),
    [(["/keys"], b"", []), (["/keys"], b"s", [b"t"]), (["/keys", ""], b"", [b"t"])],
)
@in_virtual_time
async def test_a_reported_result_is_discarded_unless_no_launcher_has_seen_the_query(signers, signature, discarded):
    engine, launcher = an_engine(), FakeLauncher()
    handlers = [table(f"x{number}", ("query", ""), signers=path) for number, path in enumerate(signers)]
    async with running(engine, *handlers, launcher=launcher):
        emit(engine, replace(query(1), token=b"t", signature=signature))
    assert launcher.discarded == discarded


# --- the log


@in_virtual_time
async def test_failures_and_timeouts_are_logged_with_status_duration_and_output(caplog):
    engine, launcher = an_engine(), FakeLauncher(bad=Script(status=3, output=b"oops\n"), hung=HUNG)
    async with running(engine, "user:bad=bad", table("hung", ("user", "hung"), timeout_s=60), launcher=launcher):
        emit(engine, user("bad", 7), user("hung", 8))
        await trio.sleep(100)
    assert logged(caplog) == [
        "handler failed script='bad' event=user:bad ltime=7 status=3 after_s=1.000 output='oops'",
        "handler close to its timeout script='hung' event=user:hung ltime=8 timeout_s=60; "
        "if the script needs more time, raise its timeout",
        "handler timed out script='hung' event=user:hung ltime=8 signal=SIGTERM after_s=60.000 output=''",
    ]
    assert engine.counters == {"handler runs": 2, "handler failures": 1, "handler timeouts": 1}


@in_virtual_time
async def test_scripts_that_take_seconds_and_wait_for_each_other_log_nothing(caplog):
    caplog.set_level(logging.INFO)
    engine = an_engine()
    async with running(engine, "a", "b", launcher=FakeLauncher(a=Script(10), b=Script(10))):
        for _ in range(60):
            emit(engine, user("x"))
            await trio.sleep(40)
    assert logged(caplog) == [] and engine.counters == {"handler runs": 120}


@in_virtual_time
async def test_a_backlog_of_one_quick_script_is_no_warning(caplog):
    engine = an_engine()
    async with running(engine, "quick", launcher=FakeLauncher(quick=Script(1))):
        for _ in range(64):
            emit(engine, user("x"))
        await trio.sleep(100)
    assert logged(caplog) == [] and engine.counters == {"handler runs": 64}


@in_virtual_time
async def test_warnings_about_a_slow_script_are_repeated_only_every_ten_minutes(caplog):
    engine = an_engine()
    handlers = [table(script, queue="q", timeout_s=60) for script in ("slow", "next")]
    async with running(engine, *handlers, launcher=FakeLauncher(slow=Script(50))):
        for _ in range(11):
            emit(engine, user("x"))
            await trio.sleep(60)
    assert [message.partition(";")[0] for message in logged(caplog)] == [
        "handler holds up others script='slow' waiting='next' waited_s=30",
        "handler close to its timeout script='slow' event=user:x ltime=1 timeout_s=60",
        "handler holds up others script='slow' waiting='next' waited_s=30 more=9",
        "handler close to its timeout script='slow' event=user:x ltime=1 timeout_s=60 more=9",
    ]


@in_virtual_time
async def test_the_warnings_about_one_script_do_not_suppress_those_about_another(caplog, monkeypatch):
    monkeypatch.setattr(dispatcher_module, "EVENTS_MAX", 0)
    engine = an_engine()
    signed = [table(script, ("query", ""), signers="/keys") for script in "cd"]
    slow = [table(script, ("user", ""), timeout_s=60) for script in "ab"]
    async with running(engine, *slow, *signed, launcher=FakeLauncher(a=Script(50), b=Script(50))):
        emit(engine, user("x"), user("x"), query(1))
        await trio.sleep(60)
    assert sorted(message.split("'")[:2] for message in logged(caplog)) == [
        [f"{warning} script=", script]
        for warning, scripts in (
            ("handler close to its timeout", "ab"),
            ("handler too slow, events dropped", "ab"),
            ("signature refused", "cd"),
        )
        for script in scripts
    ]


@pytest.mark.parametrize(
    ("events", "blamed"),
    [(["slow", "a", "b"], ["slow"]), (["slow", "a", "slower", "a"], ["slow", "slower"])],
    ids=["one holds up two", "two hold up one"],
)
@in_virtual_time
async def test_each_script_that_holds_up_others_is_logged_once_whichever_scripts_wait(caplog, events, blamed):
    engine, launcher = an_engine(), FakeLauncher(slow=Script(40), slower=Script(45))
    async with running(engine, *(f"user:{name}={name}" for name in dict.fromkeys(events)), launcher=launcher):
        for name in events:
            if name == "slower":
                await trio.sleep(60)
            emit(engine, user(name))
        await trio.sleep(60)
    warnings = [message.partition(" waiting=")[0] for message in logged(caplog) if "holds up" in message]
    assert warnings == [f"handler holds up others script={name!r}" for name in blamed]


@in_virtual_time
async def test_a_long_script_is_abbreviated_in_the_message_but_not_in_the_fields_for_serf_agent(caplog):
    script = "set -e\n" + "gossipctl render --check 'haproxy -c'\n" * 10 + "  /etc/haproxy/haproxy.cfg\n"
    engine = an_engine()
    async with running(engine, table(script), launcher=FakeLauncher(**{script: Script(status=1)})):
        emit(engine, user("x"))
    (record,) = caplog.records
    short = abbreviate(script)
    assert len(short) == SCRIPT_CHARACTERS_MAX and short.startswith("set -e gossipctl") and short.endswith("xy.cfg")
    assert f"script={short!r} " in record.getMessage()
    assert (record.script, record.event, record.outcome.status) == (script, "user", 1)


def test_a_short_script_is_logged_as_it_is_but_on_one_line():
    assert abbreviate("a  b ") == "a  b "
    assert abbreviate("a\n  b\n") == "a b"
    longest = "a  b".ljust(SCRIPT_CHARACTERS_MAX, "x")
    assert abbreviate(longest) == longest
    assert abbreviate(longest + "y") == longest.replace("  ", " ") + "y"
    assert abbreviate("a" * 56 + "b" * 25) == "a" * 50 + " ... " + "b" * 25


# --- stopping


@in_virtual_time
async def test_a_stop_runs_the_queued_events_and_ignores_new_ones():
    engine, launcher = an_engine(), FakeLauncher(x=Script(0.25))
    async with running(engine, "x", launcher=launcher) as dispatcher:
        emit(engine, *(user("x", ltime) for ltime in range(3)))
        async with trio.open_nursery() as nursery:
            nursery.start_soon(dispatcher.close)
            await trio.testing.wait_all_tasks_blocked()
            emit(engine, user("x", 99))
            assert not engine.may_respond(query(1))
        assert [run.end for run in launcher.runs] == [0.25, 0.5, 0.75]


@in_virtual_time
async def test_a_stop_without_runs_takes_no_time():
    launcher = FakeLauncher()
    launcher.watch_availability = trio.sleep_forever
    async with running(an_engine(), "a", "b", launcher=launcher):
        pass
    assert trio.current_time() == 0


@in_virtual_time
async def test_runs_that_a_stop_cancels_are_not_failures_but_a_failure_during_the_stop_is(caplog):
    caplog.set_level(logging.INFO)
    engine, launcher = an_engine(), FakeLauncher(hung=HUNG, bad=Script(status=3))
    async with running(engine, table("hung"), table("bad", ("user", "a")), launcher=launcher):
        emit(engine, user("a"), user("b"), user("c"))
        engine.life.stop()
    assert trio.current_time() == STOP_GRACE_S
    assert [(record.levelname, record.getMessage()) for record in caplog.records] == [
        ("WARNING", "handler failed script='bad' event=user:a ltime=1 status=3 after_s=1.000 output=''"),
        ("INFO", "handler cancelled because gossipd is stopping script='hung' event=user:a ltime=1"),
        ("INFO", "handler runs skipped because gossipd is stopping count=2"),
    ]
    assert engine.counters == {"handler runs": 2, "handler failures": 1}


@pytest.mark.parametrize(("stop_at", "failures"), [(0.5, 0), (1.05, 0), (1.5, 1)])
@in_virtual_time
async def test_a_script_that_dies_of_sigterm_has_failed_unless_the_daemon_got_the_signal_too(caplog, stop_at, failures):
    engine = an_engine()
    async with running(engine, "x", launcher=FakeLauncher(x=Script(status=-signal.SIGTERM))):
        emit(engine, user("x"))
        await trio.sleep(stop_at)
        engine.life.stop()
    assert engine.counters.get("handler failures", 0) == len(logged(caplog, logging.WARNING)) == failures


@pytest.mark.parametrize(("error", "level"), [(ServiceStopped(), "INFO"), (HandlerError("crashed"), "WARNING")])
@in_virtual_time
async def test_a_stop_of_the_service_is_no_failure_but_a_crash_is_and_the_sender_learns_of_both(caplog, error, level):
    caplog.set_level(logging.INFO)
    commands: list[Command] = []
    engine = an_engine(recording(commands))
    async with running(engine, "x", launcher=FakeLauncher(x=Script(error=error))):
        emit(engine, replace(query(1), token=b"t"))
        await trio.sleep(10)
    assert [record.levelname for record in caplog.records] == [level]
    assert ("handler failures" in engine.counters) == (level == "WARNING")
    assert (commands[-1].result.status, commands[-1].output) == (127, str(error).encode())


@in_virtual_time
async def test_a_stop_hands_running_and_queued_scripts_to_the_service_without_waiting(caplog):
    caplog.set_level(logging.INFO)
    commands: list[Command] = []
    engine, launcher = an_engine(recording(commands)), FakeLauncher(x=HUNG)
    launcher.outlives_daemon = True
    async with running(engine, "x", launcher=launcher):
        emit(engine, replace(query(1), token=b"t"), user("a"))
        await trio.sleep(1)
    assert trio.current_time() == 1 and launcher.starts() == [0, 1]
    assert logged(caplog) == ["handler runs continue in gossipd-handlers.service count=2"]
    assert commands == [Report(b"t")] and not launcher.discarded


@pytest.mark.parametrize(
    ("has_service", "timeout_s", "ends_at", "starts"),
    [(True, 3.0, 6.0, [0, 3]), (True, 60.0, SHUTDOWN_WAIT_S, [0]), (False, 60.0, STOP_GRACE_S, [0])],
)
@in_virtual_time
async def test_a_shutdown_waits_a_limited_time_for_the_service(has_service, timeout_s, ends_at, starts):
    engine, launcher = an_engine(), FakeLauncher(x=HUNG)
    launcher.outlives_daemon = has_service
    async with running(engine, table("x", timeout_s=timeout_s), launcher=launcher) as dispatcher:
        emit(engine, user("a"), user("b"))
        await dispatcher.close(is_shutdown=True)
        assert (trio.current_time(), launcher.starts()) == (ends_at, starts)


@in_virtual_time
async def test_a_stop_leaves_every_running_script_to_the_service_after_another_has_ended():
    engine, launcher = an_engine(), FakeLauncher(a=HUNG, c=HUNG)
    launcher.outlives_daemon = True
    async with running(engine, *map(table, "abc"), launcher=launcher):
        emit(engine, user("x"))
        await trio.sleep(5)
    assert trio.current_time() == 5


@in_virtual_time
async def test_a_timeout_during_a_stop_is_not_reported_to_the_sender():
    commands: list[Command] = []
    engine = an_engine(recording(commands))
    async with running(engine, table("x", timeout_s=1.0), table("succeeds"), launcher=FakeLauncher(x=HUNG)):
        emit(engine, replace(query(1), token=b"t"))
    assert commands == [Report(b"t")]


# --- real scripts


@in_real_time
async def test_a_script_receives_the_events_that_its_filters_name(tmp_path):
    engine, out = an_engine(), tmp_path / "out"
    script = f"(echo $SERF_EVENT $SERF_SELF_NAME $SERF_TAG_ROLE; cat) >>{out}"
    async with running(engine, f"user:deploy,member-join={script}"):
        emit(engine, user("other"), user("deploy", payload=b"v2"), MemberEvent(MEMBER_JOIN, engine.node.members()))
        assert await lines(out, 4) == ["user ann web", "v2", "member-join ann web", "ann\t127.0.0.1\tweb\trole=web"]
    assert engine.counters == {"handler runs": 2}


@in_real_time
async def test_an_event_whose_name_is_too_long_for_the_environment_is_skipped_and_the_next_one_runs(caplog, tmp_path):
    engine, out = an_engine(), tmp_path / "out"
    async with running(engine, f"echo $SERF_USER_EVENT >>{out}"):
        emit(engine, user(200_000 * "a"), user("b\0c"))
        assert await lines(out, 1) == ["bc"]
    (message,) = logged(caplog)
    assert message.startswith("handler not started script='echo $SERF_USER_EVENT")
    assert "Argument list too long" in message


@in_real_time
async def test_a_stop_leaves_no_process_of_a_hung_script(monkeypatch, tmp_path, caplog):
    monkeypatch.setattr(process, "TERM_GRACE_S", 0.1)
    monkeypatch.setattr(dispatcher_module, "STOP_GRACE_S", 0.1)
    engine, out = an_engine(), tmp_path / "out"
    async with running(engine, f"trap '' TERM; (trap '' TERM; sleep 30) & echo $$ $! >>{out}; sleep 30"):
        emit(engine, user("x"))
        pids = [int(pid) for line in await lines(out, 1) for pid in line.split()]
    await until(lambda: not any(alive(pid) for pid in pids))
    assert logged(caplog) == [] and engine.counters == {"handler runs": 1}


@in_virtual_time
async def test_a_script_runs_even_if_the_core_rejects_the_reports_about_it():
    def reject(command: Command, id: int) -> list[Any]:
        raise CommandError("the query has ended")

    engine, launcher = an_engine(reject), FakeLauncher()
    async with running(engine, "x", launcher=launcher):
        emit(engine, replace(query(1), token=b"t"))
    assert (engine.counters, launcher.discarded) == ({"handler runs": 1}, [b"t"])


@in_virtual_time
async def test_the_core_learns_for_which_queries_a_script_will_report(monkeypatch):
    checks = []
    monkeypatch.setattr(
        FakeNode, "set_responder_check", lambda node, may_respond, runs_scripts: checks.append(runs_scripts)
    )
    async with running(an_engine(), "query:load=x", launcher=FakeLauncher()):
        assert [checks[0](query(1, name)) for name in ("load", "other")] == [True, False]
