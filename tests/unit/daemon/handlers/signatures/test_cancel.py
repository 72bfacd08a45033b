"""Listing, following and cancelling signed commands, with and without the handler service."""

from __future__ import annotations

import os
import signal
import time
from dataclasses import replace

import pytest
import trio

from gossipd.config.handlers import Handler
from gossipd.daemon.handlers.dispatch import executor
from gossipd.daemon.handlers.launch import cancel as cancel_module
from gossipd.daemon.handlers.launch import local_launcher, process, termination
from gossipd.daemon.handlers.launch.running_commands import RunningCommands
from gossipd.daemon.handlers.launch.user import HandlerError
from gossipd.daemon.handlers.service import server
from gossipd.daemon.handlers.service.protocol import decode_output, encode_reply
from gossipd.model.commands.command_list import LIST_PAYLOAD, LISTED_CHARACTERS_MAX, RunningCommand, decode_list
from gossipd.model.commands.exec_payload import cancel_payload, compose_payload
from gossipd.model.commands.live_output import PieceRequest
from tests.support.processes import WAIT_S
from tests.support.virtual import in_real_time
from tests.unit.daemon.handlers.signing import a_key, handler_table

ID = "0123456789abcdef"
CANCEL = cancel_payload(ID)


def start_true(commands, run_id, handler):
    return commands.start(RunningCommand(run_id, "ann", 0, ""), handler, lambda: process.ScriptProcess("true", {}, b""))


async def start(daemon, script: bytes, offset: int = 0, run_id: str = ID) -> bytes:
    """Start a command, and return its token once it has written something at `offset`."""
    token = daemon.send(script, a_key().sign(script, nonce=run_id))
    with trio.fail_after(WAIT_S):
        while not (await daemon.dispatcher.read_output(PieceRequest(run_id, offset, 1))).data:
            await trio.sleep(0.005)
    return token


@in_real_time
async def test_a_cancel_needs_a_signature_waits_for_nothing_and_fails_the_command(machine, with_service, monkeypatch):
    monkeypatch.setattr(executor, "CHILDREN_MAX", 1)
    monkeypatch.setattr(server, "RUNS_MAX", 1)
    machine.signers.write_text(a_key().line + a_key("bob").line)
    machine.configure(handler_table(on="query:exec', 'query:other", signers=machine.signers))
    async with machine.daemon(with_service) as daemon:
        token = await start(daemon, b"trap 'exit 0' TERM; (printf begun; exec sleep 50) & wait\n")
        for signature in (b"", a_key("eve").sign(CANCEL), a_key().sign(cancel_payload("f" * 16))):
            await daemon.refusal(CANCEL, signature)
        assert await daemon.dispatcher.read_output(PieceRequest(ID, 1, 3)) == (1, b"egu")
        assert await daemon.ask(CANCEL, a_key("bob").sign(CANCEL)) == (0, "cancelled\n")
        assert await daemon.result(token) == (-15, "begun\n[cancelled by bob]\n")
        assert await daemon.dispatcher.read_output(PieceRequest(ID, 1, 3)) == (1, b"")


@in_real_time
async def test_a_running_command_takes_no_slot_of_other_scripts(machine, with_service, monkeypatch):
    monkeypatch.setattr(executor, "CHILDREN_MAX", 1)
    monkeypatch.setattr(server, "RUNS_MAX", 1)
    machine.configure(handler_table(signers=machine.signers) + handler_table("echo done", on="query:other"))
    async with machine.daemon(with_service) as daemon:
        await start(daemon, b"echo; exec sleep 50\n")
        assert await daemon.ask(b"", name="other") == (0, "done\n")
        assert await daemon.ask(CANCEL, a_key().sign(CANCEL)) == (0, "cancelled\n")


