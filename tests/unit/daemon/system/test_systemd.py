"""Notifications, the watchdog and the socket store, against a socket that plays the part of systemd."""

from __future__ import annotations

import os
import socket
import stat
import subprocess
import sys
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import replace
from itertools import pairwise
from pathlib import Path
from typing import Any

import pytest
import trio

from gossipd.config.daemon_settings import DnsSection, NetworkSection, RpcSection
from gossipd.config.schema import Config
from gossipd.daemon.listening import ListeningSockets
from gossipd.daemon.system import systemd
from gossipd.daemon.system.systemd import KEEPALIVES_PER_TIMEOUT, STOP_EXTRA_S, TIMER_LATE_MAX_S, Notifier, SocketStore
from gossipd.errors import GossipdError
from tests.support.processes import reserve_port
from tests.support.virtual import in_real_time, in_virtual_time


@pytest.fixture
def manager(tmp_path: Any, monkeypatch: Any) -> Any:
    """A service manager's socket."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sock:
        sock.bind(str(tmp_path / "notify"))
        sock.setblocking(False)
        monkeypatch.setenv("NOTIFY_SOCKET", str(tmp_path / "notify"))
        yield sock


def test_start_and_stop_are_reported_and_a_leave_extends_the_stop_timeout(manager):
    notifier = Notifier()
    notifier.ready("node ann")
    notifier.stopping("leaving", leave_s=60.0)
    messages = [manager.recv(1000).decode().split("\n") for _ in range(2)]
    extension_us = int((60.0 + STOP_EXTRA_S) * 1e6)
    assert messages == [
        ["READY=1", "STATUS=node ann"],
        ["STOPPING=1", "STATUS=leaving", f"EXTEND_TIMEOUT_USEC={extension_us}"],
    ]


def test_a_notify_socket_without_a_listener_means_no_manager(monkeypatch, tmp_path):
    monkeypatch.setenv("NOTIFY_SOCKET", str(tmp_path / "nobody"))
    notifier = Notifier()
    notifier.ready("node ann")
    with socket.socket(socket.AF_UNIX) as sock:
        notifier.store_socket("rpc", sock)
    assert not notifier.has_manager


@in_virtual_time
async def test_the_status_is_sent_once_a_second_at_most_and_only_if_it_has_changed(manager):
    end, polls = trio.Event(), []

    def status() -> str:
        polls.append(trio.current_time())
        if len(polls) == 5:
            end.set()
        return "2 members" if len(polls) in (3, 4) else "alone"

    await Notifier().run(status, end)
    assert [round(later - at) for at, later in pairwise(polls)] == [1, 1, 1, 1]
    assert [manager.recv(1000).decode() for _ in range(3)] == ["STATUS=alone", "STATUS=2 members", "STATUS=alone"]
    with pytest.raises(BlockingIOError):
        manager.recv(1000)


@in_virtual_time
async def test_a_member_cannot_command_the_manager_by_its_name(manager):
    end = trio.Event()

    def status() -> str:
        end.set()
        return "alone, 1 failed: x\nMAINPID=1\rY=2"

    await Notifier().run(status, end)
    assert manager.recv(1000).decode() == "STATUS=alone, 1 failed: x\\nMAINPID=1\\rY=2"
    Notifier().ready("node \udcff Jürgen")
    assert manager.recv(1000).decode() == "READY=1\nSTATUS=node \\udcff Jürgen"


def fill_queue(path: str) -> socket.socket:
    """Fill the queue of the socket at `path` with messages, as other services would."""
    other = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
    other.connect(path)
    other.setblocking(False)
    with suppress(BlockingIOError):
        while True:
            other.send(b"STATUS=other")
    return other


def received(manager: socket.socket) -> list[bytes]:
    got = []
    with suppress(BlockingIOError):
        while True:
            got.append(manager.recv(1000))
    return got


def test_essential_messages_wait_for_room_in_the_managers_queue(manager, monkeypatch):
    notifier, got, timeouts = Notifier(), [], []
    fill_queue(os.environ["NOTIFY_SOCKET"]).close()
    is_sending = threading.Event()
    send_fds = socket.send_fds

    def record_send(sock: socket.socket, *arguments: Any) -> int:
        timeouts.append(sock.gettimeout())
        is_sending.set()
        return send_fds(sock, *arguments)

    monkeypatch.setattr(socket, "send_fds", record_send)

    def read_late() -> None:
        is_sending.wait()
        manager.setblocking(True)
        while len(got) < 4:
            data = manager.recv(1000).partition(b"\n")[0]
            if data != b"STATUS=other":
                got.append(data)

    with socket.socket() as kept, ThreadPoolExecutor() as pool:
        reading = pool.submit(read_late)
        notifier.store_socket("tcp", kept)
        notifier.remove_socket("udp")
        notifier.ready("node ann")
        notifier.stopping("stopping")
        reading.result(20)
    assert got == [b"FDSTORE=1", b"FDSTOREREMOVE=1", b"READY=1", b"STOPPING=1"]
    assert timeouts == [systemd.SEND_TIMEOUT_S] * 4


@in_virtual_time
async def test_a_manager_that_reads_much_later_still_learns_that_the_daemon_is_ready(manager, monkeypatch, caplog):
    monkeypatch.setattr(systemd, "SEND_TIMEOUT_S", 0.01)
    notifier, end, polls = Notifier(), trio.Event(), []
    fill_queue(os.environ["NOTIFY_SOCKET"]).close()
    notifier.ready("node ann")
    assert "not notified of READY=1" in caplog.text

    def status() -> str:
        polls.append("")
        if len(polls) == 3:
            assert set(received(manager)) == {b"STATUS=other"}
        elif len(polls) == 5:
            end.set()
        return "2 members" if end.is_set() else "alone"

    await notifier.run(status, end)
    assert received(manager) == [b"READY=1\nSTATUS=alone", b"STATUS=2 members"]


def test_without_a_manager_sdnotify_is_not_imported():
    code = (
        "import sys\nfrom gossipd.daemon.system.systemd import Notifier\nNotifier().ready('x')\n"
        "sys.exit('sdnotify' in sys.modules)"
    )
    assert subprocess.run([sys.executable, "-c", code], env={}, timeout=20).returncode == 0


# --- watchdog --------------------------------------------------------------------------------------------------------

WATCHDOG_S = 30.0


@pytest.fixture
def watched(manager, monkeypatch):
    monkeypatch.setenv("WATCHDOG_USEC", str(int(WATCHDOG_S * 1e6)))
    monkeypatch.setenv("WATCHDOG_PID", str(os.getpid()))
    return manager


async def count_keepalives(manager: Any, late_s: float, for_s: float) -> int:
    with trio.move_on_after(for_s):
        await Notifier().feed_watchdog(lambda: late_s)
    keepalives = received(manager)
    assert {*keepalives} <= {b"WATCHDOG=1"}
    return len(keepalives)


@in_virtual_time
async def test_the_watchdog_is_notified_several_times_per_timeout(watched):
    assert await count_keepalives(watched, float("-inf"), 2 * WATCHDOG_S - 0.1) == 2 * KEEPALIVES_PER_TIMEOUT


@in_virtual_time
async def test_the_watchdog_is_notified_only_while_no_timer_is_far_overdue(watched, caplog):
    assert await count_keepalives(watched, TIMER_LATE_MAX_S, WATCHDOG_S) > 1
    assert await count_keepalives(watched, TIMER_LATE_MAX_S + 0.1, WATCHDOG_S) == 0
    assert "protocol timer overdue: not notifying the watchdog" in caplog.text


@in_virtual_time
async def test_a_watchdog_for_another_process_is_not_notified(watched, monkeypatch):
    monkeypatch.setenv("WATCHDOG_PID", "1")
    assert await count_keepalives(watched, 0.0, WATCHDOG_S) == 0


# --- sockets that the manager keeps ----------------------------------------------------------------------------------

FIRST = 700  # The test process plays the next daemon too, and its descriptors from 3 on are taken.


class Manager:
    """Keeps sockets as systemd does, and passes them to the next process."""

    def __init__(self, sock: socket.socket, monkeypatch: Any) -> None:
        self._sock, self._monkeypatch = sock, monkeypatch
        self.kept: dict[str, int] = {}

    def listen(self) -> None:
        """Process all requests that are waiting in the notification socket."""
        while True:
            try:
                data, descriptors, _, _ = socket.recv_fds(self._sock, 1000, 4)
            except BlockingIOError:
                return
            lines = dict(line.split("=", 1) for line in data.decode().split("\n"))
            name = lines.get("FDNAME", "")
            if "FDSTOREREMOVE" in lines and name in self.kept:
                os.close(self.kept.pop(name))
            if "FDSTORE" in lines:
                assert lines["FDPOLL"] == "0" and name not in self.kept
                (self.kept[name],) = descriptors

    def start(self) -> SocketStore:
        """Pass the stored sockets as systemd does at a start, and return the new process's store."""
        self.listen()
        for number, descriptor in enumerate(self.kept.values()):
            os.dup2(descriptor, FIRST + number)
        self._monkeypatch.setattr(systemd, "FIRST_DESCRIPTOR", FIRST)
        self._monkeypatch.setenv("LISTEN_PID", str(os.getpid()))
        self._monkeypatch.setenv("LISTEN_FDS", str(len(self.kept)))
        self._monkeypatch.setenv("LISTEN_FDNAMES", ":".join(self.kept))
        notifier = Notifier()
        store_socket = notifier.store_socket
        # systemd reads its queue meanwhile. It holds only ten messages, and the next one would wait in vain.
        notifier.store_socket = lambda name, sock: (store_socket(name, sock), self.listen())
        return SocketStore(notifier)

    def close(self) -> None:
        self.listen()
        for descriptor in self.kept.values():
            os.close(descriptor)


