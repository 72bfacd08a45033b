"""The RPC server with a fake node. The tests use unix sockets in virtual time, unless they are about TCP."""

from __future__ import annotations

import errno
import functools
import os
import resource
import socket
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from select import select
from typing import Any

import msgpack
import pytest
import trio
import trio.testing

from gossipd.core.effects import Emit, Reply
from gossipd.core.events import MEMBER_JOIN, MemberEvent, QueryEvent
from gossipd.daemon.engine import Engine
from gossipd.daemon.health.faults import ACCEPT_GRACE_S, QUIET_MIN_S
from gossipd.daemon.lifecycle import Lifecycle
from gossipd.daemon.rpc import connection
from gossipd.daemon.rpc import server as server_module
from gossipd.daemon.rpc.connection import RECORDS_MAX as STREAM_RECORDS_MAX
from gossipd.daemon.rpc.identity import UserNames
from gossipd.daemon.rpc.listeners import RpcListener, bind_rpc_tcp, bind_rpc_unix
from gossipd.daemon.rpc.notices import NoticeKind
from gossipd.daemon.rpc.server import (
    LAST_REPLIES_S,
    WRITE_STALL_S,
    WRONG_KEY_MAX_S,
    WRONG_KEY_S,
    RpcServer,
    run_rpc,
)
from gossipd.daemon.rpc_permissions import PeerCredentials, Permission, Permissions
from gossipd.daemon.tasks import Tasks
from tests.support.fakenode import FakeNode
from tests.support.memory import MemoryNetwork
from tests.support.subsystems import a_backend
from tests.support.virtual import in_real_time, in_virtual_time, until
from tests.unit.daemon.rpc.fakes import NoLog

BEA = ("127.0.0.2", 7946)
ANN = 1001
HANG_S = 1e6  # virtual seconds, longer than any test waits on purpose


class Caller:
    """A client that reads only when asked to."""

    def __init__(self, stream: trio.SocketStream) -> None:
        self.stream = stream
        self._unpacker = msgpack.Unpacker(raw=False, strict_map_key=False, max_buffer_size=0)
        self._seq = -1

    async def send(self, command: str, body: Any = None) -> int:
        self._seq += 1
        data = msgpack.packb({"Command": command, "Seq": self._seq})
        await self.stream.send_all(data if body is None else data + msgpack.packb(body))
        return self._seq

    async def read(self) -> Any:
        """Return the next object, or None if the daemon has closed the connection."""
        while True:
            try:
                return self._unpacker.unpack()
            except msgpack.OutOfData:
                try:
                    data = await self.stream.receive_some(65536)
                except trio.BrokenResourceError:
                    return None
                if not data:
                    return None
                self._unpacker.feed(data)

    async def ask(self, command: str, body: Any = None) -> Any:
        """Send a request, and return the header of its reply."""
        await self.send(command, body)
        return await self.read()

    async def hello(self) -> Caller:
        """Perform the handshake, and return this client."""
        assert (await self.ask("handshake", {"Version": 1}))["Error"] == ""
        return self


class Daemon:
    """A running RPC server, with shortcuts for connecting to it."""

    def __init__(self, engine: Engine, server: RpcServer, listener: RpcListener) -> None:
        self.engine = engine
        self.server = server
        self.listener = listener
        self.path = listener.path
        self.node: Any = engine.node

    async def connect(self) -> Caller:
        return Caller(await trio.open_unix_socket(self.path))

    async def caller(self) -> Caller:
        """Return a new client that has completed the handshake."""
        return await (await self.connect()).hello()

    def emit_member_join(self, members: int = 1) -> None:
        """Make the node emit a member-join event with this number of members."""
        self.node.on_datagram = lambda data: [Emit(MemberEvent(MEMBER_JOIN, self.node.members() * members))]
        self.engine.receive(b"x", BEA)


def with_unix_sockets(test: Callable[..., Awaitable[None]]) -> Callable[..., None]:
    """Run an async test in virtual time, and fail it at once if it hangs.

    Data on a unix socket is readable as soon as it has been sent, so the clock cannot jump while data is in flight.
    That is not true of TCP.
    """

    @functools.wraps(test)
    async def with_deadline(*args: Any, **kwargs: Any) -> None:
        with trio.fail_after(HANG_S):
            await test(*args, **kwargs)

    return in_virtual_time(with_deadline)


