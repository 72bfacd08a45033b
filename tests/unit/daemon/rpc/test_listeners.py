"""Binding the RPC sockets: socket files and their directories, and TCP addresses."""

from __future__ import annotations

import errno
import os
import socket
import stat

import pytest
import trio

from gossipd.core.effects import DEBUG
from gossipd.daemon.rpc import listeners
from gossipd.daemon.rpc.listeners import bind_rpc_tcp, bind_rpc_unix, rpc_socket_path
from gossipd.daemon.rpc_permissions import Permission, Permissions
from gossipd.daemon.system import systemd
from gossipd.errors import GossipdError
from tests.support.require import need
from tests.support.virtual import in_real_time
from tests.unit.daemon.net.test_sockets import has_ipv6
from tests.unit.daemon.rpc.test_server import Caller, a_daemon


def test_the_socket_is_private_and_is_removed_on_close(tmp_path):
    path = tmp_path / "run" / "rpc.sock"
    listener = bind_rpc_unix(str(path))
    assert stat.S_IMODE(path.stat().st_mode) == 0o600
    listener.close()
    assert not path.exists() and path.parent.exists()


def test_a_socket_file_that_a_dead_daemon_left_is_replaced(tmp_path):
    path = str(tmp_path / "rpc.sock")
    dead = socket.socket(socket.AF_UNIX)
    dead.bind(path)
    dead.close()
    bind_rpc_unix(path).close()


def test_the_socket_of_a_living_daemon_is_not_touched(tmp_path):
    path = str(tmp_path / "rpc.sock")
    alive = bind_rpc_unix(path)
    with pytest.raises(GossipdError, match="another daemon is listening on it"):
        bind_rpc_unix(path)
    assert os.path.exists(path)
    alive.close()


def test_a_daemon_whose_backlog_is_full_is_alive_too(tmp_path):
    path = str(tmp_path / "rpc.sock")
    busy = bind_rpc_unix(path)
    busy.sock.listen(0)
    waiting = socket.socket(socket.AF_UNIX)
    waiting.connect(path)
    with pytest.raises(GossipdError, match="another daemon is listening on it"):
        bind_rpc_unix(path)
    waiting.close()
    busy.close()


def test_a_file_that_is_no_socket_is_not_removed(tmp_path):
    path = tmp_path / "rpc.sock"
    path.write_text("precious")
    with pytest.raises(GossipdError, match="a file that is not a socket"):
        bind_rpc_unix(str(path))
    assert path.read_text() == "precious"


def test_a_daemon_does_not_remove_the_socket_of_its_successor(tmp_path):
    path = str(tmp_path / "rpc.sock")
    old = bind_rpc_unix(path)
    os.unlink(path)
    new = bind_rpc_unix(path)
    old.close()
    assert os.path.exists(path)
    new.close()


def test_a_path_that_is_too_long_is_refused_in_one_line(tmp_path):
    with pytest.raises(GossipdError, match="cannot bind the RPC socket .*AF_UNIX path too long"):
        bind_rpc_unix(str(tmp_path / ("x" * 200)))


def test_a_directory_that_cannot_be_made_is_refused_in_one_line(tmp_path):
    (tmp_path / "file").write_text("")
    with pytest.raises(GossipdError, match="cannot create the directory"):
        bind_rpc_unix(str(tmp_path / "file" / "rpc.sock"))


