"""Handlers with real children, in real time: the scripts are short and the limits made small."""

from __future__ import annotations

import os
import signal
import sys
import time
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
import trio
import trio.testing

from gossipd.config.handlers import Handler, parse_spec
from gossipd.core.commands import Command, Decline, Report, Respond
from gossipd.core.effects import Emit, Reply
from gossipd.core.events import MEMBER_JOIN, MEMBER_LEAVE, Event, MemberEvent, QueryEvent, UserEvent
from gossipd.daemon.engine import Engine
from gossipd.daemon.handlers import dispatcher as dispatcher_module
from gossipd.daemon.handlers import executor as scripts
from gossipd.daemon.handlers import process as children
from gossipd.daemon.handlers.dispatcher import EVENTS_MAX, Dispatcher, run_handlers
from gossipd.daemon.handlers.local_launcher import LocalLauncher
from gossipd.daemon.handlers.process import EOF_GRACE_S, OUTPUT_BYTES_MAX, Child, ProcessResult
from gossipd.daemon.lifecycle import Lifecycle
from gossipd.errors import CommandError
from tests.support.fakenode import FakeNode
from tests.support.members import build_member
from tests.support.memory import MemoryNetwork
from tests.support.subsystems import AlwaysReady
from tests.support.virtual import in_real_time, until

ENVIRONMENT = dict(os.environb)
QUICK_S = 0.2  # what must not wait for a hung script takes less; hung scripts take 30 s