async def advance(seconds: float) -> None:
    """Let virtual time pass, and then let the daemon finish its work."""
    await trio.sleep(seconds)
    await trio.testing.wait_all_tasks_blocked()


@asynccontextmanager
async def a_daemon(
    tmp_path: Path, *more: RpcListener, permissions: Permissions | None = None, auth_key: str = ""
) -> AsyncIterator[Daemon]:
    """Run an RPC server on a unix socket, and on the listeners in `more`.

    `auth_key` makes the unix socket require a key as TCP does, so that tests of keys can run in virtual time.
    """
    path = str(tmp_path / "rpc.sock")
    listener = bind_rpc_unix(path, permissions)
    listener.auth_key = auth_key
    port = MemoryNetwork(refuses=False).port(("127.0.0.1", 7946))
    engine = Engine(FakeNode(), port, Lifecycle(), trio.current_time, lambda: 0.0)  # type: ignore[arg-type]
    async with trio.open_nursery() as nursery:
        backend = a_backend(engine, tasks=Tasks(nursery, engine.guard))
        server = await nursery.start(run_rpc, backend, [listener, *more], NoLog())
        yield Daemon(engine, server, listener)
        nursery.cancel_scope.cancel()
    listener.close()


@with_unix_sockets
async def test_requests_that_waited_for_room_in_the_output_may_end_the_connection(tmp_path, monkeypatch):
    monkeypatch.setattr(connection, "UNSENT_BYTES_HIGH", 100)
    async with a_daemon(tmp_path) as daemon:
        caller = await daemon.caller()
        await caller.stream.send_all(
            b"".join(msgpack.packb({"Command": command, "Seq": 1}) for command in ("members", "no such command"))
        )
        with trio.fail_after(5.0):
            while await caller.read() is not None:
                pass


@with_unix_sockets
async def test_a_slow_command_is_answered_when_it_is_done(tmp_path):
    async with a_daemon(tmp_path) as daemon:
        caller, other = await daemon.caller(), await daemon.caller()
        await caller.send("force-leave", {"Node": "bea"})
        assert (await other.ask("members"))["Error"] == ""
        daemon.node.on_datagram = lambda data: [Reply(1, None, "timed out")]
        daemon.engine.receive(b"x", BEA)
        assert await caller.read() == {"Error": "timed out", "Seq": 1}


@with_unix_sockets
async def test_a_client_that_asks_much_before_it_reads_gets_all_its_answers(tmp_path):
    requests = 4000
    async with a_daemon(tmp_path) as daemon, trio.open_nursery() as nursery:
        caller = await daemon.caller()
        nursery.start_soon(caller.stream.send_all, msgpack.packb({"Command": "members", "Seq": 5}) * requests)
        await trio.testing.wait_all_tasks_blocked()
        for _ in range(requests):
            assert await caller.read() == {"Error": "", "Seq": 5}
            assert len((await caller.read())["Members"]) == 1


@with_unix_sockets
async def test_requests_behind_a_slow_command_wait_and_are_answered_after_it(tmp_path):
    requests = 8000
    async with a_daemon(tmp_path) as daemon, trio.open_nursery() as nursery:
        caller = await daemon.caller()
        await caller.send("force-leave", {"Node": "bea"})
        many = msgpack.packb({"Command": "stop", "Seq": 5}) + msgpack.packb({"Stop": 9})
        nursery.start_soon(caller.stream.send_all, many * requests)
        await trio.testing.wait_all_tasks_blocked()
        daemon.node.on_datagram = lambda data: [Reply(1)]
        daemon.engine.receive(b"x", BEA)
        assert await caller.read() == {"Error": "", "Seq": 1}
        for _ in range(requests):
            assert await caller.read() == {"Error": "", "Seq": 5}


@with_unix_sockets
async def test_the_refusal_is_written_before_the_connection_is_closed(tmp_path):
    async with a_daemon(tmp_path) as daemon:
        caller = await daemon.connect()
        assert (await caller.ask("members"))["Error"] == "Handshake required"
        assert await caller.read() is None