def test_the_users_runtime_directory_is_created_private(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_RUNTIME_DIR", str(tmp_path))
    bind_rpc_unix(listeners.user_socket()).close()
    assert stat.S_IMODE((tmp_path / "gossipd").stat().st_mode) == 0o700


def test_another_directory_is_created_for_all_users_and_may_be_shared(tmp_path):
    (tmp_path / "model").mkdir(0o755)  # The umask applies to both directories.
    bind_rpc_unix(str(tmp_path / "run" / "rpc.sock")).close()
    assert (tmp_path / "run").stat().st_mode == (tmp_path / "model").stat().st_mode
    (tmp_path / "run").chmod(0o777)
    bind_rpc_unix(str(tmp_path / "run" / "rpc.sock")).close()


def test_a_path_without_a_directory_is_in_the_current_one(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    listener = bind_rpc_unix("rpc.sock")
    assert (tmp_path / "rpc.sock").is_socket() and not listener.sock.getblocking()
    listener.close()


def test_a_users_own_directory_that_others_can_write_to_is_refused(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_RUNTIME_DIR", str(tmp_path))
    (tmp_path / "gossipd").mkdir()
    (tmp_path / "gossipd").chmod(0o777)
    with pytest.raises(GossipdError, match="must belong to this user alone"):
        bind_rpc_unix(listeners.user_socket())


def test_the_configured_path_wins_over_the_usual_ones(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_RUNTIME_DIR", str(tmp_path))
    monkeypatch.setattr(listeners, "SYSTEM_SOCKET", str(tmp_path / "system" / "rpc.sock"))
    assert rpc_socket_path("/a/b") == "/a/b"
    assert rpc_socket_path("") == str(tmp_path / "gossipd" / "rpc.sock")
    (tmp_path / "system").touch()
    assert rpc_socket_path("") == str(tmp_path / "gossipd" / "rpc.sock")
    (tmp_path / "system").unlink()
    (tmp_path / "system").mkdir()
    assert rpc_socket_path("") == str(tmp_path / "system" / "rpc.sock")
    monkeypatch.setattr(os, "access", lambda path, mode: not mode & os.W_OK)
    assert rpc_socket_path("") == str(tmp_path / "gossipd" / "rpc.sock")


@pytest.mark.parametrize("address", ["0.0.0.0:0", "[::]:0"])
def test_a_wildcard_address_needs_a_key(address):
    with pytest.raises(GossipdError, match="set rpc.auth_key, or use a loopback address"):
        bind_rpc_tcp(address, "")


def test_a_wildcard_address_with_a_key_is_bound():
    bind_rpc_tcp("0.0.0.0:0", "secret").close()


@in_real_time
async def test_the_ipv6_wildcard_accepts_clients_of_both_families(tmp_path, caplog):
    need(has_ipv6(), "IPv6 sockets: no IPv6 here")
    listener = bind_rpc_tcp("[::]:0", "secret")
    with caplog.at_level(DEBUG, "gossipd.rpc"):
        async with a_daemon(tmp_path, listener):
            port = listener.sock.getsockname()[1]
            for host in ("127.0.0.1", "::1"):
                caller = await Caller(await trio.open_tcp_stream(host, port)).hello()
                assert (await caller.ask("members"))["Error"] == "Authentication required"
    listener.close()
    assert caplog.messages[0].startswith("client connected peer=127.0.0.1:")


@pytest.mark.parametrize("code", [errno.EAFNOSUPPORT, errno.EADDRNOTAVAIL])
def test_without_ipv6_the_wildcard_falls_back_to_ipv4(monkeypatch, code):
    real_socket = socket.socket

    def without_ipv6(family: int, kind: int) -> socket.socket:
        if family == socket.AF_INET6:
            raise OSError(code, os.strerror(code))
        return real_socket(family, kind)

    monkeypatch.setattr(listeners.socket, "socket", without_ipv6)
    listener = bind_rpc_tcp("[::]:0", "secret")
    assert listener.sock.getsockname()[0] == "0.0.0.0"
    listener.close()
    with pytest.raises(GossipdError, match="cannot bind"):
        bind_rpc_tcp("[::1]:0", "secret")


def test_the_fallback_to_ipv4_keeps_the_port(monkeypatch):
    def bind(kind: int, target: tuple[str, int]) -> None:
        raise OSError(errno.EAFNOSUPPORT if target[0] == "::" else errno.EADDRINUSE, f"{target} is taken")

    monkeypatch.setattr(listeners, "create_and_bind", bind)
    with pytest.raises(GossipdError, match=r"\('0.0.0.0', 7400\) is taken"):
        bind_rpc_tcp("[::]:7400", "secret")


def test_a_taken_tcp_port_is_refused_in_one_line():
    first = bind_rpc_tcp("127.0.0.1:0", "")
    port = first.sock.getsockname()[1]
    with pytest.raises(GossipdError, match=f"cannot bind the RPC address 127.0.0.1:{port}: Address already in use"):
        bind_rpc_tcp(f"127.0.0.1:{port}", "")
    first.close()


def test_no_other_error_makes_the_wildcard_fall_back_to_ipv4(monkeypatch):
    def no_socket(family: int, kind: int) -> socket.socket:
        code = errno.EADDRINUSE if family == socket.AF_INET6 else errno.EMFILE
        raise OSError(code, os.strerror(code))

    monkeypatch.setattr(listeners.socket, "socket", no_socket)
    with pytest.raises(GossipdError, match="Address already in use"):
        bind_rpc_tcp("[::]:0", "secret")


def test_a_tcp_listener_can_be_rebound_at_once_and_has_neither_a_file_nor_permissions(caplog):
    listener = bind_rpc_tcp("127.0.0.1:0", "")
    assert listener.sock.getsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR)
    listener.change_permissions(Permissions(os.getuid()))
    assert (listener.has_lost_its_file(), listener.permissions, caplog.messages) == (False, None, [])
    listener.close()


def test_the_sockets_that_systemd_has_kept_are_reused_even_if_they_do_not_listen_yet(tmp_path, monkeypatch):
    monkeypatch.delenv("NOTIFY_SOCKET", raising=False)
    with socket.socket(socket.AF_UNIX) as unix, socket.socket() as tcp:
        unix.bind(str(tmp_path / "rpc.sock"))
        tcp.bind(("127.0.0.1", 0))
        monkeypatch.setattr(systemd, "_take_inherited_sockets", lambda: {"rpc": unix, "rpc-tcp": tcp})
        store = systemd.SocketStore(systemd.Notifier())
        assert bind_rpc_unix(unix.getsockname(), store=store).sock is unix
        assert bind_rpc_tcp(f"127.0.0.1:{tcp.getsockname()[1]}", "", store).sock is tcp


def test_a_link_to_a_dead_socket_is_not_removed(tmp_path):
    with socket.socket(socket.AF_UNIX) as dead:
        dead.bind(str(tmp_path / "dead"))
    (tmp_path / "rpc.sock").symlink_to("dead")
    with pytest.raises(GossipdError, match="a file that is not a socket"):
        bind_rpc_unix(str(tmp_path / "rpc.sock"))
    assert (tmp_path / "rpc.sock").is_symlink()


def test_the_mode_follows_the_permissions_and_the_file_can_be_kept_for_the_next_process(tmp_path):
    path = tmp_path / "rpc.sock"
    listener = bind_rpc_unix(str(path), Permissions(os.getuid(), {1001: Permission.READ}))
    assert (listener.name, stat.S_IMODE(path.stat().st_mode)) == (str(path), 0o666)
    listener.change_permissions(Permissions(os.getuid()))
    listener.close(keep_file=True)
    assert (listener.sock.fileno(), stat.S_IMODE(path.stat().st_mode)) == (-1, 0o600)


def test_a_socket_has_lost_its_file_if_the_path_leads_to_another_or_to_none(tmp_path, caplog):
    directory = tmp_path / "run"
    listener = bind_rpc_unix(str(directory / "rpc.sock"))
    assert not listener.has_lost_its_file()
    directory.rename(tmp_path / "away")
    assert listener.has_lost_its_file()
    listener.change_permissions(Permissions(os.getuid()))
    assert "cannot change who may connect" in caplog.text
    directory.touch()
    assert listener.has_lost_its_file()
    directory.unlink()
    directory.mkdir()
    (directory / "rpc.sock").touch()
    assert listener.has_lost_its_file()
    listener.close()


def test_a_kept_socket_whose_file_is_gone_is_replaced(tmp_path, monkeypatch):
    monkeypatch.delenv("NOTIFY_SOCKET", raising=False)
    path = tmp_path / "rpc.sock"
    with socket.socket(socket.AF_UNIX) as kept:
        kept.bind(str(path))
        path.unlink()
        monkeypatch.setattr(systemd, "_take_inherited_sockets", lambda: {"rpc": kept})
        listener = bind_rpc_unix(str(path), store=systemd.SocketStore(systemd.Notifier()))
        assert listener.sock is not kept and path.is_socket()
        listener.close()


def test_serfs_agent_may_bind_a_wildcard_without_a_key_and_the_default_port_is_serfs(monkeypatch):
    def bind(sock: socket.socket, address: tuple[str, int]) -> None:
        raise OSError(errno.EADDRINUSE, f"{address} is taken")

    monkeypatch.setattr(socket.socket, "bind", bind)
    with pytest.raises(GossipdError, match=r"\('0.0.0.0', 7373\) is taken"):
        bind_rpc_tcp("0.0.0.0", "", needs_key=False)


def test_a_kept_socket_whose_backlog_is_full_is_reused_without_blocking(tmp_path, monkeypatch):
    monkeypatch.delenv("NOTIFY_SOCKET", raising=False)
    monkeypatch.setattr(listeners, "BACKLOG", 0)
    path = str(tmp_path / "rpc.sock")
    with socket.socket(socket.AF_UNIX) as kept, socket.socket(socket.AF_UNIX) as waiting:
        kept.bind(path)
        kept.listen(0)
        waiting.connect(path)
        monkeypatch.setattr(systemd, "_take_inherited_sockets", lambda: {"rpc": kept})
        listener = bind_rpc_unix(path, store=systemd.SocketStore(systemd.Notifier()))
        assert listener.sock is kept
        os.unlink(path)
        listener.close()
