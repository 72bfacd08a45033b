"""Clients that want too much, say nothing, or say nonsense; real sockets, the node is a fake."""

from __future__ import annotations

import resource
import socket
from contextlib import suppress
from typing import Any

import msgpack
import pytest
import trio
import trio.testing

from gossipd.daemon.rpc import budget
from gossipd.daemon.rpc import server as rpc_module
from gossipd.daemon.rpc.connection import GUEST_BYTES_MAX
from gossipd.daemon.rpc.listeners import bind_rpc_tcp
from tests.support.virtual import in_real_time, until
from tests.unit.daemon.rpc.test_server import Caller, a_daemon

STREAMS = 500


def descriptors(wanted: int) -> None:
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if soft < wanted:
        resource.setrlimit(resource.RLIMIT_NOFILE, (min(wanted, hard), hard))


@in_real_time
async def test_500_streams_all_get_everything_in_order(tmp_path):
    descriptors(3 * STREAMS)
    async with a_daemon(tmp_path) as daemon:
        callers = [await daemon.caller() for _ in range(STREAMS)]
        for caller in callers:
            assert (await caller.ask("stream", {"Type": "member-join"}))["Error"] == ""
        for members in (1, 2, 3):
            daemon.happen(members)
        for caller in callers:
            heard = []
            for _ in range(3):
                await caller.read()
                heard.append(len((await caller.read())["Members"]))
            assert heard == [1, 2, 3]


@in_real_time
async def test_a_client_that_takes_no_reply_any_more_is_forgotten(tmp_path):
    async with a_daemon(tmp_path) as daemon:
        caller = await daemon.caller()
        caller.stream.socket.shutdown(socket.SHUT_RD)
        with trio.move_on_after(0.3), suppress(trio.BrokenResourceError):
            while True:
                await caller.send("members")
        await caller.stream.aclose()
        await until(lambda: not daemon.server.clients)


async def drain(caller: Any) -> None:
    try:
        while await caller.stream.receive_some(65536):
            pass
    except trio.BrokenResourceError:
        pass


@in_real_time
async def test_a_client_that_half_closes_gets_all_of_a_long_answer(tmp_path):
    async with a_daemon(tmp_path) as daemon:
        (member,) = daemon.node.members()
        daemon.node.members = lambda: [member] * 30_000
        caller = await daemon.caller()
        await caller.send("members")
        await caller.stream.send_eof()
        await trio.testing.wait_all_tasks_blocked(0.01)
        assert (await caller.read())["Error"] == ""
        assert len((await caller.read())["Members"]) == 30_000
        assert await caller.read() is None


def test_idle_clients_stay_and_silent_ones_too_while_there_is_room(tmp_path):
    clock = trio.testing.MockClock()  # stands still unless told to jump, so real sockets are safe

    async def run() -> None:
        async with a_daemon(tmp_path) as daemon:
            idle, silent = await daemon.caller(), await daemon.connect()
            clock.jump(86400.0)
            await trio.testing.wait_all_tasks_blocked(0.01)
            assert (await idle.ask("members"))["Error"] == ""
            assert (await silent.hello()) is silent

    trio.run(run, clock=clock, strict_exception_groups=True)


@in_real_time
async def test_a_client_for_which_there_is_no_memory_is_closed_and_the_others_go_on(tmp_path, monkeypatch):
    async with a_daemon(tmp_path) as daemon:
        good, greedy = await daemon.caller(), await daemon.caller()
        take = rpc_module.Session.receive

        def too_much(session: Any, data: bytes, now: float) -> None:
            if b"greedy" in data:
                raise MemoryError
            take(session, data, now)

        monkeypatch.setattr(rpc_module.Session, "receive", too_much)
        await greedy.stream.send_all(b"greedy")
        with trio.fail_after(5.0):
            assert await greedy.stream.receive_some(100) == b""
        assert (await good.ask("stats"))["Error"] == ""


@in_real_time
async def test_clients_whose_machine_is_gone_are_noticed(tmp_path):
    """By keep-alive packets of TCP, every 15 s as Serf's agent sends them; there is no other limit on idle clients."""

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
                (socket.IPPROTO_TCP, socket.TCP_NODELAY),
            )
        ]
        assert options == [1, 15, 15, 1]
        await caller.stream.aclose()
    listener.close()