@pytest.fixture
def fake_systemd(manager, monkeypatch) -> Iterator[Manager]:
    fake_systemd = Manager(manager, monkeypatch)
    yield fake_systemd
    fake_systemd.close()


@pytest.fixture
def config(tmp_path: Path) -> Config:
    return Config(
        network=NetworkSection(bind=f"127.0.0.1:{reserve_port()}"),
        rpc=RpcSection(socket=str(tmp_path / "rpc.sock"), tcp=f"127.0.0.1:{reserve_port()}"),
    )


def queued_datagrams(sockets: ListeningSockets) -> list[bytes]:
    got: list[bytes] = []
    sockets.udp.drain(lambda data, source: got.append(data))
    return got


@in_real_time
async def test_packets_and_clients_that_arrive_during_a_restart_reach_the_new_process(fake_systemd, config):
    first = ListeningSockets(config, fake_systemd.start(), rpc_needs_key=True)
    gossip, rpc = first.udp.address, config.rpc.socket
    first.close(may_restart=True)
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as peer:
        peer.sendto(b"ping", gossip)
    stream, client = socket.create_connection(gossip), socket.socket(socket.AF_UNIX)
    client.connect(rpc)
    second = ListeningSockets(config, fake_systemd.start(), rpc_needs_key=True)
    assert queued_datagrams(second) == [b"ping"]
    assert second.udp.address == second.tcp.address == gossip
    assert [listener.name for listener in second.rpc] == [config.rpc.tcp, rpc]
    second.rpc[1].sock.accept()[0].close()
    stream.close()
    client.close()
    second.close()


