"""Long outputs and large payloads, with and without the handler service, and the limits on their memory."""

from __future__ import annotations

import logging
import sys
from dataclasses import replace
from hashlib import sha256

import pytest
import trio

from gossipd.config.checks import Check
from gossipd.config.handlers import Handler
from gossipd.core.commands import Report
from gossipd.core.events import QueryEvent
from gossipd.daemon.handlers.dispatch import dispatcher as dispatcher_module
from gossipd.daemon.handlers.dispatch.dispatcher import BODIES_BYTES_MAX
from gossipd.daemon.handlers.launch.local_launcher import LocalLauncher
from gossipd.daemon.handlers.launch.plug_in import NAME_VARIABLE, STDOUT_BYTES_MAX
from gossipd.daemon.handlers.launch.process import OUTPUT_BYTES_MAX, RESULT_BYTES_MAX, ProcessResult
from gossipd.daemon.handlers.launch.results import HELD_OUTPUT_BYTES_MAX, KEPT_QUERIES_MAX, KeptResults, Source
from gossipd.daemon.handlers.service import server as service
from gossipd.daemon.handlers.service.protocol import REPLY_BYTES_MAX, RESULT, Request, decode_reply, receive_message
from tests.support.processes import ROOT
from tests.support.virtual import in_real_time, in_virtual_time, until
from tests.unit.daemon.handlers.signing import EVAL, Daemon, a_key, handler_table
from tests.unit.daemon.handlers.support import (
    FakeLauncher,
    Script,
    an_engine,
    emit,
    recording,
    running,
    table,
    until_exists,
)

NUMBERS = b"".join(b"%d\n" % number for number in range(1, 300_001))
EXEC = {b"SERF_EVENT": b"query", b"SERF_QUERY_NAME": b"exec"}
PAYLOAD = NUMBERS[:999_999] + b"\n"


def large_query(number: int, payload: bytes = b"") -> QueryEvent:
    return QueryEvent(number, "x", payload, number, "bea", 1e9, b"%d" % number, has_body=True)


def results_in(commands: list) -> list:
    return [command for command in commands if isinstance(command, Report) and command.result]


@in_real_time
async def test_the_last_mebibyte_is_reported_with_the_exact_number_of_bytes_before_it(machine, with_service):
    machine.configure(handler_table())
    async with machine.daemon(with_service) as daemon:
        for size in (OUTPUT_BYTES_MAX + 1, RESULT_BYTES_MAX, RESULT_BYTES_MAX + 1, len(NUMBERS)):
            token = daemon.send(b"seq 300000 | head -c %d" % size)
            await daemon.result(token)
            assert daemon.report(token).output == NUMBERS[:size][-RESULT_BYTES_MAX:]
            assert daemon.report(token).result.left_out == max(size - RESULT_BYTES_MAX, 0)


@in_real_time
async def test_without_a_token_8_kib_are_kept(machine):
    machine.configure(handler_table())
    async with machine.service() as remote:
        for launcher in (LocalLauncher(), remote):
            finish = await launcher.start(Handler((), EVAL), EXEC, b"seq 300000")
            result = await finish(60.0, lambda: None)
            assert (result.output, result.left_out) == (NUMBERS[-OUTPUT_BYTES_MAX:], len(NUMBERS) - OUTPUT_BYTES_MAX)


@in_real_time
async def test_the_service_passes_on_the_start_of_a_long_output_of_a_check(machine):
    machine.configure('[[check]]\nname = "a"\nrun = "seq 300000; echo e >&2"\n')
    async with machine.service() as remote:
        script = Check("a", "seq 300000; echo e >&2").script
        finish = await remote.start(script, {b"SERF_EVENT": b"check", NAME_VARIABLE: b"a"}, b"")
        start = NUMBERS[:STDOUT_BYTES_MAX].rpartition(b"\n")[0]
        assert (await finish(60.0, lambda: None)).output == start + b"\0e\n"