@pytest.mark.parametrize("room", [5])
@in_real_time
async def test_clients_that_never_say_who_they_are_cannot_keep_others_out(tmp_path, monkeypatch, room):
    monkeypatch.setattr(rpc_module, "CLIENTS_MAX", room)
    monkeypatch.setattr(rpc_module, "ADMINS_MORE", 0)
    async with a_daemon(tmp_path) as daemon:
        silent = [await daemon.connect() for _ in range(30)]
        await trio.testing.wait_all_tasks_blocked(0.01)
        assert len(daemon.server.clients) <= room
        good = [await daemon.caller() for _ in range(room)]
        for caller in good:
            assert (await caller.ask("stream", {"Type": "*"}))["Error"] == ""
        for caller in silent:
            assert await caller.read() is None


EXPENSIVE_S = 0.005


def pipelined(command: str, count: int, body: Any = None) -> bytes:
    return (msgpack.packb({"Command": command, "Seq": 7}) + (b"" if body is None else msgpack.packb(body))) * count


def test_expensive_requests_of_one_user_do_not_hold_up_others(tmp_path):
    """The clock stands still but while members are asked for."""
    clock = trio.testing.MockClock()
    connections, requests = 8, 20

    async def run() -> None:
        listener = bind_rpc_tcp("127.0.0.1:0", "")
        async with a_daemon(tmp_path, listener) as daemon:
            other = await Caller(await trio.open_tcp_stream(*listener.sock.getsockname())).hello()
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
        listener.close()

    trio.run(run, clock=clock, strict_exception_groups=True)


def test_who_asks_for_much_and_half_closes_gets_all_answers(tmp_path):
    clock = trio.testing.MockClock()

    async def run() -> None:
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

    trio.run(run, clock=clock, strict_exception_groups=True)


class Reader:
    """A socket whose other end takes everything at once."""

    def __init__(self, sock: socket.socket) -> None:
        self._sock = sock
        self.writes = 0

    def send(self, data: bytes) -> int:
        self.writes += 1
        return self._sock.send(data)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._sock, name)


@in_real_time
async def test_however_quickly_a_client_reads_others_get_a_turn(tmp_path, monkeypatch):
    monkeypatch.setattr(rpc_module, "WRITES_A_TURN", 5)
    monkeypatch.setattr(budget, "EXPENSIVE_S", 60.0)  # on a busy machine any request may take long
    monkeypatch.setattr(budget, "TURN_S", 60.0)
    async with a_daemon(tmp_path) as daemon:
        caller = await daemon.caller()
        (client,) = daemon.server.clients
        client._sock = reader = Reader(client._sock)
        client.session.receive(
            b"".join(  # each reply is written alone
                msgpack.packb({"Command": "stream", "Seq": seq}) + msgpack.packb({"Type": "user"}) for seq in range(12)
            ),
            0.0,
        )
        client.attend()
        assert reader.writes == 5
        for seq in range(12):
            assert await caller.read() == {"Error": "", "Seq": seq}


@in_real_time
async def test_a_client_that_sends_much_before_it_shows_the_key_is_closed(tmp_path):
    listener = bind_rpc_tcp("127.0.0.1:0", "secret")
    async with a_daemon(tmp_path, listener):
        caller = await Caller(await trio.open_tcp_stream(*listener.sock.getsockname())).hello()
        with suppress(trio.BrokenResourceError):
            await caller.stream.send_all(pipelined("stats", GUEST_BYTES_MAX // 10))
        with trio.fail_after(5.0):
            await drain(caller)
        caller = await Caller(await trio.open_tcp_stream(*listener.sock.getsockname())).hello()
        assert (await caller.ask("auth", {"AuthKey": "secret"}))["Error"] == ""
        await caller.stream.send_all(pipelined("stop", GUEST_BYTES_MAX // 10, {"Stop": 1}))
        for _ in range(GUEST_BYTES_MAX // 10):
            assert await caller.read() == {"Error": "", "Seq": 7}
    listener.close()


@in_real_time
async def test_a_client_that_does_not_read_and_one_that_is_gone_keep_no_event_from_the_others(tmp_path):
    events = 80  # of one member, of two, ...: together more than a socket holds
    async with a_daemon(tmp_path) as daemon:
        callers = [await daemon.caller() for _ in range(64)]
        for caller in callers:
            assert (await caller.ask("stream", {"Type": "member-join"}))["Error"] == ""
        slow, gone, *readers = callers
        for members in range(1, events):
            daemon.happen(members)
            if members == events // 2:
                await gone.stream.aclose()
            for caller in readers:
                await caller.read()
                assert len((await caller.read())["Members"]) == members
        for members in range(1, events):
            await slow.read()
            assert len((await slow.read())["Members"]) == members