@in_real_time
async def test_after_a_restart_the_socket_has_the_mode_that_the_settings_need_now(fake_systemd, config):
    path = config.rpc.socket
    ListeningSockets(
        replace(config, rpc=replace(config.rpc, admin=())), fake_systemd.start(), rpc_needs_key=True
    ).close(may_restart=True)
    assert stat.S_IMODE(os.stat(path).st_mode) == 0o600
    before = os.stat(path).st_ino
    ListeningSockets(
        replace(config, rpc=replace(config.rpc, read=("0",))), fake_systemd.start(), rpc_needs_key=True
    ).close(may_restart=True)
    assert (stat.S_IMODE(os.stat(path).st_mode), os.stat(path).st_ino) == (0o666, before)


@in_real_time
async def test_a_port_is_given_up_when_the_settings_change(fake_systemd, config, monkeypatch):
    """The same port at all addresses can only be bound once the manager has closed the old socket."""
    ListeningSockets(config, fake_systemd.start(), rpc_needs_key=True).close(may_restart=True)
    monkeypatch.setattr(systemd.time, "sleep", lambda duration_s: fake_systemd.listen())
    port = int(config.network.bind.rpartition(":")[2])
    changed = replace(config, network=NetworkSection(bind=f"0.0.0.0:{port}"), rpc=RpcSection(socket=config.rpc.socket))
    sockets = ListeningSockets(changed, fake_systemd.start(), rpc_needs_key=True)
    assert sockets.udp.address == sockets.tcp.address == ("0.0.0.0", port)
    fake_systemd.listen()
    assert list(fake_systemd.kept) == ["rpc", "udp", "tcp"]  # no longer the client's TCP port
    with socket.socket() as free:
        free.bind(("127.0.0.1", int(config.rpc.tcp.rpartition(":")[2])))
    sockets.close()


