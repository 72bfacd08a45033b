"""Commands that are awaited, with the real server, subsystems and node in virtual time."""

from __future__ import annotations

from contextlib import asynccontextmanager

import pytest
import trio
from msgpack import packb

from gossipd.core.events import UserEvent
from gossipd.daemon.rpc.budget import SLICE_S, Budget
from gossipd.daemon.rpc.listeners import bind_rpc_unix
from gossipd.daemon.rpc.server import run_rpc
from tests.support.virtual import in_virtual_time
from tests.unit.daemon.rpc.fakes import NoLog
from tests.unit.daemon.rpc.test_server import Caller
from tests.unit.daemon.test_cluster import a_cluster

EVENT = {"Name": "deploy", "Payload": b"", "Coalesce": False}
TEST_ALERT = packb({"Command": "test-alert", "Seq": 1})  # It is awaited, and ends at once without handlers.
KEY = {"Key": "AAECAwQFBgcICQoLDA0ODw=="}


@asynccontextmanager
async def serving(tmp_path):
    """Yield the RPC server of one of two daemons, and a function that connects to it."""
    listener = bind_rpc_unix(str(tmp_path / "rpc.sock"), None)

    async def connect():
        caller = Caller(await trio.open_unix_socket(listener.path))
        await caller.ask("handshake", {"Version": 1, "View": "gossipd"})
        return caller

    async with a_cluster(2) as (daemon, _), trio.open_nursery() as nursery:
        with trio.fail_after(60):
            yield await nursery.start(run_rpc, daemon.backend, [listener], NoLog()), connect
        nursery.cancel_scope.cancel()
    listener.close()


async def broken(*arguments):
    await trio.sleep(0.1)
    raise ZeroDivisionError


@pytest.mark.parametrize(
    ("command", "body", "part", "reply"),
    [
        (
            "add-silence",
            {"LengthMs": 60000, "Reason": "x", "Everything": True},
            "state.snapshot.SnapshotWriter.save_and_verify",
            {},
        ),
        ("join", {"Existing": ["127.0.0.2"]}, "gossip.join.resolve_all", {"Num": 0}),
        ("check", {"Names": ["n2"]}, "services.port_reachability.PortTests._add_ports", {}),
        ("event", EVENT, "state.snapshot.SnapshotWriter.save", None),
        (
            "outputs",
            {"Nodes": ["n1"], "References": ["00"]},
            "handlers.launch.local_launcher.LocalLauncher.read_output",
            {"Outputs": []},
        ),
        ("invite", {"Uses": 1, "Ttl": 60}, "invitations.in_thread", {}),
        ("replace-key", KEY, "state.next_key.NextKey.store", {}),
        ("test-alert", None, "rpc.alerts.AlertCommands.test", {}),
        ("tags", {"Tags": {"a": "b"}}, "engine.Engine.result_of", None),
    ],
)
@in_virtual_time
async def test_a_bug_fails_its_request_and_leaves_the_connection_usable(
    tmp_path, monkeypatch, command, body, part, reply
):
    monkeypatch.setattr(f"gossipd.daemon.{part}", broken)
    monkeypatch.setattr("gossipd.core.node.Node.has_unsent_events", True)
    monkeypatch.setattr("gossipd.daemon.rpc.commands.decode_piece_request", lambda reference: reference)
    async with serving(tmp_path) as (server, connect):
        caller = await connect()
        assert await caller.ask(command, body) == {"Error": "internal error", "Seq": 1}
        assert reply is None or await caller.read() == reply
        assert await caller.ask("stats") == {"Error": "", "Seq": 2}
        assert server.engine.counters["internal error"] == 1


@in_virtual_time
async def test_a_bug_at_the_end_of_a_query_closes_the_connection(tmp_path, monkeypatch):
    monkeypatch.setattr("gossipd.daemon.rpc.commands.done_body", lambda outcome: 1 / 0)
    async with serving(tmp_path) as (_, connect):
        caller = await connect()
        await caller.ask("query", {"Name": "load"})
        while await caller.read() is not None:
            pass


@pytest.mark.parametrize("reads", [True, False])
@in_virtual_time
async def test_a_client_may_send_several_requests_and_hang_up(tmp_path, reads):
    async with serving(tmp_path) as (server, connect):
        events = []
        server.engine.add_listener(events.append)
        caller = await connect()
        stop = packb({"Command": "stop", "Seq": 1}) + packb({"Stop": 9})  # Its reply is ready before any event is sent.
        sock = caller.stream.socket._sock  # The daemon must not run between the next two steps.
        sock.sendall(stop + (TEST_ALERT + packb({"Command": "event", "Seq": 1}) + packb(EVENT)) * 5)
        sock.shutdown(trio.socket.SHUT_WR if reads else trio.socket.SHUT_RDWR)
        await trio.sleep(1)
        assert sum(isinstance(event, UserEvent) for event in events) == 5 and not server.clients
        if reads:
            ok = {"Error": "", "Seq": 1}
            assert [await caller.read() for _ in range(17)] == [ok, *[ok, {"Handlers": []}, ok] * 5, None]


@in_virtual_time
async def test_the_commands_of_many_connections_share_one_time_slice(tmp_path, monkeypatch):
    turns = []
    turn = 0

    async def expensive(alerts):
        turns.append(turn)
        trio.lowlevel.current_clock().jump(SLICE_S)

    monkeypatch.setattr("gossipd.daemon.rpc.alerts.AlertCommands.test", expensive)
    async with serving(tmp_path) as (_, connect):
        for caller in [await connect() for _ in range(20)]:
            caller.stream.socket._sock.sendall(TEST_ALERT)
        while turn < 200:
            turn += 1
            await trio.lowlevel.checkpoint()
        assert len(turns) == 20 and max(map(turns.count, turns)) <= 2


@in_virtual_time
async def test_waiting_costs_nothing_and_can_be_cancelled():
    budget = Budget(trio.current_time)
    with trio.move_on_after(60) as scope:
        await budget.charge_for(trio.sleep_forever())
    assert scope.cancelled_caught and budget.has_room