@in_real_time
async def test_a_long_output_makes_no_log_record_longer(machine, with_service, caplog):
    caplog.set_level(logging.DEBUG)
    machine.configure(handler_table())
    async with machine.daemon(with_service) as daemon:
        await daemon.ask(b"seq 300000 | tr -d '\\n'; exit 1")
    assert sum(map(len, caplog.messages)) < 2 * OUTPUT_BYTES_MAX
    assert [len(record.outcome.output) for record in caplog.records if hasattr(record, "outcome")] == [OUTPUT_BYTES_MAX]


@in_real_time
async def test_the_daemon_gets_the_whole_output_and_a_plain_request_its_end(machine):
    machine.configure(handler_table())
    async with machine.service() as launcher:
        for request in (Request(EVAL, "", EXEC, b"seq 100000", b"t"), Request(token=b"t", kind=RESULT)):
            async with await trio.open_unix_socket(machine.socket) as stream:
                await stream.send_all(request.encode())
                short = decode_reply(await receive_message(stream, REPLY_BYTES_MAX))
            assert len(short.output) == OUTPUT_BYTES_MAX
        async with machine.daemon_using(launcher) as daemon:
            await daemon.result(b"t")
        assert daemon.report(b"t").output == NUMBERS[: short.left_out + OUTPUT_BYTES_MAX]
        assert short.output.endswith(b"\n100000\n")


@in_real_time
async def test_a_million_bytes_reach_a_script_and_do_not_hold_up_one_that_ignores_them(machine, with_service):
    scripts = {"hash": "sha256sum", "copy": "cat", "ignore": "echo done", "close": "exec <&-; echo done"}
    machine.configure(*(handler_table(run, f"query:{name}", signers=machine.signers) for name, run in scripts.items()))

    async def ask(daemon: Daemon, name: str) -> tuple[int, str]:
        return await daemon.ask(PAYLOAD, a_key().sign(PAYLOAD, query=name), name)

    async with machine.daemon(with_service) as daemon:
        assert await ask(daemon, "hash") == (0, f"{sha256(PAYLOAD).hexdigest()}  -\n")
        assert await ask(daemon, "copy") == (0, PAYLOAD.decode())
        assert await ask(daemon, "ignore") == await ask(daemon, "close") == (0, "done\n")


@in_virtual_time
async def test_a_payload_beyond_the_limit_for_waiting_ones_fails_at_once_until_there_is_room():
    commands: list = []
    engine = an_engine(recording(commands))
    room = BODIES_BYTES_MAX // len(PAYLOAD)
    async with running(engine, table("x"), launcher=FakeLauncher()):
        for _ in range(2):
            commands.clear()
            emit(engine, *(large_query(number, PAYLOAD) for number in range(room + 1)))
            [report] = results_in(commands)
            assert (report.token, report.result.status) == (b"%d" % room, 127) and b"32 MiB" in report.output
            await trio.sleep(room + 1)
            assert [report.result.status for report in results_in(commands)] == [127, *[0] * room]


@in_virtual_time
async def test_only_fetched_payloads_and_signatures_count_towards_the_limit_for_waiting_ones(monkeypatch):
    monkeypatch.setattr(dispatcher_module, "BODIES_BYTES_MAX", 10)
    commands: list = []
    engine = an_engine(recording(commands))
    async with running(engine, table("x", ("query", "x")), launcher=FakeLauncher()):
        emit(
            engine,
            large_query(1, bytes(6)),
            replace(large_query(2), payload=None, signature=bytes(4)),
            replace(large_query(3, bytes(20)), has_body=False),
            large_query(4, bytes(1)),
        )
        await trio.sleep(10)
        assert {report.token: report.result.status for report in results_in(commands)} == {
            b"1": 0,
            b"2": 0,
            b"3": 0,
            b"4": 127,
        }
        commands.clear()
        emit(engine, replace(large_query(5, bytes(20)), name="for no handler"))
    assert results_in(commands) == []
    assert engine.counters == {"handler runs": 3, "handler events dropped": 1}