@in_real_time
async def test_dns_queries_that_arrive_during_a_restart_reach_the_new_process(fake_systemd, config):
    address = ("127.0.0.1", reserve_port())
    config = replace(config, dns=DnsSection(bind=f"127.0.0.1:{address[1]}"))
    ListeningSockets(config, fake_systemd.start(), rpc_needs_key=True).close(may_restart=True)
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as client, socket.create_connection(address) as stream:
        client.sendto(b"query", address)
        sockets = ListeningSockets(config, fake_systemd.start(), rpc_needs_key=True)
        udp, tcp = sockets.dns
        queries = []
        udp.drain(lambda data, source: queries.append(data))
        assert queries == [b"query"]
        accepted, source = await tcp.accept()
        assert source == stream.getsockname()
        await accepted.aclose()
    sockets.close()


@pytest.mark.parametrize("new_bind", ["", "127.0.0.2:{port}"])
@in_real_time
async def test_the_dns_port_is_given_up_when_its_setting_changes_or_is_removed(fake_systemd, config, new_bind):
    port = reserve_port()
    for bind in (f"127.0.0.1:{port}", new_bind.format(port=port)):
        changed = replace(config, dns=DnsSection(bind=bind))
        ListeningSockets(changed, fake_systemd.start(), rpc_needs_key=True).close(may_restart=True)
    fake_systemd.listen()
    assert [name for name in fake_systemd.kept if "dns" in name] == (["dns-udp", "dns-tcp"] if new_bind else [])
    for kind in (socket.SOCK_DGRAM, socket.SOCK_STREAM):
        with socket.socket(socket.AF_INET, kind) as free:
            free.bind(("127.0.0.1", port))


@in_real_time
async def test_a_port_that_another_program_uses_is_still_an_error(fake_systemd, config, monkeypatch):
    ListeningSockets(config, fake_systemd.start(), rpc_needs_key=True).close(may_restart=True)
    monkeypatch.setattr(systemd, "RELEASE_TIMEOUT_S", 0.0)
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as taken:
        taken.bind(("127.0.0.1", 0))
        bind = f"127.0.0.1:{taken.getsockname()[1]}"
        with pytest.raises(GossipdError, match="Address already in use"):
            ListeningSockets(
                replace(config, network=NetworkSection(bind=bind)), fake_systemd.start(), rpc_needs_key=True
            )
    fake_systemd.listen()
    assert fake_systemd.kept == {}  # A stored socket could block the next attempt.


@pytest.mark.parametrize("replaced", [False, True])
@in_real_time
async def test_a_socket_file_that_was_removed_or_replaced_is_made_again(fake_systemd, config, replaced):
    path = config.rpc.socket
    ListeningSockets(config, fake_systemd.start(), rpc_needs_key=True).close(may_restart=True)
    os.unlink(path)
    if replaced:
        with socket.socket(socket.AF_UNIX) as other:
            other.bind(path)
    sockets = ListeningSockets(config, fake_systemd.start(), rpc_needs_key=True)
    with socket.socket(socket.AF_UNIX) as client:
        client.connect(path)
        sockets.rpc[1].sock.accept()[0].close()
    sockets.close()


