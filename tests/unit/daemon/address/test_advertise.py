"""The choice of the node's name, bind address and advertised address, and following an address that changes."""

from __future__ import annotations

import socket
from dataclasses import replace
from types import SimpleNamespace

import pytest
import trio

from gossipd.config.daemon_settings import NetworkSection, NodeSection
from gossipd.config.schema import Config
from gossipd.daemon.address import advertise
from gossipd.daemon.address.advertise import (
    advertised_address,
    advertised_bytes,
    bind_address,
    drop_loopback_advertise,
    node_name,
    resolve,
)
from gossipd.daemon.address.watcher import POLL_INTERVAL_S, AddressWatcher
from gossipd.daemon.engine import Engine
from gossipd.daemon.lifecycle import Lifecycle
from gossipd.daemon.net import interfaces
from gossipd.daemon.net.interfaces import (
    ipv4_addresses,
    ipv6_addresses,
)
from gossipd.errors import GossipdError
from tests.support.addresses import fake_interfaces
from tests.support.fakenode import FakeNode
from tests.support.virtual import in_virtual_time


def a_config(bind: str = "0.0.0.0", advertise: str = "", name: str = "", interface: str = "") -> Config:
    network = NetworkSection(bind=bind, interface=interface, advertise=advertise)
    return replace(Config(), node=NodeSection(name=name), network=network)


@pytest.fixture
def machine(monkeypatch):
    """Return a function that sets the (interface, host) pairs of this machine."""

    def has(*addresses: tuple[str, str]) -> None:
        fake_interfaces(monkeypatch, lambda: list(addresses))

    return has


def test_a_node_is_called_as_configured_or_like_its_host():
    assert node_name(a_config(name="ann")) == "ann"
    assert node_name(a_config()) == socket.gethostname()


@pytest.mark.parametrize(
    "text, address",
    [
        ("192.0.2.1", ("192.0.2.1", 7946)),
        ("192.0.2.1:80", ("192.0.2.1", 80)),
        ("[2001:db8::1]:80", ("2001:db8::1", 80)),
        ("2001:db8::1", ("2001:db8::1", 7946)),
        ("localhost", ("127.0.0.1", 7946)),
    ],
)
def test_the_bind_address_may_be_written_in_many_ways(text, address):
    assert bind_address(a_config(bind=text)) == address


def test_an_unresolvable_address_raises_a_readable_error():
    with pytest.raises(GossipdError, match="address 'fe80::1%nosuch': Name or service not known"):
        resolve("fe80::1%nosuch", 7946)


def test_an_advertised_address_without_a_port_has_the_port_that_was_bound():
    assert advertised_address(a_config("127.0.0.5:0"), ("127.0.0.5", 4711)).address == ("127.0.0.5", 4711)
    assert advertised_address(a_config(advertise="192.0.2.9"), ("0.0.0.0", 4711)).address == ("192.0.2.9", 4711)
    assert advertised_address(a_config(advertise="192.0.2.9:80"), ("0.0.0.0", 4711)).address == ("192.0.2.9", 80)


def test_a_port_alone_changes_only_the_advertised_port(machine):
    machine(("eth0", "10.0.0.5"))
    config = drop_loopback_advertise(a_config(advertise=":80"))
    assert advertised_address(config, ("0.0.0.0", 4711)).address == ("10.0.0.5", 80)
    assert advertised_address(a_config("10.0.0.6", advertise=":80"), ("10.0.0.6", 4711)).address == ("10.0.0.6", 80)


@pytest.fixture
def hosts(monkeypatch):
    """Resolve web1 to a loopback address, as Debian's /etc/hosts does for the machine's own name."""
    known = {"web1": "127.0.1.1", "web2": "192.0.2.2"}

    def look_up(host: str, port: int, type: int) -> list[tuple[object, ...]]:
        return [(socket.AF_INET, type, 6, "", (known.get(host, host), port))]

    monkeypatch.setattr(advertise.socket, "getaddrinfo", look_up)