@with_unix_sockets
async def test_a_client_that_hangs_up_in_the_middle_of_a_command_leaves_nothing_behind(tmp_path):
    async with a_daemon(tmp_path) as daemon:
        caller = await daemon.caller()
        await caller.send("force-leave", {"Node": "bea"})
        await caller.stream.aclose()
        other = await daemon.caller()
        await trio.testing.wait_all_tasks_blocked()
        assert len(daemon.server.clients) == 1
        daemon.node.on_datagram = lambda data: [Reply(1)]
        daemon.engine.receive(b"x", BEA)
        assert (await other.ask("members"))["Error"] == ""


@with_unix_sockets
async def test_a_client_that_never_reads_is_closed_and_others_do_not_notice(tmp_path):
    async with a_daemon(tmp_path) as daemon:
        stalled, good = await daemon.caller(), await daemon.caller()
        await stalled.ask("stream", {"Type": "*"})
        await good.ask("stream", {"Type": "*"})
        for _ in range(STREAM_RECORDS_MAX):
            daemon.emit_member_join(members=20)
            await good.read()
            assert len((await good.read())["Members"]) == 20
        assert trio.current_time() == 0.0
        await advance(WRITE_STALL_S - 1)
        assert len(daemon.server.clients) == 2
        await advance(1.1)
        assert len(daemon.server.clients) == 1
        assert (await good.ask("members"))["Error"] == ""


@with_unix_sockets
async def test_where_descriptors_run_out_the_log_says_why_clients_wait(tmp_path, caplog):
    async with a_daemon(tmp_path) as daemon:
        client = socket.socket(socket.AF_UNIX)
        before = resource.getrlimit(resource.RLIMIT_NOFILE)
        resource.setrlimit(resource.RLIMIT_NOFILE, (client.fileno() + 1, before[1]))
        try:
            client.connect(daemon.path)
            await until(lambda: "Cannot accept clients" in caplog.text)
        finally:
            resource.setrlimit(resource.RLIMIT_NOFILE, before)
            client.close()
        assert "Cannot accept clients: Too many open files" in caplog.text


@with_unix_sockets
async def test_the_last_reply_is_written_when_the_daemon_ends_and_then_it_hangs_up(tmp_path):
    async with a_daemon(tmp_path) as daemon:
        caller, idle = await daemon.caller(), await daemon.caller()
        await caller.send("leave")
        await trio.testing.wait_all_tasks_blocked()
        assert daemon.engine.life.end_requested.is_set()
        daemon.node.on_datagram = lambda data: [Reply(1)]
        daemon.engine.receive(b"x", BEA)
        assert daemon.engine.life.may_stop.is_set()
        with trio.fail_after(LAST_REPLIES_S / 2):
            await daemon.server.close()
        assert await caller.read() == {"Error": "", "Seq": 1}
        assert await caller.read() is None and await idle.read() is None


@with_unix_sockets
async def test_a_client_that_does_not_take_its_last_reply_delays_the_end_for_a_moment_only(tmp_path):
    async with a_daemon(tmp_path) as daemon, trio.open_nursery() as nursery:
        stalled = await daemon.caller()
        await stalled.ask("stream", {"Type": "*"})
        for _ in range(STREAM_RECORDS_MAX):
            daemon.emit_member_join(members=20)
        await trio.testing.wait_all_tasks_blocked()
        nursery.start_soon(daemon.server.close)
        await trio.testing.wait_all_tasks_blocked()
        assert len(daemon.server.clients) == 1
        await advance(LAST_REPLIES_S)
        assert len(daemon.server.clients) == 0


@with_unix_sockets
async def test_no_client_is_accepted_once_the_shutdown_has_begun(tmp_path):
    async with a_daemon(tmp_path) as daemon:
        old = await daemon.caller()
        daemon.server.stop_accepting()
        await trio.testing.wait_all_tasks_blocked()
        new = await daemon.connect()
        await new.send("handshake", {"Version": 1})
        await trio.testing.wait_all_tasks_blocked()
        assert len(daemon.server.clients) == 1
        assert (await old.ask("members"))["Error"] == ""