@in_virtual_time
async def test_a_finished_query_makes_room_only_for_its_own_payload(monkeypatch):
    monkeypatch.setattr(dispatcher_module, "BODIES_BYTES_MAX", 10)
    commands: list = []
    engine = an_engine(recording(commands))
    async with running(engine, table("x"), launcher=FakeLauncher()):
        emit(engine, large_query(1, bytes(4)), large_query(2, bytes(6)))
        await trio.sleep(1.5)
        emit(engine, large_query(3, bytes(5)), large_query(4, bytes(4)))
        await trio.sleep(10)
    assert [report.token for report in results_in(commands) if report.result.status] == [b"3"]


@in_virtual_time
async def test_a_large_query_for_a_script_with_a_full_queue_fails_with_the_reason(monkeypatch):
    monkeypatch.setattr(dispatcher_module, "EVENTS_MAX", 2)
    commands: list = []
    engine = an_engine(recording(commands))
    async with running(engine, table("x"), launcher=FakeLauncher()):
        emit(engine, *map(large_query, range(4)))
        [report] = results_in(commands)
        assert report.result.status == 127 and b"2048 queries are waiting" in report.output


@pytest.mark.parametrize(
    ("other", "expected"),
    [
        (Script(), (127, b"not run: 2048 queries are waiting for the script already")),
        (Script(status=3, output=b"oops"), (3, b"oops")),
    ],
)
@in_virtual_time
async def test_only_the_failure_of_another_handler_hides_a_script_whose_queue_was_full(monkeypatch, other, expected):
    monkeypatch.setattr(dispatcher_module, "EVENTS_MAX", 2)
    commands: list = []
    engine = an_engine(recording(commands))
    deploy = table("deploy", ("query", "x"))
    async with running(engine, deploy, launcher=FakeLauncher(deploy=Script(50.0), log=other)) as dispatcher:
        emit(engine, *map(large_query, range(3)))
        dispatcher.replace([table("log"), deploy])
        emit(engine, large_query(9999))
        await trio.sleep(2.0)
        [report] = results_in(commands)
        assert (report.result.status, report.output) == expected


@in_real_time
async def test_the_service_limits_the_payloads_that_wait_in_it(machine, monkeypatch):
    monkeypatch.setattr(service, "QUERY_INPUT_BYTES_MAX", len(PAYLOAD))
    started, go = machine.directory / "started", machine.directory / "go"
    machine.configure(handler_table(f"touch {started}; {until_exists(go)}", "query:a"), handler_table("true"))
    async with machine.daemon(True) as daemon:
        token = daemon.send(PAYLOAD, name="a")
        await until(started.exists)
        status, output = await daemon.ask(b"x")
        assert status == 127 and "payloads are waiting" in output
        go.touch()
        assert await daemon.result(token) == await daemon.ask(PAYLOAD) == (0, "")


@in_virtual_time
async def test_outputs_that_wait_for_a_slower_script_are_cut_beyond_a_limit():
    commands: list = []
    engine = an_engine(recording(commands))
    launcher = FakeLauncher(fast=Script(0.001, output=b"x" * RESULT_BYTES_MAX), slow=Script(1.0))
    whole = HELD_OUTPUT_BYTES_MAX // RESULT_BYTES_MAX
    async with running(engine, table("fast"), table("slow"), launcher=launcher):
        for _ in range(2):
            commands.clear()
            emit(engine, *map(large_query, range(whole + 3)))
            await trio.sleep(whole + 4)
            reports = results_in(commands)
            assert sorted(len(report.output) for report in reports) == [OUTPUT_BYTES_MAX] * 3 + [1 << 20] * whole
            assert {len(report.output) + report.result.left_out for report in reports} == {RESULT_BYTES_MAX}


