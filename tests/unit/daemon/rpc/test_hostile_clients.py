"""The RPC server with clients that are numerous, greedy, slow or silent. The node is a fake."""

from __future__ import annotations

import resource
import socket
from contextlib import suppress
from typing import Any

import msgpack
import pytest
import trio
import trio.testing

from gossipd.daemon.rpc import server as server_module
from gossipd.daemon.rpc.connection import UNAUTHENTICATED_BYTES_MAX
from gossipd.daemon.rpc.listeners import bind_rpc_tcp
from gossipd.daemon.rpc_permissions import PeerCredentials, Permissions
from tests.support.virtual import in_real_time, until
from tests.unit.daemon.rpc.test_server import Caller, a_daemon, advance, with_unix_sockets

STREAMS = 500
OWN_UID = 990


def raise_descriptor_limit(wanted: int) -> None:
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if soft < wanted:
        resource.setrlimit(resource.RLIMIT_NOFILE, (min(wanted, hard), hard))


@with_unix_sockets
async def test_500_streams_all_get_everything_in_order(tmp_path):
    raise_descriptor_limit(3 * STREAMS)
    async with a_daemon(tmp_path) as daemon:
        callers = [await daemon.caller() for _ in range(STREAMS)]
        for caller in callers:
            assert (await caller.ask("stream", {"Type": "member-join"}))["Error"] == ""
        for members in (1, 2, 3):
            daemon.emit_member_join(members)
        for caller in callers:
            received = []
            for _ in range(3):
                await caller.read()
                received.append(len((await caller.read())["Members"]))
            assert received == [1, 2, 3]


@with_unix_sockets
async def test_a_client_that_has_shut_down_its_receiving_side_is_removed(tmp_path):
    async with a_daemon(tmp_path) as daemon:
        caller = await daemon.caller()
        caller.stream.socket.shutdown(socket.SHUT_RD)
        await caller.send("members")
        await until(lambda: not daemon.server.clients)
        await caller.stream.aclose()


async def drain(caller: Any) -> None:
    try:
        while await caller.stream.receive_some(65536):
            pass
    except trio.BrokenResourceError:
        pass


@with_unix_sockets
async def test_a_client_that_half_closes_gets_all_of_a_long_answer(tmp_path):
    async with a_daemon(tmp_path) as daemon:
        (member,) = daemon.node.members()
        daemon.node.members = lambda: [member] * 30_000
        caller = await daemon.caller()
        await caller.send("members")
        await caller.stream.send_eof()
        await trio.testing.wait_all_tasks_blocked()
        assert (await caller.read())["Error"] == ""
        assert len((await caller.read())["Members"]) == 30_000
        assert await caller.read() is None


@with_unix_sockets
async def test_idle_clients_stay_and_silent_ones_too_while_there_is_room(tmp_path):
    async with a_daemon(tmp_path) as daemon:
        idle, silent = await daemon.caller(), await daemon.connect()
        await advance(86400.0)
        assert (await idle.ask("members"))["Error"] == ""
        assert (await silent.hello()) is silent


@with_unix_sockets
async def test_a_client_for_which_there_is_no_memory_is_closed_and_the_others_go_on(tmp_path, monkeypatch):
    async with a_daemon(tmp_path) as daemon:
        good, greedy = await daemon.caller(), await daemon.caller()
        real_receive = server_module.Session.receive

        def too_much(session: Any, data: bytes, now: float) -> None:
            if b"greedy" in data:
                raise MemoryError
            real_receive(session, data, now)

        monkeypatch.setattr(server_module.Session, "receive", too_much)
        await greedy.stream.send_all(b"greedy")
        with trio.fail_after(5.0):
            assert await greedy.stream.receive_some(100) == b""
        assert (await good.ask("stats"))["Error"] == ""
        assert daemon.engine.counters == {"rpc client closed, out of memory": 1}


@in_real_time
async def test_clients_whose_machine_is_gone_are_noticed(tmp_path):
    """Like Serf's agent, the daemon sends TCP keep-alive probes every 15 s. Idle clients have no other timeout."""

    listener = bind_rpc_tcp("127.0.0.1:0", "")
    async with a_daemon(tmp_path, listener) as daemon:
        caller = await Caller(await trio.open_tcp_stream(*listener.sock.getsockname())).hello()
        (client,) = daemon.server.clients
        options = [
            client._sock.getsockopt(*option)
            for option in (
                (socket.SOL_SOCKET, socket.SO_KEEPALIVE),
                (socket.IPPROTO_TCP, socket.TCP_KEEPIDLE),
                (socket.IPPROTO_TCP, socket.TCP_KEEPINTVL),
                (socket.IPPROTO_TCP, socket.TCP_KEEPCNT),
                (socket.IPPROTO_TCP, socket.TCP_NODELAY),
            )
        ]
        assert options == [1, 15, 15, 9, 1]
        await caller.stream.aclose()
    listener.close()


@pytest.mark.parametrize("room", [5])
@with_unix_sockets
async def test_clients_without_a_handshake_cannot_keep_others_out(tmp_path, monkeypatch, room):
    monkeypatch.setattr(server_module, "CLIENTS_MAX", room)
    monkeypatch.setattr(server_module, "EXTRA_ADMIN_CLIENTS", 0)
    async with a_daemon(tmp_path) as daemon:
        silent = [await daemon.connect() for _ in range(30)]
        await trio.testing.wait_all_tasks_blocked()
        assert len(daemon.server.clients) <= room
        good = [await daemon.caller() for _ in range(room)]
        for caller in good:
            assert (await caller.ask("stream", {"Type": "*"}))["Error"] == ""
        for caller in silent:
            assert await caller.read() is None