@in_real_time
async def test_clients_on_tcp_must_know_the_key_and_local_ones_need_none(tmp_path):
    listener = bind_rpc_tcp("127.0.0.1:0", "secret")
    async with a_daemon(tmp_path, listener) as daemon:
        address = listener.sock.getsockname()
        caller = await Caller(await trio.open_tcp_stream(*address)).hello()
        assert (await caller.ask("members"))["Error"] == "Authentication required"
        assert (await caller.ask("auth", {"AuthKey": "secret"}))["Error"] == ""
        daemon.server.close_clients_that_lost_permissions()
        assert (await caller.ask("monitor", {"LogLevel": "ERR"}))["Error"] == ""  # Only an admin may do this.
        assert (await (await daemon.caller()).ask("members"))["Error"] == ""
    listener.close()


@in_real_time
async def test_clients_share_a_time_budget_by_host_or_by_user_and_not_by_port_or_process(tmp_path, monkeypatch):
    processes = iter([PeerCredentials(pid, uid, frozenset()) for pid, uid in ((1, 0), (2, 0), (2, ANN))])
    monkeypatch.setattr(server_module, "peer_credentials", lambda sock: next(processes))
    listener = bind_rpc_tcp("127.0.0.1:0", "")
    async with a_daemon(tmp_path, listener, permissions=Permissions(ANN)) as daemon:
        callers = [await daemon.caller() for _ in range(3)]
        callers += [await Caller(await trio.open_tcp_stream(*listener.sock.getsockname())).hello() for _ in range(2)]
        budgets = [client._budget for client in daemon.server.clients]
        assert [budgets.index(budget) for budget in budgets] == [0, 0, 2, 3, 3]
        for caller in callers:
            await caller.stream.aclose()
    listener.close()


@with_unix_sockets
async def test_clients_without_a_handshake_are_evicted_at_the_limit(tmp_path, monkeypatch, caplog):
    monkeypatch.setattr(server_module, "CLIENTS_MAX", 3)
    monkeypatch.setattr(server_module, "EXTRA_ADMIN_CLIENTS", 0)
    async with a_daemon(tmp_path) as daemon:
        first = await daemon.caller()
        silent = [await daemon.connect() for _ in range(2)]
        await trio.testing.wait_all_tasks_blocked()
        second = await daemon.caller()
        assert await silent[0].read() is None
        third = await daemon.caller()
        for caller in (first, second, third):
            assert (await caller.ask("members"))["Error"] == ""
            await caller.read()
        assert await (await daemon.connect()).read() is None
        assert daemon.engine.counters == {"rpc client refused": 1, "rpc client closed, to make room": 2}
        assert "Too many clients, refusing one: pid " in caplog.text
        await first.stream.aclose()
        await trio.testing.wait_all_tasks_blocked()
        await daemon.caller()


@with_unix_sockets
async def test_a_few_admins_are_accepted_beyond_the_limit(tmp_path, monkeypatch):
    monkeypatch.setattr(server_module, "CLIENTS_MAX", 1)
    monkeypatch.setattr(server_module, "EXTRA_ADMIN_CLIENTS", 1)
    async with a_daemon(tmp_path) as daemon:
        first, second = await daemon.caller(), await daemon.caller()
        for caller in (first, second):
            assert (await caller.ask("stats"))["Error"] == ""
        assert await (await daemon.connect()).read() is None


def test_clients_leave_file_descriptors_for_others(monkeypatch):
    for limit, room in ((resource.RLIM_INFINITY, 3000), (4096, 3000), (1024, 624), (100, 1)):
        monkeypatch.setattr(server_module.resource, "getrlimit", lambda which, limit=limit: (limit, 9999))
        assert server_module.client_limit() == room