@in_real_time
async def test_the_list_needs_a_signature_waits_for_nothing_and_has_no_input(machine, with_service, monkeypatch):
    monkeypatch.setattr(executor, "CHILDREN_MAX", 1)
    monkeypatch.setattr(server, "RUNS_MAX", 1)

    async def listed():
        return decode_list((await daemon.ask(LIST_PAYLOAD, a_key().sign(LIST_PAYLOAD)))[1].encode())

    async with machine.daemon(with_service) as daemon:
        for script in ("echo; exec sleep 50", "echo; exec sleep 50 #" + "\u00e4" * LISTED_CHARACTERS_MAX):
            run_id, before = f"{len(script):016x}", int(time.time())
            await start(daemon, compose_payload(script.encode(), b"secret"), run_id=run_id)
            await daemon.refusal(LIST_PAYLOAD, b"")
            (command,) = await listed()
            assert command == (run_id, "alice", command.started, script[:LISTED_CHARACTERS_MAX])
            assert before <= command.started <= time.time()
            await daemon.ask(cancel_payload(run_id), a_key().sign(cancel_payload(run_id)))
            assert await listed() == []


@in_real_time
async def test_a_cancel_that_overtakes_its_command_keeps_only_that_from_starting(machine, with_service):
    async with machine.daemon(with_service) as daemon:
        assert await daemon.ask(CANCEL, a_key().sign(CANCEL)) == (0, "")
        assert (await daemon.ask(b"true\n", a_key().sign(b"true\n", nonce=ID)))[0] == 127
        assert await daemon.ask(b"true\n", a_key().sign(b"true\n")) == (0, "")
        assert daemon.troubles() == []


@in_real_time
async def test_only_the_latest_cancels_are_remembered():
    commands, handler = RunningCommands(), Handler((), "sh", signers="/keys")
    for number in range(cancel_module.CANCELS_KEPT_MAX + 1):
        await commands.cancel(str(number), [handler], b"ann")
    finishes = [start_true(commands, run_id, handler) for run_id in "01"]
    assert [(await finish(WAIT_S, print)).status for finish in finishes] == [0, 127]


@in_real_time
async def test_the_signer_of_another_handler_cancels_nothing():
    commands, handler = RunningCommands(), Handler((), "sh", signers="/keys")
    finish = start_true(commands, ID, handler)
    assert (await commands.cancel(ID, [replace(handler, user="www", signers="/others")], b"eve")).status == 1
    assert (await finish(WAIT_S, print)).succeeded


@in_real_time
async def test_a_process_that_cannot_be_signalled_is_not_reported_as_cancelled(machine, monkeypatch):
    monkeypatch.setattr(cancel_module, "CANCEL_GRACE_S", 0.02)
    monkeypatch.setattr(termination, "KILL_GRACE_S", 0.02)
    monkeypatch.setattr(os, "killpg", lambda group, number: None)
    async with machine.daemon(False) as daemon:
        token = await start(daemon, b"echo $$; exec sleep 50 >&- 2>&-\n")
        status, output = await daemon.ask(CANCEL, a_key().sign(CANCEL))
        pid = (await daemon.result(token))[1].split()[0]
        os.kill(int(pid), signal.SIGKILL)
    assert status == 1 and pid in output.split()


@in_real_time
async def test_a_child_that_writes_elsewhere_has_time_to_clean_up(machine):
    child = f"trap 'sleep 0.1; touch {machine.directory}/clean' TERM; (echo >&3; exec sleep 50 3>&-) & exec 3>&-; wait"
    async with machine.daemon(False) as daemon:
        await start(daemon, f"({child}) 3>&1 >/dev/null 2>&1 & wait\n".encode())
        assert await daemon.ask(CANCEL, a_key().sign(CANCEL)) == (0, "cancelled\n")
    assert (machine.directory / "clean").exists()


@pytest.mark.parametrize("kept_bytes", [1000, 1 << 20])
@in_real_time
async def test_a_piece_begins_at_the_first_byte_that_is_kept(machine, monkeypatch, kept_bytes):
    monkeypatch.setattr(local_launcher, "RESULT_BYTES_MAX", kept_bytes)
    whole = b"".join(b"%d\n" % number for number in range(1, 50001))
    async with machine.daemon(True) as daemon:
        await start(daemon, b"seq 50000; exec sleep 50\n", len(whole) - 1)
        offset, data = await daemon.dispatcher.read_output(PieceRequest(ID, 0, 1 << 20))
    assert (offset > 0, data) == (kept_bytes < len(whole), whole[offset:])


def test_the_refusal_of_the_service_is_no_piece():
    assert decode_output(encode_reply(HandlerError("no such handler"))[4:]) is None