@pytest.mark.parametrize(
    ("bind", "advertise", "remaining"),
    [
        ("0.0.0.0", "web1", ""),
        ("0.0.0.0", "web1:7946", ""),
        ("192.0.2.1:80", "web1:80", ""),
        ("192.0.2.1:80", "web1", ""),
        ("0.0.0.0", "web2", "web2"),
        ("0.0.0.0", "127.0.0.1", "127.0.0.1"),
        ("0.0.0.0", "localhost", "localhost"),
        ("127.0.0.1", "web1", "web1"),
        ("0.0.0.0", "", ""),
    ],
)
def test_a_name_that_resolves_to_loopback_is_not_advertised(hosts, caplog, bind, advertise, remaining):
    assert drop_loopback_advertise(a_config(bind, advertise)).network.advertise == remaining
    assert ("resolves to 127.0.1.1" in caplog.text) == (remaining != advertise)


def test_a_translated_port_needs_an_address_that_others_reach(hosts):
    with pytest.raises(GossipdError, match="use this machine's IP address instead of its name"):
        drop_loopback_advertise(a_config(advertise="web1:80"))


def test_a_bind_name_that_resolves_to_loopback_causes_a_warning(hosts, caplog):
    drop_loopback_advertise(a_config("web1"))
    assert "network.bind: web1 resolves to 127.0.1.1, so other machines cannot reach this node" in caplog.text


@pytest.mark.parametrize(
    ("kind", "host"),
    [
        *(
            ("private", host)
            for host in ("10.1.2.3", "172.16.0.1", "172.31.255.1", "192.168.1.1", "100.64.0.1", "100.127.0.1")
        ),
        *(
            ("public", host)
            for host in ("172.15.0.1", "172.32.0.1", "192.169.0.1", "100.63.0.1", "100.128.0.1", "11.0.0.1")
        ),
    ],
)
def test_a_wildcard_takes_a_private_address_of_the_machine_or_else_the_first_public_one(machine, kind, host):
    machine(("lo", "127.0.0.1"), ("eth0", host), ("eth1", "203.0.113.5"))
    advertised = advertised_address(a_config(), ("0.0.0.0", 7946))
    assert (advertised.address, advertised.origin) == ((host, 7946), f"{kind} address of eth0")
    machine(("eth1", "203.0.113.5"), ("eth0", host))
    assert advertised_address(a_config(), ("0.0.0.0", 1)).address[0] == (host if kind == "private" else "203.0.113.5")


def test_a_node_at_all_addresses_prefers_private_ones_and_then_ipv4(machine):
    found = [("a", "2001:db8::1"), ("a", "203.0.113.5"), ("b", "fd12:3456::1"), ("c", "10.0.0.1")]
    for count, (_, host) in enumerate(found, 1):
        machine(*found[:count])
        assert advertised_address(a_config("::"), ("::", 7946)).address[0] == host
    machine(*found[:3])
    assert advertised_address(a_config(), ("0.0.0.0", 7946)).address[0] == "203.0.113.5"


@pytest.mark.parametrize("hosts", [(), ("127.0.0.1", "::1"), ("169.254.1.1", "fe80::1")], ids=str)
def test_a_machine_without_an_address_for_others_has_none_yet(machine, hosts):
    machine(*(("eth0", host) for host in hosts))
    assert advertised_address(a_config("::"), ("::", 7946)) is None


@pytest.mark.parametrize("wildcard", ["0.0.0.0", "::"])
def test_advertising_a_wildcard_is_an_error(wildcard):
    with pytest.raises(GossipdError, match="is a wildcard address"):
        advertised_address(a_config(advertise=wildcard), ("0.0.0.0", 7946))