@with_unix_sockets
async def test_parallel_guesses_of_the_key_are_all_rejected_late(tmp_path):
    """Closing a connection would reveal it too. A client with the correct key is not delayed by the others."""
    guesses = 100
    async with a_daemon(tmp_path, auth_key="secret") as daemon:
        callers = [await daemon.caller() for _ in range(guesses)]
        for caller in callers:
            await caller.send("auth", {"AuthKey": "wrong"})
        await trio.testing.wait_all_tasks_blocked()
        assert daemon.engine.counters["rpc wrong key"] == guesses
        assert len(daemon.server.clients) == guesses
        honest = await daemon.caller()
        assert (await honest.ask("auth", {"AuthKey": "secret"}))["Error"] == ""
        assert trio.current_time() == 0.0
        for caller in callers[guesses // 2 :]:
            await caller.stream.aclose()
        await advance(WRONG_KEY_S)
        answered = select([caller.stream.socket.fileno() for caller in callers[: guesses // 2]], [], [], 0)[0]
        assert len(answered) == 1, "with many guesses at once each takes longer"
        await advance(WRONG_KEY_MAX_S)
        for caller in callers[: guesses // 2]:
            assert (await caller.read())["Error"] == "Invalid authentication token"
        assert trio.current_time() == WRONG_KEY_S + WRONG_KEY_MAX_S


@with_unix_sockets
async def test_the_delay_of_a_wrong_key_does_not_start_again_when_the_client_is_flushed(tmp_path):
    async with a_daemon(tmp_path, auth_key="secret") as daemon:
        caller = await daemon.caller()
        await caller.send("auth", {"AuthKey": "wrong"})
        await advance(WRONG_KEY_S / 2)
        daemon.server.schedule_flush(*daemon.server.clients)
        assert (await caller.read())["Error"] == "Invalid authentication token"
        assert trio.current_time() == WRONG_KEY_S


@with_unix_sockets
async def test_the_delay_of_a_wrong_key_counts_the_keys_that_still_wait(tmp_path):
    async with a_daemon(tmp_path) as daemon:
        delay = daemon.server.wrong_key_delay
        with delay() as first, delay() as second:
            with delay() as rejected:
                pass
            with delay() as replacement:
                pass
        with delay() as alone:
            assert [first, second, rejected, replacement, alone] == [WRONG_KEY_S * n for n in (1, 2, 3, 3, 1)]


@with_unix_sockets
async def test_a_client_with_a_wrong_key_waits_and_is_counted(tmp_path):
    async with a_daemon(tmp_path, auth_key="secret") as daemon:
        caller = await daemon.caller()
        await caller.send("auth", {"AuthKey": "wrong"})
        await trio.testing.wait_all_tasks_blocked()
        await advance(WRONG_KEY_S)
        assert (await caller.read())["Error"] == "Invalid authentication token"
        assert trio.current_time() == WRONG_KEY_S
        assert daemon.engine.counters["rpc wrong key"] == 1
        assert (await caller.ask("auth", {"AuthKey": "secret"}))["Error"] == ""
        await caller.send("force-leave", {"Node": "bea"})
        await caller.send("auth", {"AuthKey": "wrong"})
        await trio.testing.wait_all_tasks_blocked()
        daemon.node.on_datagram = lambda data: [Reply(1)]
        daemon.engine.receive(b"x", BEA)
        assert (await caller.read())["Error"] == ""
        await trio.testing.wait_all_tasks_blocked()
        await advance(WRONG_KEY_S)
        assert select([caller.stream.socket.fileno()], [], [], 0)[0], "also behind a slow command"
        assert (await caller.read())["Error"] == "Invalid authentication token"


def connect_as_reader(monkeypatch) -> Permissions:
    """Make all clients appear as one user, and return permissions that let that user only read."""

    async def label_for(self: UserNames, uid: int) -> str:
        return "user ann"

    monkeypatch.setattr(UserNames, "label_for", label_for)
    monkeypatch.setattr(server_module, "peer_credentials", lambda sock: PeerCredentials(1, ANN, frozenset()))
    return Permissions(own_uid=0, users={ANN: Permission.READ})


@with_unix_sockets
async def test_the_room_beyond_the_limit_is_only_for_admins(tmp_path, monkeypatch):
    monkeypatch.setattr(server_module, "CLIENTS_MAX", 1)
    async with a_daemon(tmp_path, permissions=connect_as_reader(monkeypatch)) as daemon:
        first = await daemon.caller()
        assert await (await daemon.connect()).read() is None
        assert (await first.ask("members"))["Error"] == ""


@pytest.mark.parametrize(
    ("granted", "stays"), [(Permission.ADMIN, True), (Permission.READ, True), (Permission.NONE, False)]
)
@with_unix_sockets
async def test_a_client_is_disconnected_only_if_its_permission_is_lowered(tmp_path, monkeypatch, granted, stays):
    async with a_daemon(tmp_path, permissions=connect_as_reader(monkeypatch)) as daemon:
        caller, _other = await daemon.caller(), await daemon.caller()
        daemon.listener.change_permissions(Permissions(own_uid=0, users={ANN: granted}))
        daemon.server.close_clients_that_lost_permissions()
        await trio.testing.wait_all_tasks_blocked()
        assert len(daemon.server.clients) == (2 if stays else 0)
        await caller.stream.aclose()


@with_unix_sockets
async def test_each_kind_of_problem_is_logged_once_a_second_whatever_its_detail(tmp_path, caplog):
    async with a_daemon(tmp_path) as daemon:
        daemon.server.log_notice(NoticeKind.NOT_READING, "a")
        daemon.server.log_notice(NoticeKind.NOT_READING, "b")
        daemon.server.log_notice(NoticeKind.EVENTS_DROPPED, "a")
        await trio.sleep(1.0)
        daemon.server.log_notice(NoticeKind.NOT_READING, "c")
    assert caplog.messages == [
        "Closing client that does not read: a",
        "Dropping events of a slow client: a",
        "Closing client that does not read: c more=1",
    ]


@with_unix_sockets
async def test_only_the_problems_for_which_a_client_misses_something_are_troubles_for_a_while(tmp_path):
    async with a_daemon(tmp_path) as daemon:
        for kind in NoticeKind:
            daemon.server.log_notice(kind, "")
        await trio.sleep(QUIET_MIN_S - 1)
        assert [trouble.reason for trouble in daemon.engine.faults.troubles()] == [
            "an RPC client reads too slowly and misses events",
            "RPC clients are refused, as too many are connected",
        ]
        await trio.sleep(1)
        assert not daemon.engine.faults.troubles()


@with_unix_sockets
async def test_the_node_may_respond_to_a_query_while_any_client_follows_it(tmp_path):
    query = QueryEvent(1, "load", None, 1, "bea", 9.0)
    async with a_daemon(tmp_path) as daemon:
        idle, following = await daemon.caller(), await daemon.caller()
        await idle.ask("stream", {"Type": "user"})
        assert not daemon.engine.may_respond(query)
        await following.ask("stream", {"Type": "query"})
        await daemon.caller()
        assert daemon.engine.may_respond(query)


@pytest.mark.parametrize(
    ("code", "reason"),
    [
        (errno.EMFILE, "gossipd has no free file descriptors"),
        (errno.EINVAL, "cannot accept RPC clients: Invalid argument"),
    ],
)
@with_unix_sockets
async def test_a_listener_that_fails_is_a_trouble_and_serves_its_client_afterwards(tmp_path, monkeypatch, code, reason):
    def fail(sock: socket.socket) -> None:
        raise OSError(code, os.strerror(code))

    async with a_daemon(tmp_path) as daemon:
        with monkeypatch.context() as patch:
            patch.setattr(socket.socket, "accept", fail)
            caller = await daemon.connect()
            await advance(ACCEPT_GRACE_S + 0.5)
        assert [trouble.reason for trouble in daemon.engine.faults.troubles()] == [reason]
        assert daemon.engine.counters["rpc accept failed"] > 1
        await caller.hello()


@with_unix_sockets
async def test_a_client_that_is_gone_before_it_is_identified_does_not_stop_the_next(tmp_path, monkeypatch):
    def fail(sock: socket.socket) -> None:
        raise OSError(errno.ENOTCONN, os.strerror(errno.ENOTCONN))

    async with a_daemon(tmp_path) as daemon:
        with monkeypatch.context() as patch:
            patch.setattr(server_module, "peer_credentials", fail)
            assert await (await daemon.connect()).read() is None
        await daemon.caller()
        assert trio.current_time() == 0 and not daemon.engine.counters