@pytest.fixture
def short_graces(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(children, "TERM_GRACE_S", 0.1)
    monkeypatch.setattr(children, "EOF_GRACE_S", 0.1)
    monkeypatch.setattr(dispatcher_module, "STOP_GRACE_S", 0.1)


def user(name: str, ltime: int = 1, payload: bytes = b"") -> UserEvent:
    return UserEvent(name, payload, ltime, False)


def query(id: int, name: str = "load") -> QueryEvent:
    return QueryEvent(id, name, None, 1, "bea", 1e9)


def an_engine(on_command: Callable[[Command, int], list[Any]] = lambda command, id: [Reply(id)]) -> Any:
    node = FakeNode()
    node.on_command = on_command
    port = MemoryNetwork(refuses=False).port(("127.0.0.1", 7946))
    return Engine(node, port, Lifecycle(), trio.current_time, time.time)  # type: ignore[arg-type]


def recording(asked: list[Command]) -> Callable[[Command, int], list[Any]]:
    def record(command: Command, id: int) -> list[Any]:
        asked.append(command)
        return [Reply(id)]

    return record


def emit(engine: Any, *events: Event) -> None:
    engine.node.on_datagram = lambda data: [Emit(event) for event in events]
    engine.receive(b"x", ("127.0.0.2", 7946))


def table(script: str, *filters: tuple[str, str]) -> Handler:
    """A [[handler]] table: unlike those in Serf's notation, it does not wait for others."""
    return Handler(filters or (("*", ""),), script)


@asynccontextmanager
async def running(
    engine: Any,
    *specs: str | Handler,
    launcher: LocalLauncher | None = None,
    readiness: Any = None,
    save: Any = trio.lowlevel.checkpoint,
) -> AsyncIterator[Dispatcher]:
    handlers = [handler for spec in specs for handler in ([spec] if isinstance(spec, Handler) else parse_spec(spec))]
    async with trio.open_nursery() as nursery:
        dispatcher = await nursery.start(
            run_handlers, engine, launcher or LocalLauncher(), readiness or AlwaysReady(), save
        )
        dispatcher.begin(handlers)
        yield dispatcher
        await dispatcher.close()


async def lines(path: Path, count: int) -> list[str]:
    """The file's lines once there are that many."""
    await until(lambda: path.exists() and path.read_text().count("\n") >= count)
    return path.read_text().splitlines()


async def run(script: str, stdin: bytes = b"", timeout_s: float = 10.0) -> ProcessResult:
    return await Child(script, ENVIRONMENT, stdin).finish(timeout_s, lambda: None)


def alive(pid: int) -> bool:
    try:
        with open(f"/proc/{pid}/stat") as file:
            return file.read().rpartition(")")[2].split()[0] != "Z"
    except FileNotFoundError:
        return False


# --- one child


@in_real_time
async def test_output_is_both_streams_in_their_order_and_the_exit_status_is_the_scripts():
    outcome = await run("echo out; echo err >&2; cat; exit 3", b"in\n")
    assert (outcome.status, outcome.output, outcome.timed_out) == (3, b"out\nerr\nin\n", False)
    assert outcome.describe() == "status=3"


@in_real_time
async def test_a_script_is_a_process_group_of_its_own_with_the_usual_signals():
    outcome = await run("cut -d' ' -f1,5 /proc/$$/stat; kill -PIPE $$; echo survived")
    pid, group = outcome.output.split()
    assert pid == group and outcome.describe() == "signal=SIGPIPE"


@pytest.mark.parametrize(
    ("content", "mode", "status", "output"),
    [
        ("#!/bin/sh\necho $0; exit 4\n", 0o755, 4, "{path}\n"),
        ("echo $0; exit 5\n", 0o755, 5, "{path}\n"),
        ("#!/bin/sh\n", 0o644, 126, "/bin/sh: 1: {path}: Permission denied\n"),
        ("#!/no/such/program\n", 0o755, 127, "/bin/sh: 1: {path}: not found\n"),
        (None, 0, 127, "/bin/sh: 1: {path}: not found\n"),
    ],
)
@in_real_time
async def test_a_path_without_a_shell_behaves_as_with_one(tmp_path, content, mode, status, output):
    path = tmp_path / "script.sh"
    if content is not None:
        path.write_text(content)
        path.chmod(mode)
    plain, by_shell = await run(str(path)), await run(f" {path}")
    assert (plain.status, plain.output) == (by_shell.status, by_shell.output)
    assert plain.status == status
    if os.path.realpath("/bin/sh").endswith("dash"):
        assert plain.output.decode() == output.format(path=path)


@in_real_time
async def test_a_path_runs_without_a_shell_and_the_working_directory_is_in_the_environment_in_any_case(
    tmp_path, monkeypatch
):
    path = tmp_path / "script.py"
    path.write_text(f"#!{sys.executable} -S\nimport os; print(os.environ['PWD'], os.getppid())\n")
    path.chmod(0o755)
    monkeypatch.chdir(tmp_path)
    for script in (f" {path}", str(path)):
        child = Child(script, {b"PWD": b"/usr"}, b"")
        directory, parent = (await child.finish(10.0, lambda: None)).output.split()
        assert directory.decode() == str(tmp_path)
    assert int(parent) == os.getpid()


@in_real_time
async def test_a_script_gets_exactly_this_environment_and_no_files_of_ours():
    with open("/dev/null") as ours:
        outcome = await run(f"ls -l /proc/self/fd/{ours.fileno()}; true")
        assert b"/dev/null" not in outcome.output
    environment = await Child("exec env", {b"X": b"\xff\t\n"}, b"").finish(10.0, lambda: None)
    assert environment.output.replace(b"PWD=" + os.getcwdb() + b"\n", b"") == b"X=\xff\t\n\n"


@pytest.mark.parametrize("script", ["exit 0", "exec <&-; sleep 0.05", "head -c 10"])
@in_real_time
async def test_input_that_nobody_reads_does_no_harm(script):
    assert (await run(script, b"x" * 1_000_000)).status == 0


@in_real_time
async def test_a_large_input_arrives_whole_while_output_flows():
    outcome = await run("tee /dev/stderr | wc -c", b"y" * 3_000_000)
    assert outcome.output.endswith(b"y3000000\n")


@in_real_time
async def test_the_end_of_the_output_is_kept():
    outcome = await run("seq 1 100000")
    assert len(outcome.output) == OUTPUT_BYTES_MAX and outcome.output.endswith(b"\n99999\n100000\n")
    exact = await run(f"head -c {OUTPUT_BYTES_MAX} /dev/zero")
    assert exact.output == bytes(OUTPUT_BYTES_MAX)


@in_real_time
async def test_a_background_process_that_holds_the_output_open_is_not_waited_for(short_graces):
    outcome = await run("sleep 30 & echo $!")
    os.kill(int(outcome.output), signal.SIGKILL)  # it lives: nobody asked for its end
    assert outcome.status == 0 and 0.1 <= outcome.duration_s < 1.0 and EOF_GRACE_S < 1.0


@in_real_time
async def test_a_script_that_closes_its_output_early_is_waited_for():
    outcome = await run("exec >&- 2>&-; sleep 0.1; exit 4")
    assert outcome.status == 4 and outcome.duration_s >= 0.1


@in_real_time
async def test_a_timeout_ends_the_whole_group_gently_then_by_force(short_graces, tmp_path):
    script = f"trap 'echo term >{tmp_path}/term' TERM; (trap '' TERM; sleep 30; true) & echo $!; wait; wait"
    outcome = await run(script, timeout_s=0.2)
    assert outcome.timed_out and outcome.duration_s < 2.0
    assert (tmp_path / "term").read_text() == "term\n"
    await until(lambda: not alive(int(outcome.output)))


@in_real_time
async def test_a_script_that_ends_by_term_needs_no_force():
    outcome = await run("trap 'echo bye; exit 5' TERM; sleep 30 & wait", timeout_s=0.1)
    assert (outcome.timed_out, outcome.status, outcome.output) == (True, 5, b"bye\n")
    assert outcome.duration_s < children.TERM_GRACE_S


@in_real_time
@pytest.mark.parametrize("missing", ["in the kernel", "in Python"])
async def test_without_pidfds_a_child_ends_too(monkeypatch, missing):
    def old_kernel(pid: int) -> int:
        raise OSError(38, "Function not implemented")

    if missing == "in Python":
        monkeypatch.delattr(os, "pidfd_open", raising=False)
    else:
        monkeypatch.setattr(os, "pidfd_open", old_kernel, raising=False)
    assert (await run("sleep 0.05; echo x; exit 2")).status == 2
    assert (await run("exec sleep 30", timeout_s=0.05)).describe() == "signal=SIGTERM"


@in_real_time
async def test_nothing_stays_open_after_children_that_ended_or_could_not_start():
    before = sorted(os.listdir("/proc/self/fd"))
    await run("true", b"x" * 100_000)
    await run("exec sleep 30", b"x" * 100_000, timeout_s=0.05)
    for environment in ({b"A": b"\0"}, {b"A": b"x" * 10_000_000}):
        with pytest.raises((ValueError, OSError)):
            Child("true", environment, b"x" * 100_000)
    assert sorted(os.listdir("/proc/self/fd")) == before
    with pytest.raises(ChildProcessError):
        os.waitpid(-1, os.WNOHANG)


@in_real_time
async def test_a_flood_of_output_takes_little_of_our_time():
    began = time.process_time()
    outcome = await run("exec yes", timeout_s=0.5)
    assert outcome.output == b"y\n" * (OUTPUT_BYTES_MAX // 2)
    assert time.process_time() - began < 0.15


# --- handlers of events


@in_real_time
async def test_a_script_hears_of_what_its_filter_names(tmp_path):
    engine, out = an_engine(), tmp_path / "out"
    script = f"(echo $SERF_EVENT $SERF_SELF_NAME $SERF_TAG_ROLE; cat) >>{out}"
    async with running(engine, f"user:deploy,member-join={script}"):
        emit(engine, user("other"), user("deploy", payload=b"v2"), MemberEvent(MEMBER_JOIN, engine.node.members()))
        assert await lines(out, 4) == ["user ann web", "v2", "member-join ann web", "ann\t127.0.0.1\tweb\trole=web"]
    assert engine.counters == {"handler runs": 2}


@in_real_time
async def test_events_of_one_script_run_in_order_and_one_at_a_time_whatever_filter_let_them_in(tmp_path):
    engine, out = an_engine(), tmp_path / "out"
    script = f"n=$SERF_USER_LTIME; echo begin $n >>{out}; [ $n = 1 ] && sleep 0.1; echo end $n >>{out}"
    async with running(engine, f"user:a={script}", f"user:b={script}", Handler((("user", "c"),), script, 5.0)):
        emit(engine, user("a", 1), user("b", 2), user("c", 3), user("a", 4))
        assert await lines(out, 8) == [f"{what} {n}" for n in (1, 2, 3, 4) for what in ("begin", "end")]


@in_real_time
async def test_in_serfs_notation_handlers_run_one_after_the_other_as_in_serf(tmp_path):
    engine, out = an_engine(), tmp_path / "out"
    async with running(engine, f"user:deploy=sleep 0.1; echo deployed >>{out}", f"user:restart=echo restarted >>{out}"):
        emit(engine, user("deploy"), user("restart"))
        assert await lines(out, 2) == ["deployed", "restarted"]


@pytest.mark.parametrize(
    ("queue", "expected"),
    [("", ["left bea", "joined ann", "left ann"]), ("backends", ["joined ann", "left bea", "left ann"])],
)
@in_real_time
async def test_a_member_leaves_only_after_the_script_for_its_join(tmp_path, queue, expected):
    engine, out = an_engine(), tmp_path / "out"
    joined = Handler(((MEMBER_JOIN, ""),), f"sleep 0.2; echo joined $(cut -f1) >>{out}", queue=queue)
    left = Handler(((MEMBER_LEAVE, ""),), f"echo left $(cut -f1) >>{out}", queue=queue)
    ann = engine.node.members()
    bea = [build_member("bea", bytes(4))]
    async with running(engine, joined, left):
        emit(engine, MemberEvent(MEMBER_JOIN, ann), MemberEvent(MEMBER_LEAVE, bea), MemberEvent(MEMBER_LEAVE, ann))
        assert await lines(out, 3) == expected


@pytest.mark.parametrize(
    ("first", "expected"),
    [("sleep 0.1; echo first", b"first\n"), ("true", b"second\n"), ("echo no; exit 1", b"second\n")],
)
@in_real_time
async def test_the_first_handler_in_the_configuration_that_prints_something_answers(first, expected):
    asked: list[Command] = []
    engine = an_engine(recording(asked))
    async with running(engine, f"query={first}", "query=echo second"):
        emit(engine, query(1))
        await until(lambda: asked)
    assert asked == [Respond(1, expected)]


@in_real_time
async def test_a_slow_first_handler_holds_back_the_response_of_another_only_for_a_while():
    asked: list[Command] = []
    engine = an_engine(recording(asked))
    async with running(engine, "query=sleep 30", "query=sleep 0.5; echo second"):
        emit(engine, replace(query(1), deadline=engine.clock() + 0.4))
        await until(lambda: asked)
        assert asked == [Respond(1, b"second\n")]


@in_real_time
async def test_a_member_whose_end_no_script_has_got_is_reported_after_the_next_start(tmp_path):
    engine = an_engine()
    ann = engine.node.members()
    joined = Handler(((MEMBER_JOIN, ""),), "sleep 30")
    left = Handler(((MEMBER_LEAVE, ""),), f"echo >>{tmp_path}/left")
    async with running(engine, joined, left):
        emit(engine, MemberEvent(MEMBER_JOIN, ann), MemberEvent(MEMBER_LEAVE, ann))
        await trio.sleep(0.1)
        assert engine.node.held == ["ann"]


@in_real_time
async def test_who_wants_results_gets_the_first_failure_or_else_the_first_output():
    asked: list[Command] = []
    engine = an_engine(recording(asked))
    async with running(engine, "query:a=echo one; exit 3", "query=echo two", "query=true"):
        emit(engine, replace(query(1, "a"), token=b"a"))
        await until(lambda: len(asked) == 2)
        emit(engine, replace(query(2, "b"), token=b"b"))
        await until(lambda: len(asked) == 4)
    running_a, end_a, running_b, end_b = asked
    assert (running_a, running_b) == (Report(b"a"), Report(b"b"))
    assert [(end.token, end.result.status, end.output, end.last) for end in (end_a, end_b)] == [
        (b"a", 3, b"one\n", True),
        (b"b", 0, b"two\n", True),
    ]


@in_real_time
async def test_a_hung_handler_delays_neither_another_nor_an_answer_nor_the_daemon(short_graces, tmp_path):
    answers: list[tuple[Respond, float]] = []

    def answered(command: Command, id: int) -> list[Any]:
        assert isinstance(command, Respond)
        answers.append((command, trio.current_time()))
        return [Reply(id)]

    engine, out, worst = an_engine(answered), tmp_path / "out", 0.0
    async with running(
        engine,
        table(f"cat >>{out}", ("user", "")),
        table("echo 0.5", ("query", "load")),
        table("sleep 30"),
        table("exec sleep 31"),
    ):
        for number in range(5):
            began = trio.current_time()
            emit(engine, user("deploy", number, b"v"), query(number), user("other"))
            worst = max(worst, trio.current_time() - began)
            await lines(out, number + 1)
            await until(lambda: len(answers) == number + 1)  # noqa: B023
            assert trio.current_time() - began < QUICK_S
        assert [(answer.query, answer.payload) for answer, _ in answers] == [(n, b"0.5\n") for n in range(5)]
    assert worst < 0.02


@pytest.mark.parametrize("script", ["echo x; exit 1", "true", "kill -9 $$", "exec sleep 30"])
@in_real_time
async def test_only_a_script_that_succeeds_and_says_something_answers_a_query(script, short_graces):
    asked: list[Command] = []
    engine = an_engine(recording(asked))
    async with running(engine, Handler((("query", ""),), script, 0.1)):
        emit(engine, query(1))
        await until(lambda: asked)
    assert engine.counters["handler runs"] == 1
    assert asked == [Decline(1)]


@in_real_time
async def test_it_is_declined_when_the_last_script_is_over_and_nobody_else_may_answer():
    asked: list[Command] = []
    engine = an_engine(recording(asked))
    async with running(engine, "query:a,query:b=true", "query:b=echo x", "query=true; true"):
        assert engine.may_respond(query(1, "c")) and not engine.may_respond(user("c"))
        emit(engine, query(1, "a"), query(2, "b"))
        await until(lambda: len(asked) == 2)
    assert sorted((type(one).__name__, one.query) for one in asked) == [("Decline", 1), ("Respond", 2)]
    asked.clear()
    engine.add_responder(lambda query: query.name == "a")
    async with running(engine, "query=true"):
        emit(engine, query(3, "a"), query(4, "b"))
        await until(lambda: asked)
    assert asked == [Decline(4)]


@in_real_time
async def test_an_answer_that_the_core_refuses_is_logged_and_forgotten(caplog):
    def refuse(command: Command, id: int) -> list[Any]:
        if isinstance(command, Respond) and command.query == 1:
            raise CommandError("response is past the deadline")
        return [Reply(id, error="too large")]

    engine = an_engine(refuse)
    async with running(engine, "query=echo x"):
        emit(engine, query(1), query(2))
    said = [record.getMessage() for record in caplog.records]
    assert said == [
        f"handler response not sent script='echo x' event=query:load ltime=1 error={error!r}"
        for error in ("response is past the deadline", "too large")
    ]


@in_real_time
async def test_a_failure_is_logged_with_status_duration_and_last_words(caplog, monkeypatch, short_graces):
    monkeypatch.setattr(children, "SLOW_S", 0.05)
    engine = an_engine()
    async with running(
        engine, "user:bad=echo oops >&2; exit 3", Handler((("user", "hung"),), "exec sleep 30", 0.1), "user:nul\0=true"
    ):
        emit(engine, user("bad", 7), user("hung", 8))
        await until(lambda: len(caplog.records) == 3)
    failed, slow, timed_out = sorted(record.getMessage() for record in caplog.records)
    assert failed.startswith("handler failed script='echo oops >&2; exit 3' event=user:bad ltime=7 status=3 after_s=0.")
    assert failed.endswith(" output='oops'")
    assert slow == "handler slow script='exec sleep 30' event=user:hung ltime=8"
    assert timed_out.startswith(
        "handler timed out script='exec sleep 30' event=user:hung ltime=8 signal=SIGTERM after_s=0."
    )
    assert engine.counters == {"handler runs": 2, "handler failures": 1, "handler timeouts": 1}


@in_real_time
async def test_an_event_whose_name_fits_no_environment_is_skipped_and_the_next_one_runs(caplog, tmp_path):
    engine, out = an_engine(), tmp_path / "out"
    async with running(engine, f"echo $SERF_USER_EVENT >>{out}"):
        emit(engine, user(200_000 * "a"), user("b\0c"))
        assert await lines(out, 1) == ["bc"]
    (said,) = (record.getMessage() for record in caplog.records)
    assert said.startswith("handler not started script='echo $SERF_USER_EVENT") and "Argument list too long" in said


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
@in_real_time
async def test_members_whose_names_a_shell_could_run_are_passed_only_where_that_is_wanted(caplog, tmp_path, name, safe):
    engine, all_names, safe_names, alone = an_engine(), tmp_path / "all", tmp_path / "safe", tmp_path / "alone"
    fine, other = (build_member(one, bytes(4)) for one in ("fine", name))
    async with running(
        engine,
        f"member-join=wc -l >>{all_names}",
        Handler((("member-join", ""),), f"wc -l >>{safe_names}", unsafe_names=False),
        Handler((("member-leave", ""),), f"wc -l >>{alone}", unsafe_names=False),
    ):
        emit(engine, MemberEvent(MEMBER_JOIN, [other, fine]), MemberEvent(MEMBER_LEAVE, [other]))
        assert await lines(all_names, 1) == ["2"]
        assert await lines(safe_names, 1) == ["2" if safe else "1"]
    assert alone.exists() == safe
    said = [record.getMessage() for record in caplog.records]
    assert said == (
        []
        if safe
        else [
            f"member names unsafe in scripts event=member-join members=1 names=[{ascii(name)}] handlers_run=1 "
            "handlers_skipped=1"
        ]
    )


@in_real_time
async def test_a_storm_of_events_is_bounded_the_newest_are_dropped_with_a_warning_a_second(
    caplog, tmp_path, short_graces
):
    engine, out, storm = an_engine(), tmp_path / "out", EVENTS_MAX + 5000
    async with running(
        engine, table(f"exec sleep 30; {out}", ("user", "first")), table(f"echo x >>{out}", ("user", "other"))
    ):
        emit(engine, *(user("first", number) for number in range(storm)))
        emit(engine, user("other"))
        assert await lines(out, 1) == ["x"]
        assert engine.counters["handler events dropped"] in (4999, 5000)  # one may have been taken at once
        assert engine.counters["handler runs"] == 2
    warnings = [record.getMessage() for record in caplog.records if "dropped" in record.getMessage()]
    assert len(warnings) == 1 and f"waiting={EVENTS_MAX}" in warnings[0]


@in_real_time
async def test_only_so_many_children_run_at_once(monkeypatch, tmp_path):
    monkeypatch.setattr(scripts, "CHILDREN_MAX", 2)
    engine, out = an_engine(), tmp_path / "out"
    async with running(engine, *(table(f"echo begin >>{out}; sleep 0.05; echo end {n} >>{out}") for n in range(4))):
        emit(engine, user("x"))
        seen = [line.split()[0] for line in await lines(out, 8)]
    most = max(seen[:n].count("begin") - seen[:n].count("end") for n in range(9))
    assert most == 2


@in_real_time
async def test_at_the_end_what_waits_is_still_run_and_nothing_new_is(tmp_path):
    engine, out = an_engine(), tmp_path / "out"
    async with running(engine, f"sleep 0.02; echo $SERF_USER_LTIME >>{out}") as runner:
        emit(engine, *(user("x", n) for n in range(3)))
        async with trio.open_nursery() as nursery:
            nursery.start_soon(runner.close)
            await trio.testing.wait_all_tasks_blocked()
            emit(engine, user("x", 99))
    assert out.read_text().split() == ["0", "1", "2"]


@in_real_time
async def test_at_the_end_nothing_of_a_hung_script_remains(short_graces, tmp_path):
    engine, out = an_engine(), tmp_path / "out"
    began = trio.current_time()
    async with running(engine, f"trap '' TERM; (trap '' TERM; sleep 30) & echo $$ $! >>{out}; sleep 30"):
        emit(engine, user("x"))
        pids = [int(pid) for line in await lines(out, 1) for pid in line.split()]
    assert trio.current_time() - began < 2.0
    await until(lambda: not any(alive(pid) for pid in pids))


@in_real_time
async def test_without_work_the_end_is_at_once():
    engine = an_engine()
    async with running(engine, "a", "b") as runner:
        began = trio.current_time()
        await runner.close()
        assert trio.current_time() - began < 0.05


@in_real_time
async def test_an_event_is_in_the_snapshot_before_its_script_runs(tmp_path):
    """Otherwise a script that ends the machine would run again after each start."""
    engine, order = an_engine(), tmp_path / "order"

    async def save() -> None:
        with order.open("a") as file:
            file.write("saved\n")

    async with running(engine, f"*=echo $SERF_EVENT >>{order}", save=save):
        emit(engine, query(1), user("deploy"))
        await until(lambda: order.exists() and order.read_text().count("\n") == 4)
    assert order.read_text().split() == ["saved", "query", "saved", "user"]