def test_a_detected_ipv4_address_is_sent_in_16_bytes_and_a_configured_one_in_4():
    mapped = bytes(10) + b"\xff\xff" + bytes([10, 1, 2, 3])
    assert [advertised_bytes(("10.1.2.3", 7946), found) for found in (True, False)] == [mapped, mapped[12:]]


def test_the_addresses_come_from_the_kernel():
    assert ("lo", "127.0.0.1") in ipv4_addresses() and "127.0.0.1" in interfaces.own_hosts()


def test_a_machine_without_ipv6_has_no_ipv6_addresses(monkeypatch):
    monkeypatch.setattr(interfaces, "_PROC_IF_INET6", "/nonexistent")
    assert ipv6_addresses() == []


@pytest.mark.parametrize(
    ("flags", "chosen"),
    [(["20", "80"], "2001:db8::2"), (["20", "20"], "fd00::1"), (["80", "80"], "fd00::1"), (["80", "20"], "fd00::1")],
)
def test_an_address_that_the_network_withdraws_is_the_last_choice(monkeypatch, tmp_path, flags, chosen):
    rows = ("fd000000000000000000000000000001", "20010db8000000000000000000000002")
    table = tmp_path / "if_inet6"
    table.write_text("".join(f"{row} 02 40 00 {flag}     eth0\n" for row, flag in zip(rows, flags, strict=True)))
    monkeypatch.setattr(interfaces, "_PROC_IF_INET6", str(table))
    monkeypatch.setattr(interfaces, "ipv4_addresses", lambda: [("lo", "127.0.0.1")])
    monkeypatch.setattr(interfaces, "interface_flags", lambda name: interfaces.IFF_RUNNING)
    monkeypatch.setattr(interfaces, "bridge_ports", lambda name: None)
    monkeypatch.setattr(interfaces, "default_route_sources", lambda: [])
    found = advertised_address(a_config("[::]"), ("::", 7946))
    assert found and found.address == (chosen, 7946)
    assert len(ipv6_addresses()) == 2, "this machine has both"


# --- an interface instead of an address


@pytest.fixture
def addresses(monkeypatch):
    """Return a function that sets the IPv4 and IPv6 addresses that the kernel reports."""

    def has(*found: tuple[str, str]) -> None:
        monkeypatch.setattr(interfaces, "ipv4_addresses", lambda: [entry for entry in found if "." in entry[1]])
        monkeypatch.setattr(interfaces, "ipv6_addresses", lambda: [entry for entry in found if ":" in entry[1]])
        monkeypatch.setattr(interfaces.socket, "if_nametoindex", lambda name: 1)
        monkeypatch.setattr(interfaces, "primary_name", lambda name: name)

    return has


ETH0 = [
    ("eth0", "fe80::1"),
    ("eth0", "fd00::5"),
    ("lo", "127.0.0.1"),
    ("eth0", "169.254.1.1"),
    ("eth0.7", "192.0.2.4"),
    ("eth0", "192.0.2.5"),
    ("eth0:1", "192.0.2.6"),
    ("eth1", "192.0.2.7"),
]


def test_the_first_address_of_the_interface_is_bound_but_no_link_local_one(addresses):
    addresses(*ETH0)
    assert bind_address(a_config(interface="eth0")) == ("192.0.2.5", 7946)
    assert bind_address(a_config("0.0.0.0:80", interface="eth1")) == ("192.0.2.7", 80)
    addresses(("eth0", "fe80::1"), ("eth0", "fd00::5"))
    assert bind_address(a_config(interface="eth0")) == ("fd00::5", 7946)


@pytest.mark.parametrize("bind", ["192.0.2.5", "192.0.2.6", "fd00::5", "fe80::1"])
def test_an_address_of_the_interface_may_be_chosen(addresses, bind):
    addresses(*ETH0)
    assert bind_address(a_config(bind, interface="eth0"))[0] == bind