EXPENSIVE_S = 0.005


def pipelined(command: str, count: int, body: Any = None) -> bytes:
    return (msgpack.packb({"Command": command, "Seq": 7}) + (b"" if body is None else msgpack.packb(body))) * count


@with_unix_sockets
async def test_expensive_requests_of_one_user_do_not_hold_up_others(tmp_path, monkeypatch):
    """The clock advances only while the daemon lists its members."""
    clock = trio.lowlevel.current_clock()
    uids = iter([OWN_UID])  # The first client is the daemon's own user, and all later ones are root.
    monkeypatch.setattr(server_module, "peer_credentials", lambda sock: PeerCredentials(1, next(uids, 0), frozenset()))
    connections, requests = 8, 20
    async with a_daemon(tmp_path, permissions=Permissions(OWN_UID)) as daemon:
        other = await daemon.caller()
        greedy = [await daemon.caller() for _ in range(connections)]
        members, asked = daemon.node.members, []

        def expensive() -> Any:
            clock.jump(EXPENSIVE_S)
            asked.append(1)
            return members()

        daemon.node.members = expensive
        for caller in greedy:
            await caller.stream.send_all(pipelined("members-filtered", requests, {"Name": "ann"}))
        assert (await other.ask("stop", {"Stop": 1}))["Error"] == ""
        assert len(asked) < connections * requests / 3
        for caller in greedy:
            for _ in range(requests):
                assert await caller.read() == {"Error": "", "Seq": 7}
                assert len((await caller.read())["Members"]) == 1
        assert len(asked) == connections * requests


@with_unix_sockets
async def test_a_client_that_half_closes_after_expensive_requests_gets_all_replies(tmp_path):
    clock = trio.lowlevel.current_clock()
    async with a_daemon(tmp_path) as daemon:
        caller = await daemon.caller()
        members = daemon.node.members
        daemon.node.members = lambda: clock.jump(EXPENSIVE_S) or members()
        await caller.stream.send_all(pipelined("members-filtered", 20, {"Name": "ann"}))
        await caller.stream.send_eof()
        for _ in range(20):
            assert await caller.read() == {"Error": "", "Seq": 7}
            await caller.read()
        assert await caller.read() is None


class CountingSocket:
    """Wraps a socket and counts its writes."""

    def __init__(self, sock: socket.socket) -> None:
        self._sock = sock
        self.writes = 0

    def send(self, data: bytes) -> int:
        self.writes += 1
        return self._sock.send(data)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._sock, name)


@with_unix_sockets
async def test_the_writes_to_a_fast_reader_are_limited_per_time_slice(tmp_path, monkeypatch):
    monkeypatch.setattr(server_module, "WRITES_PER_SLICE", 5)
    async with a_daemon(tmp_path) as daemon:
        caller = await daemon.caller()
        (client,) = daemon.server.clients
        client._sock = reader = CountingSocket(client._sock)
        client.session.receive(
            b"".join(  # each reply is written alone
                msgpack.packb({"Command": "stream", "Seq": seq}) + msgpack.packb({"Type": "user"}) for seq in range(12)
            ),
            0.0,
        )
        client.flush()
        assert reader.writes == 5
        for seq in range(12):
            assert await caller.read() == {"Error": "", "Seq": seq}


@with_unix_sockets
async def test_a_client_that_sends_much_before_it_shows_the_key_is_closed(tmp_path):
    async with a_daemon(tmp_path, auth_key="secret") as daemon:
        caller = await daemon.caller()
        with suppress(trio.BrokenResourceError):
            await caller.stream.send_all(pipelined("stats", UNAUTHENTICATED_BYTES_MAX // 10))
        with trio.fail_after(5.0):
            await drain(caller)
        caller = await daemon.caller()
        assert (await caller.ask("auth", {"AuthKey": "secret"}))["Error"] == ""
        await caller.stream.send_all(pipelined("stop", UNAUTHENTICATED_BYTES_MAX // 10, {"Stop": 1}))
        for _ in range(UNAUTHENTICATED_BYTES_MAX // 10):
            assert await caller.read() == {"Error": "", "Seq": 7}


@with_unix_sockets
async def test_a_client_that_does_not_read_and_one_that_is_gone_keep_no_event_from_the_others(tmp_path):
    events = 80  # Event N has N members. Together they exceed a socket's buffer.
    async with a_daemon(tmp_path) as daemon:
        callers = [await daemon.caller() for _ in range(64)]
        for caller in callers:
            assert (await caller.ask("stream", {"Type": "member-join"}))["Error"] == ""
        slow, gone, *readers = callers
        for members in range(1, events):
            daemon.emit_member_join(members)
            if members == events // 2:
                await gone.stream.aclose()
            for caller in readers:
                await caller.read()
                assert len((await caller.read())["Members"]) == members
        for members in range(1, events):
            await slow.read()
            assert len((await slow.read())["Members"]) == members
        assert trio.current_time() == 0.0
