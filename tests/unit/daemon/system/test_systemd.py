from __future__ import annotations

import os
import socket
import stat
import subprocess
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import replace
from itertools import pairwise
from pathlib import Path
from typing import Any

import pytest
import trio

from gossipd.config.schema import Config, NetworkSection, RpcSection
from gossipd.daemon.listening import ListeningSockets
from gossipd.daemon.system import systemd
from gossipd.daemon.system.systemd import SIGNS_OF_LIFE, STOP_MORE_S, TIMER_LATE_MAX_S, Notifier, SocketStore
from gossipd.errors import GossipdError
from tests.support.virtual import in_real_time, in_virtual_time


@pytest.fixture
def manager(tmp_path: Any, monkeypatch: Any) -> Any:
    """A service manager's socket."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sock:
        sock.bind(str(tmp_path / "notify"))
        sock.setblocking(False)
        monkeypatch.setenv("NOTIFY_SOCKET", str(tmp_path / "notify"))
        yield sock


def test_the_manager_is_told_of_the_beginning_and_the_end_and_waits_for_a_long_leave(manager):
    notifier = Notifier()
    notifier.ready("node ann")
    notifier.stopping("leaving", leave_s=60.0)
    told = [manager.recv(1000).decode().split("\n") for _ in range(2)]
    more = int((60.0 + STOP_MORE_S) * 1e6)
    assert told == [["READY=1", "STATUS=node ann"], ["STOPPING=1", "STATUS=leaving", f"EXTEND_TIMEOUT_USEC={more}"]]


def test_a_manager_that_does_not_listen_is_none(monkeypatch, tmp_path):
    monkeypatch.setenv("NOTIFY_SOCKET", str(tmp_path / "nobody"))
    notifier = Notifier()
    notifier.ready("node ann")
    with socket.socket(socket.AF_UNIX) as sock:
        notifier.store("rpc", sock)
    assert not notifier.has_manager


@in_virtual_time
async def test_the_status_is_sent_once_a_second_at_most_and_only_if_it_has_changed(manager):
    end, asked = trio.Event(), []

    def status() -> str:
        asked.append(trio.current_time())
        if len(asked) == 5:
            end.set()
        return "alone" if len(asked) < 3 else "2 members"

    await Notifier().run(status, end)
    assert [round(later - at) for at, later in pairwise(asked)] == [1, 1, 1, 1]
    assert [manager.recv(1000).decode() for _ in range(2)] == ["STATUS=alone", "STATUS=2 members"]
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


def fill(path: str) -> socket.socket:
    """The queue of this socket, by messages of other services."""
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


def test_the_beginning_the_end_and_sockets_wait_for_room_in_the_managers_queue(manager):
    notifier, got = Notifier(), []
    fill(os.environ["NOTIFY_SOCKET"]).close()

    def read_late() -> None:
        time.sleep(0.1)
        manager.setblocking(True)
        while len(got) < 4:
            data = manager.recv(1000).partition(b"\n")[0]
            if data != b"STATUS=other":
                got.append(data)

    with socket.socket() as kept, ThreadPoolExecutor() as pool:
        reading = pool.submit(read_late)
        notifier.store("tcp", kept)
        notifier.forget("udp")
        notifier.ready("node ann")
        notifier.stopping("stopping")
        reading.result(20)
    assert got == [b"FDSTORE=1", b"FDSTOREREMOVE=1", b"READY=1", b"STOPPING=1"]


@in_virtual_time
async def test_a_manager_that_reads_much_later_still_learns_that_the_daemon_is_ready(manager, monkeypatch, caplog):
    monkeypatch.setattr(systemd, "SEND_MAX_S", 0.01)
    notifier, end, asked = Notifier(), trio.Event(), []
    fill(os.environ["NOTIFY_SOCKET"]).close()
    notifier.ready("node ann")
    assert "not notified of READY=1" in caplog.text

    def status() -> str:
        asked.append("")
        if len(asked) == 3:
            assert set(received(manager)) == {b"STATUS=other"}
        elif len(asked) == 5:
            end.set()
        return "alone"

    await notifier.run(status, end)
    assert received(manager) == [b"READY=1\nSTATUS=alone"]


def test_without_a_manager_nothing_is_told_and_nothing_imported():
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


async def signs_of_life(manager: Any, late_s: float, for_s: float) -> int:
    with trio.move_on_after(for_s):
        await Notifier().feed_watchdog(lambda: late_s)
    signs = received(manager)
    assert {*signs} <= {b"WATCHDOG=1"}
    return len(signs)


@in_virtual_time
async def test_the_watchdog_gets_more_signs_of_life_than_it_wants(watched):
    assert await signs_of_life(watched, float("-inf"), 2 * WATCHDOG_S - 0.1) == 2 * SIGNS_OF_LIFE


@in_virtual_time
async def test_a_timer_that_hangs_is_a_reason_to_be_restarted_and_a_busy_daemon_is_none(watched, caplog):
    assert await signs_of_life(watched, TIMER_LATE_MAX_S, WATCHDOG_S) > 1
    assert await signs_of_life(watched, TIMER_LATE_MAX_S + 0.1, WATCHDOG_S) == 0
    assert "a timer hangs" in caplog.text


@in_virtual_time
async def test_another_process_is_watched(watched, monkeypatch):
    monkeypatch.setenv("WATCHDOG_PID", "1")
    assert await signs_of_life(watched, 0.0, WATCHDOG_S) == 0


# --- sockets that the manager keeps ----------------------------------------------------------------------------------

FIRST = 700  # descriptors of the next process, which is this one


class Manager:
    """Keeps sockets as systemd does, and passes them to the next process."""

    def __init__(self, sock: socket.socket, monkeypatch: Any) -> None:
        self._sock, self._monkeypatch = sock, monkeypatch
        self.kept: dict[str, int] = {}

    def listen(self) -> None:
        """Carry out all requests."""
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
        """What the next process finds."""
        self.listen()
        for number, descriptor in enumerate(self.kept.values()):
            os.dup2(descriptor, FIRST + number)
        self._monkeypatch.setattr(systemd, "FIRST_DESCRIPTOR", FIRST)
        self._monkeypatch.setenv("LISTEN_PID", str(os.getpid()))
        self._monkeypatch.setenv("LISTEN_FDS", str(len(self.kept)))
        self._monkeypatch.setenv("LISTEN_FDNAMES", ":".join(self.kept))
        return SocketStore(Notifier())

    def close(self) -> None:
        self.listen()
        for descriptor in self.kept.values():
            os.close(descriptor)


@pytest.fixture
def keeper(manager, monkeypatch) -> Iterator[Manager]:
    keeper = Manager(manager, monkeypatch)
    yield keeper
    keeper.close()


def free_port() -> int:
    with socket.socket() as sock:
        sock.bind(("127.0.0.1", 0))
        return int(sock.getsockname()[1])


@pytest.fixture
def config(tmp_path: Path) -> Config:
    return Config(
        network=NetworkSection(bind=f"127.0.0.1:{free_port()}"),
        rpc=RpcSection(socket=str(tmp_path / "rpc.sock"), tcp=f"127.0.0.1:{free_port()}"),
    )


def waiting(sockets: ListeningSockets) -> list[bytes]:
    got: list[bytes] = []
    sockets.udp.drain(lambda data, source: got.append(data))
    return got


@in_real_time
async def test_what_comes_between_two_processes_waits_for_the_second(keeper, config):
    first = ListeningSockets(config, keeper.start(), rpc_needs_key=True)
    gossip, rpc = first.udp.address, config.rpc.socket
    first.close(may_restart=True)
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as peer:
        peer.sendto(b"ping", gossip)
    stream, client = socket.create_connection(gossip), socket.socket(socket.AF_UNIX)
    client.connect(rpc)
    second = ListeningSockets(config, keeper.start(), rpc_needs_key=True)
    assert waiting(second) == [b"ping"]
    assert second.udp.address == second.tcp.address == gossip
    assert [listener.name for listener in second.rpc] == [config.rpc.tcp, rpc]
    second.rpc[1].sock.accept()[0].close()
    stream.close()
    client.close()
    second.close()


@in_real_time
async def test_after_a_restart_the_socket_has_the_mode_that_the_settings_need_now(keeper, config):
    path = config.rpc.socket
    ListeningSockets(replace(config, rpc=replace(config.rpc, admin=())), keeper.start(), rpc_needs_key=True).close(
        may_restart=True
    )
    assert stat.S_IMODE(os.stat(path).st_mode) == 0o600
    before = os.stat(path).st_ino
    ListeningSockets(replace(config, rpc=replace(config.rpc, read=("0",))), keeper.start(), rpc_needs_key=True).close(
        may_restart=True
    )
    assert (stat.S_IMODE(os.stat(path).st_mode), os.stat(path).st_ino) == (0o666, before)


@in_real_time
async def test_a_port_is_given_up_when_the_settings_change(keeper, config, monkeypatch):
    """The same port at all addresses can only be bound once the manager has closed the old socket."""
    ListeningSockets(config, keeper.start(), rpc_needs_key=True).close(may_restart=True)
    monkeypatch.setattr(systemd.time, "sleep", lambda duration_s: keeper.listen())
    port = int(config.network.bind.rpartition(":")[2])
    changed = replace(config, network=NetworkSection(bind=f"0.0.0.0:{port}"), rpc=RpcSection(socket=config.rpc.socket))
    sockets = ListeningSockets(changed, keeper.start(), rpc_needs_key=True)
    assert sockets.udp.address == sockets.tcp.address == ("0.0.0.0", port)
    keeper.listen()
    assert list(keeper.kept) == ["rpc", "udp", "tcp"]  # no longer the client's TCP port
    with socket.socket() as free:
        free.bind(("127.0.0.1", int(config.rpc.tcp.rpartition(":")[2])))
    sockets.close()


@in_real_time
async def test_a_port_that_another_program_has_is_refused_as_ever(keeper, config, monkeypatch):
    ListeningSockets(config, keeper.start(), rpc_needs_key=True).close(may_restart=True)
    monkeypatch.setattr(systemd, "RELEASE_S", 0.0)
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as taken:
        taken.bind(("127.0.0.1", 0))
        bind = f"127.0.0.1:{taken.getsockname()[1]}"
        with pytest.raises(GossipdError, match="Address already in use"):
            ListeningSockets(replace(config, network=NetworkSection(bind=bind)), keeper.start(), rpc_needs_key=True)
    keeper.listen()
    assert keeper.kept == {}  # what might have been in the way of the next attempt


@pytest.mark.parametrize("replaced", [False, True])
@in_real_time
async def test_a_socket_file_that_was_removed_or_replaced_is_made_again(keeper, config, replaced):
    path = config.rpc.socket
    ListeningSockets(config, keeper.start(), rpc_needs_key=True).close(may_restart=True)
    os.unlink(path)
    if replaced:
        with socket.socket(socket.AF_UNIX) as other:
            other.bind(path)
    sockets = ListeningSockets(config, keeper.start(), rpc_needs_key=True)
    with socket.socket(socket.AF_UNIX) as client:
        client.connect(path)
        sockets.rpc[1].sock.accept()[0].close()
    sockets.close()


@in_real_time
async def test_the_socket_of_another_daemon_is_left_to_it(keeper, config, tmp_path):
    path = config.rpc.socket
    ListeningSockets(config, keeper.start(), rpc_needs_key=True).close(may_restart=True)
    os.unlink(path)
    serve = "import socket, sys; s = socket.socket(1); s.bind(sys.argv[1]); s.listen(); print(flush=True); input()"
    with subprocess.Popen([sys.executable, "-c", serve, path], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as other:
        assert other.stdout and other.stdout.readline()
        with pytest.raises(GossipdError, match="another daemon is listening"):
            ListeningSockets(config, keeper.start(), rpc_needs_key=True)
        other.communicate(b"\n")


@in_real_time
async def test_a_node_that_moves_leaves_its_new_sockets_to_the_manager(keeper, config):
    sockets = ListeningSockets(config, keeper.start(), rpc_needs_key=True)
    moved = ("127.0.0.1", free_port())
    keeper.listen()
    sockets.move(moved)
    sockets.close()
    again = ListeningSockets(
        replace(config, network=NetworkSection(bind=f"{moved[0]}:{moved[1]}")), keeper.start(), rpc_needs_key=True
    )
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as free:
        free.bind(("127.0.0.1", int(config.network.bind.rpartition(":")[2])))
    again.close()


@in_real_time
async def test_children_inherit_neither_the_sockets_nor_their_variables(keeper, config):
    ListeningSockets(config, keeper.start(), rpc_needs_key=True).close(may_restart=True)
    again = ListeningSockets(config, keeper.start(), rpc_needs_key=True)
    assert [name for name in os.environ if name.startswith("LISTEN_")] == []
    shown = subprocess.run(["ls", "/proc/self/fd"], close_fds=False, capture_output=True, text=True).stdout
    assert not {str(number) for number in range(FIRST, FIRST + 4)} & set(shown.split())
    again.close()


@in_real_time
async def test_files_and_sockets_that_nobody_wants_are_closed(keeper, config):
    keeper.kept = {"file": os.open("/dev/null", os.O_RDONLY), "other": socket.socket().detach()}
    sockets = ListeningSockets(config, keeper.start(), rpc_needs_key=True)
    assert not {str(FIRST), str(FIRST + 1)} & set(os.listdir("/proc/self/fd"))
    sockets.close()


@in_real_time
async def test_what_is_meant_for_another_process_is_not_touched(keeper, config, monkeypatch):
    keeper.kept = {"udp": socket.socket().detach()}
    keeper.start()
    os.dup2(keeper.kept["udp"], FIRST)
    monkeypatch.setenv("LISTEN_PID", "1")
    monkeypatch.setenv("LISTEN_FDS", "1")
    ListeningSockets(config, SocketStore(Notifier()), rpc_needs_key=True).close()
    os.close(FIRST)  # still open


@in_real_time
async def test_the_socket_file_goes_with_a_daemon_that_left_or_has_no_manager(keeper, config):
    ListeningSockets(config, keeper.start(), rpc_needs_key=True).close(may_restart=False)
    assert not os.path.exists(config.rpc.socket)
    ListeningSockets(
        Config(network=NetworkSection(bind="127.0.0.1:0"), rpc=RpcSection(config.rpc.socket)),
        SocketStore(),
        rpc_needs_key=True,
    ).close(may_restart=True)
    assert not os.path.exists(config.rpc.socket)