def test_an_address_of_another_interface_fails_with_serfs_error(addresses):
    addresses(*ETH0)
    with pytest.raises(GossipdError, match="^Interface 'eth0' has no '127.0.0.1' address$"):
        bind_address(a_config("127.0.0.1", interface="eth0"))


@pytest.mark.parametrize("found", [[("lo", "127.0.0.1")], [("eth0", "fe80::1"), ("eth0", "169.254.1.1")]], ids=str)
def test_an_interface_without_a_usable_address_is_waited_for(addresses, found):
    addresses(*found)
    config = a_config(interface="eth0")
    assert bind_address(config) == ("127.0.0.1", 7946)
    assert advertised_address(config, ("127.0.0.1", 7946)) is None


def test_an_interface_may_be_named_by_its_network(addresses):
    addresses(*ETH0)
    assert bind_address(a_config(interface="192.0.2.6/31")) == ("192.0.2.6", 7946)
    assert bind_address(a_config("[::]:80", interface="fd00::/8")) == ("fd00::5", 80)
    with pytest.raises(GossipdError, match="'10.0.0.0/8' has no '192.0.2.5' address"):
        bind_address(a_config("192.0.2.5", interface="10.0.0.0/8"))


@pytest.mark.parametrize("name", ["nope0", "x" * 300, "a\0b", "\udcff", "\ud800"])
def test_an_interface_that_is_not_there_is_refused_by_name(name):
    with pytest.raises(GossipdError, match=f"interface '{name}': no such network interface"):
        bind_address(a_config(interface=name))


def test_the_address_of_an_interface_is_advertised(addresses):
    addresses(*ETH0)
    found = advertised_address(a_config(interface="eth0"), ("192.0.2.5", 7946))
    assert (
        found and found.address == ("192.0.2.5", 7946) and found.origin == "address of eth0, set by network.interface"
    )


# --- addresses that come and go


class Machine:
    """An AddressWatcher on a machine whose addresses the test controls."""

    def __init__(self, monkeypatch, bound: str = "0.0.0.0") -> None:
        self.addresses: list[tuple[str, str]] = []
        self.binds: list[tuple[str, int]] = []
        fake_interfaces(monkeypatch, lambda: self.addresses)
        monkeypatch.setattr(interfaces.socket, "if_nametoindex", lambda name: 1)
        monkeypatch.setattr(interfaces, "primary_name", lambda name: name)
        port = SimpleNamespace(address=(bound, 7946))
        self.engine = Engine(FakeNode(), port, Lifecycle(), trio.current_time, lambda: 0.0, has_address=False)

    async def has(self, *hosts: str) -> str:
        """Set the machine's addresses, wait for the next poll, and return what the watcher is then waiting for."""
        self.addresses = [("eth0", host) for host in hosts]
        await trio.sleep(POLL_INTERVAL_S + 0.1)
        return self.watcher.waiting_for

    async def run(self, config: Config, rebind=None) -> None:
        self.watcher = AddressWatcher(self.engine, config, rebind or self.binds.append)
        await self.watcher.run()


@in_virtual_time
async def test_a_node_waits_for_an_address_and_follows_it(monkeypatch):
    machine = Machine(monkeypatch)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(machine.run, a_config())
        assert await machine.has("127.0.0.1") == "a network address" and not machine.engine.has_address.is_set()
        assert await machine.has("10.0.0.1") == "" and machine.engine.has_address.is_set()
        assert await machine.has("10.0.0.0", "10.0.0.1") == "" and machine.engine.node.address[0] == "10.0.0.1"
        assert await machine.has("10.0.0.2") == "" and machine.engine.node.address[0] == "10.0.0.2"
        assert await machine.has() == "a network address" and machine.engine.node.address[0] == "10.0.0.2"
        assert await machine.has("10.0.0.2") == ""
        assert machine.binds == []
        nursery.cancel_scope.cancel()