@in_real_time
async def test_the_socket_of_another_daemon_is_left_to_it(fake_systemd, config, tmp_path):
    path = config.rpc.socket
    ListeningSockets(config, fake_systemd.start(), rpc_needs_key=True).close(may_restart=True)
    os.unlink(path)
    serve = "import socket, sys; s = socket.socket(1); s.bind(sys.argv[1]); s.listen(); print(flush=True); input()"
    with subprocess.Popen([sys.executable, "-c", serve, path], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as other:
        assert other.stdout and other.stdout.readline()
        with pytest.raises(GossipdError, match="another daemon is listening"):
            ListeningSockets(config, fake_systemd.start(), rpc_needs_key=True)
        other.communicate(b"\n")


@in_real_time
async def test_a_node_that_moves_leaves_its_new_sockets_to_the_manager(fake_systemd, config):
    sockets = ListeningSockets(config, fake_systemd.start(), rpc_needs_key=True)
    moved = ("127.0.0.1", reserve_port())
    fake_systemd.listen()
    sockets.move(moved)
    sockets.close()
    again = ListeningSockets(
        replace(config, network=NetworkSection(bind=f"{moved[0]}:{moved[1]}")), fake_systemd.start(), rpc_needs_key=True
    )
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as free:
        free.bind(("127.0.0.1", int(config.network.bind.rpartition(":")[2])))
    again.close()


@in_real_time
async def test_children_inherit_neither_the_sockets_nor_their_variables(fake_systemd, config):
    ListeningSockets(config, fake_systemd.start(), rpc_needs_key=True).close(may_restart=True)
    again = ListeningSockets(config, fake_systemd.start(), rpc_needs_key=True)
    assert [name for name in os.environ if name.startswith("LISTEN_")] == []
    shown = subprocess.run(["ls", "/proc/self/fd"], close_fds=False, capture_output=True, text=True).stdout
    assert not {str(number) for number in range(FIRST, FIRST + 4)} & set(shown.split())
    again.close()


@in_real_time
async def test_unused_inherited_descriptors_are_closed(fake_systemd, config):
    fake_systemd.kept = {
        "file": os.open("/dev/null", os.O_RDONLY),
        "other": socket.socket().detach(),
        "third": socket.socket().detach(),
    }
    sockets = ListeningSockets(config, fake_systemd.start(), rpc_needs_key=True)
    assert not {str(FIRST + number) for number in range(3)} & set(os.listdir("/proc/self/fd"))
    sockets.close()


@in_real_time
async def test_what_is_meant_for_another_process_is_not_touched(fake_systemd, config, monkeypatch):
    fake_systemd.kept = {"udp": socket.socket().detach()}
    fake_systemd.start()
    os.dup2(fake_systemd.kept["udp"], FIRST)
    monkeypatch.setenv("LISTEN_PID", "1")
    monkeypatch.setenv("LISTEN_FDS", "1")
    ListeningSockets(config, SocketStore(Notifier()), rpc_needs_key=True).close()
    os.close(FIRST)  # still open


@in_real_time
async def test_the_socket_file_is_removed_after_a_leave_or_without_a_manager(fake_systemd, config):
    ListeningSockets(config, fake_systemd.start(), rpc_needs_key=True).close(may_restart=False)
    assert not os.path.exists(config.rpc.socket)
    ListeningSockets(
        Config(network=NetworkSection(bind="127.0.0.1:0"), rpc=RpcSection(config.rpc.socket)),
        SocketStore(),
        rpc_needs_key=True,
    ).close(may_restart=True)
    assert not os.path.exists(config.rpc.socket)


def test_a_new_main_process_is_reported(manager):
    Notifier().set_main_pid(7)
    assert received(manager) == [b"MAINPID=7"]


def test_sockets_outlive_the_process_only_with_a_manager(manager, monkeypatch):
    assert SocketStore(Notifier()).is_persistent
    monkeypatch.delenv("NOTIFY_SOCKET")
    assert not SocketStore(Notifier()).is_persistent


@in_virtual_time
async def test_the_watchdog_needs_a_timeout_but_no_process_id(watched, monkeypatch):
    monkeypatch.delenv("WATCHDOG_PID")
    assert await count_keepalives(watched, 0.0, 1.0) == 1
    monkeypatch.delenv("WATCHDOG_USEC")
    assert await count_keepalives(watched, 0.0, 1.0) == 0