@in_virtual_time
async def test_a_finished_query_makes_room_for_all_of_its_held_outputs_and_for_no_others(monkeypatch):
    monkeypatch.setattr(dispatcher_module, "HELD_OUTPUT_BYTES_MAX", 40_000)
    commands: list = []
    engine = an_engine(recording(commands))
    launcher = FakeLauncher(a=Script(1, output=bytes(10_000)), b=Script(2, output=bytes(10_000)), slow=Script(10))
    async with running(engine, *map(table, launcher.scripts), launcher=launcher):
        emit(engine, large_query(1), large_query(2))
        await trio.sleep(11)
        emit(engine, large_query(3))
        await trio.sleep(3)
        emit(engine, large_query(4))
        await trio.sleep(40)
    reports = results_in(commands)
    assert [(len(report.output), len(report.other_outputs)) for report in reports[:3]] == [(10_000, 1)] * 3
    assert (len(reports[3].output), reports[3].other_outputs) == (OUTPUT_BYTES_MAX, [])


@in_virtual_time
async def test_neither_a_short_output_nor_that_of_the_last_script_counts_towards_that_limit(monkeypatch):
    monkeypatch.setattr(dispatcher_module, "HELD_OUTPUT_BYTES_MAX", 10_000)
    commands: list = []
    engine = an_engine(recording(commands))
    outputs = [bytes(OUTPUT_BYTES_MAX), bytes(10_000), bytes(20_000)]
    scripts = {name: Script(seconds, output=outputs[seconds]) for seconds, name in enumerate("abc")}
    async with running(engine, *map(table, scripts), launcher=FakeLauncher(**scripts)):
        emit(engine, large_query(1))
        await trio.sleep(10)
    [report] = results_in(commands)
    assert [report.output, *report.other_outputs] == outputs


@in_virtual_time
async def test_of_several_outputs_the_first_is_reported_and_those_that_are_whole_may_replace_it():
    commands: list = []
    engine = an_engine(recording(commands))
    launcher = FakeLauncher(a=Script(output=PAYLOAD), b=Script(output=b"end", left_out=1), c=Script(output=b"ok"))
    async with running(engine, *map(table, "abc"), launcher=launcher):
        emit(engine, large_query(1))
    [report] = results_in(commands)
    assert (report.output, report.other_outputs) == (PAYLOAD, [b"ok"])


@in_virtual_time
async def test_the_service_cuts_the_oldest_unreported_outputs_beyond_a_limit():
    kept = KeptResults()
    result = ProcessResult(0, b"x" * RESULT_BYTES_MAX, 1.0, False, left_out=5)
    for number in range(KEPT_QUERIES_MAX):
        kept.add_run(b"%d" % number, Source())(result)
    results = [each for token in kept.tokens if (each := await kept.wait(token))]
    whole = HELD_OUTPUT_BYTES_MAX // RESULT_BYTES_MAX
    sizes = [OUTPUT_BYTES_MAX] * (KEPT_QUERIES_MAX - whole) + [RESULT_BYTES_MAX] * whole
    assert [len(each.output) for each in results] == sizes
    assert {len(each.output) + each.left_out for each in results} == {RESULT_BYTES_MAX + 5}


@in_real_time
async def test_a_script_gets_its_whole_input_even_if_the_process_that_started_it_is_killed(tmp_path):
    go, received = tmp_path / "go", tmp_path / "received"
    script = f"{until_exists(go)}; cat >{received}.part; mv {received}.part {received}"
    starter = (
        "import os, sys, trio\n"
        "from gossipd.daemon.handlers.launch.process import ScriptProcess\n"
        "async def start():\n"
        "    ScriptProcess(sys.argv[1], os.environb, sys.stdin.buffer.read())\n"
        "    os.kill(os.getpid(), 9)\n"
        "trio.run(start)\n"
    )
    await trio.run_process([sys.executable, "-c", starter, script], stdin=PAYLOAD, cwd=ROOT, check=False)
    go.touch()
    await until(received.exists)
    assert received.stat().st_size == len(PAYLOAD)