@in_virtual_time
async def test_the_sockets_of_a_node_on_one_interface_move_too(monkeypatch):
    machine = Machine(monkeypatch, "127.0.0.1")

    def refuse(address: tuple[str, int]) -> None:
        machine.binds.append(address)
        if len(machine.binds) == 1:
            raise GossipdError("port in use")

    async with trio.open_nursery() as nursery:
        nursery.start_soon(machine.run, a_config(interface="eth0"), refuse)
        machine.addresses = [("eth0", "10.0.0.1")]
        await trio.sleep(POLL_INTERVAL_S / 2)
        assert machine.watcher.waiting_for == "a network address: port in use"
        assert await machine.has("10.0.0.1") == "" and machine.binds == [("10.0.0.1", 7946)] * 2
        nursery.cancel_scope.cancel()


@in_virtual_time
async def test_a_configured_address_is_not_polled(monkeypatch):
    for config in (a_config("10.0.0.1"), a_config(advertise="10.0.0.1")):
        await Machine(monkeypatch).run(config)


# --- edge cases of the choice


@pytest.mark.parametrize(
    ("host", "expected"),
    [("fc00::1", True), ("fdff::1", True), ("fbff::1", False), ("fe00::1", False), ("fd::1", False)],
)
def test_the_private_ipv6_addresses_are_those_of_rfc_4193(host, expected):
    assert advertise.is_private(host) is expected


@pytest.mark.parametrize(("has_ipv6", "host"), [(True, "::"), (False, "0.0.0.0")])
def test_the_ipv6_wildcard_falls_back_to_ipv4_on_a_machine_without_ipv6(monkeypatch, has_ipv6, host):
    monkeypatch.setattr(advertise, "has_ipv6", lambda: has_ipv6)
    assert bind_address(a_config("[::]:80")) == (host, 80)


def test_a_name_resolves_to_an_address_that_is_not_loopback_and_preferably_ipv4(monkeypatch):
    results = [(socket.AF_INET, 1, 6, "", ("127.0.1.1", 80)), (socket.AF_INET6, 1, 6, "", ("fd00::1", 80, 0, 0))]
    monkeypatch.setattr(advertise.socket, "getaddrinfo", lambda host, port, type: results)
    assert resolve("web1", 80) == ("fd00::1", 80)
    results.append((socket.AF_INET, 1, 6, "", ("10.0.0.1", 80)))
    results.append((socket.AF_INET, 1, 6, "", ("10.0.0.0", 80)))
    assert resolve("web1", 80) == ("10.0.0.1", 80)


@pytest.mark.parametrize("flags", ["01", "08", "40"], ids=["temporary", "duplicate", "tentative"])
def test_unstable_and_unusable_ipv6_addresses_are_omitted(monkeypatch, tmp_path, flags):
    (tmp_path / "if_inet6").write_text(f"fd000000000000000000000000000001 02 40 00 {flags}     eth0\n")
    monkeypatch.setattr(interfaces, "_PROC_IF_INET6", str(tmp_path / "if_inet6"))
    assert ipv6_addresses() == []


def test_a_detected_ipv6_address_is_sent_as_it_is():
    assert advertised_bytes(("fd00::1", 7946), True) == socket.inet_pton(socket.AF_INET6, "fd00::1")


def test_an_address_that_is_chosen_on_an_interface_is_advertised_instead_of_its_first(addresses):
    addresses(*ETH0)
    found = advertised_address(a_config("192.0.2.6", interface="eth0"), ("192.0.2.6", 7946))
    assert (found.address, found.origin) == (("192.0.2.6", 7946), "set by network.bind")
    assert advertised_address(a_config(advertise=":80", interface="eth0"), ("192.0.2.5", 1)).address == (
        "192.0.2.5",
        80,
    )


def test_an_invalid_port_raises_a_readable_error():
    with pytest.raises(GossipdError, match="^address '127.0.0.1:http': "):
        resolve("127.0.0.1:http", 7946)
