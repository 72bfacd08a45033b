"""Binding, moving and closing all listening sockets together, with fake sockets."""

from __future__ import annotations

import errno
import os
from types import SimpleNamespace

import pytest
import trio

from gossipd.config.daemon_settings import DnsSection, NetworkSection
from gossipd.config.loader import load
from gossipd.config.schema import Config
from gossipd.config.source import ConfigSource
from gossipd.daemon import listening
from gossipd.daemon.net.sockets import BindError
from gossipd.errors import GossipdError
from gossipd.model.health.advice import advice_text
from tests.support.virtual import call_without_thread, in_virtual_time

TCP = "127.0.0.1:7373"


class Socket:
    def __init__(self, name: str, path: str = "") -> None:
        self.name, self.path, self.address = name, path, None
        self.is_open = self.has_file = True

    def move(self, address, store) -> None:
        if address == self.address:
            raise GossipdError("in use")
        self.address = address

    def change_permissions(self, permissions) -> None:
        self.permissions = permissions

    def close(self, keep_file: bool = False) -> None:
        self.is_open, self.has_file = False, keep_file


class Host:
    """Hands out sockets, except those named in `taken`, and plays the store of inherited sockets."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.sockets, self.taken, self.is_persistent, self.has_unused = [], (), False, True
        monkeypatch.setattr(listening, "bind_gossip", lambda *_: (self.bind("udp"), self.bind("tcp")))
        monkeypatch.setattr(listening, "bind_rpc_tcp", lambda address, *_: self.bind(address))
        monkeypatch.setattr(listening, "bind_rpc_unix", lambda *_: self.bind("unix", "rpc.sock"))

    def bind(self, name: str, path: str = "") -> Socket:
        if name in self.taken:
            raise GossipdError(f"{name} is taken")
        self.sockets.append(Socket(name, path))
        return self.sockets[-1]

    def close_unused(self) -> None:
        self.has_unused = False

    def listen(self, **rpc: str) -> listening.ListeningSockets:
        config = load([], ConfigSource({"network": {"bind": "127.0.0.1:7946"}, "rpc": rpc}))
        return listening.ListeningSockets(config, self, False)


@pytest.fixture
def host(monkeypatch):
    return Host(monkeypatch)


@pytest.mark.parametrize(("taken", "rpc"), [("udp", {}), ("unix", {}), ("unix", {"tcp": TCP, "socket": "/a/rpc.sock"})])
def test_a_failure_to_bind_leaves_no_socket_open(host, taken, rpc):
    host.taken = [taken]
    with pytest.raises(GossipdError, match=f"{taken} is taken"):
        host.listen(**rpc)
    assert not host.has_unused and not any(socket.is_open for socket in host.sockets)


def test_clients_are_sent_to_the_unix_socket_or_to_tcp_if_its_default_path_is_taken(host, caplog):
    assert host.listen(tcp=TCP).rpc_address == os.path.abspath("rpc.sock")
    host.taken = ["unix"]
    assert host.listen(tcp=TCP).rpc_address == TCP
    assert caplog.messages == ["unix is taken: clients must use TCP"]


def test_a_move_completes_one_that_had_moved_only_tcp(host):
    sockets = host.listen()
    sockets.tcp.address = ("10.0.0.1", 7946)
    for address in (("10.0.0.1", 7946), ("10.0.0.2", 7946), ("10.0.0.2", 7947)):
        sockets.move(address)
        assert sockets.tcp.address == sockets.udp.address == address


@pytest.mark.parametrize("may_restart", [False, True])
@pytest.mark.parametrize("is_persistent", [False, True])
def test_the_file_of_the_socket_remains_only_if_systemd_holds_it_for_a_restart(host, may_restart, is_persistent):
    host.is_persistent = is_persistent
    host.listen(tcp=TCP).close(may_restart)
    assert [socket.is_open for socket in host.sockets] == [False] * 4
    assert host.sockets[-1].has_file == (may_restart and is_persistent)


def listen_with_dns(host: Host, bind: str) -> listening.ListeningSockets:
    host.with_prefix = str
    return listening.ListeningSockets(
        Config(network=NetworkSection(bind="127.0.0.1:7946"), dns=DnsSection(bind=bind)), host, False
    )


def test_the_sockets_of_the_name_server_are_closed_with_the_others_and_need_one_address(host):
    listen_with_dns(host, "127.0.0.1").close()
    assert [socket.is_open for socket in host.sockets] == [False] * 5
    with pytest.raises(GossipdError, match="^dns.bind: needs one address .* not all addresses$"):
        listen_with_dns(host, "[0::0]:8600")


@pytest.mark.parametrize(
    ("number", "ending"),
    [
        (errno.EADDRINUSE, "failed; choose another port"),
        (errno.EADDRNOTAVAIL, "failed; restore that address"),
        (errno.EACCES, "failed; choose a port above 1023"),
    ],
)
@in_virtual_time
async def test_a_name_server_that_cannot_bind_is_a_fault_with_fitting_advice_until_it_can(
    host, monkeypatch, number, ending
):
    def bind_gossip(address, store):
        if address == ("127.0.0.1", 8600) and trio.current_time() < 5:
            raise BindError("failed", number)
        return host.bind("udp"), host.bind("tcp")

    monkeypatch.setattr(listening, "bind_gossip", bind_gossip)
    monkeypatch.setattr(listening, "in_thread", call_without_thread)
    sockets, reports = listen_with_dns(host, "127.0.0.1"), []
    assert sockets.dns is None
    faults = SimpleNamespace(report=lambda key, fault: reports.append(fault), clear=reports.append)
    await sockets.bind_later("dns.bind", faults)
    assert advice_text(reports[0].advice).startswith(ending)
    assert sockets.dns and not sockets.unbound and reports[-1] == (sockets, "dns.bind")


@pytest.mark.parametrize("secret", ["api.token", "rpc.auth_key"])
def test_a_secret_cannot_be_removed_if_the_name_of_its_socket_led_to_another_address(host, secret):
    sockets = listening.ListeningSockets(Config(network=NetworkSection(bind="127.0.0.1:7946")), host, True)

    def bind(ip: str) -> None:
        if secret == "api.token":
            sockets.api = SimpleNamespace(address=(ip, 8500))
        else:
            sockets.rpc = [SimpleNamespace(path="", sock=SimpleNamespace(getsockname=lambda: (ip, 7373)))]

    bind("127.0.1.1")
    sockets.require_secrets(Config())
    bind("10.0.0.1")
    section, key = secret.split(".")
    sockets.require_secrets(load([], ConfigSource({section: {key: "x"}})))
    with pytest.raises(GossipdError, match=f"{secret} is needed"):
        sockets.require_secrets(Config())
