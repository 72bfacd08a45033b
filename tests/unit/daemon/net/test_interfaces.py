"""What the kernel says about the loopback interface, and the reading of its tables from files that tests write."""

from __future__ import annotations

import ctypes
import errno
import fcntl
import socket
import struct
from ipaddress import IPv4Interface, IPv6Interface

import pytest

from gossipd.daemon.net import interfaces

ROUTE_HEADER = "Iface Destination Gateway Flags RefCnt Use Metric Mask MTU Window IRTT\n"


def test_the_loopback_interface_is_up_has_its_network_and_a_route_and_is_no_bridge():
    wanted = interfaces.IFF_UP | interfaces.IFF_LOOPBACK | interfaces.IFF_RUNNING
    assert interfaces.interface_flags("lo") & wanted == wanted
    assert ("lo", IPv4Interface("127.0.0.1/8")) in list(interfaces.ipv4_addresses_with_networks())
    assert interfaces.route_source("127.0.0.1") == "127.0.0.1"
    assert interfaces.bridge_ports("lo") is None


def test_an_interface_that_has_been_removed_has_no_flags_ports_or_networks(monkeypatch):
    monkeypatch.setattr(interfaces, "ipv4_addresses", lambda: [("gone0", "10.0.0.1"), ("lo", "127.0.0.1")])
    assert (interfaces.interface_flags("gone0"), interfaces.bridge_ports("gone0")) == (0, None)
    assert list(interfaces.ipv4_addresses_with_networks()) == [("lo", IPv4Interface("127.0.0.1/8"))]


def test_a_process_that_may_not_open_sockets_has_no_ipv6_and_no_route(monkeypatch):
    def refuse(*arguments):
        raise OSError(errno.EAFNOSUPPORT, "")

    monkeypatch.setattr(socket, "socket", refuse)
    assert (interfaces.has_ipv6(), interfaces.route_source("::1")) == (False, "")


def test_the_flags_of_an_ipv6_address_decide_where_it_counts(monkeypatch, tmp_path):
    flags = {1: "20", 2: "01", 3: "80", 4: "40", 5: "08"}  # deprecated, temporary, permanent, tentative, duplicate
    (tmp_path / "table").write_text("".join(f"fd{number:030} 02 40 00 {flags[number]} eth0\n" for number in flags))
    monkeypatch.setattr(interfaces, "_PROC_IF_INET6", str(tmp_path / "table"))
    monkeypatch.setattr(interfaces, "ipv4_addresses", lambda: [("lo", "127.0.0.1"), ("eth0", "169.254.0.1")])
    assert interfaces.ipv6_addresses() == [("eth0", "fd00::3"), ("eth0", "fd00::1")]
    assert interfaces.ipv6_addresses_with_networks() == [("eth0", IPv6Interface(f"fd00::{n}/64")) for n in (1, 2, 3)]
    assert interfaces.deprecated_hosts() == ["fd00::1"]
    assert interfaces.own_hosts() == {"127.0.0.1", "169.254.0.1", *(f"fd00::{number}" for number in flags)}
    assert set(filter(interfaces.is_local_ip, interfaces.own_hosts())) == {"fd00::1", "fd00::3"}


@pytest.mark.parametrize(
    ("masks", "default"),
    [({"tun0": "00000080", "eth0": "00000000", "wlan0": "00000000"}, "eth0"), ({"eth0": "00FFFFFF"}, ""), (None, "")],
)
def test_the_default_route_is_the_first_with_an_empty_mask(monkeypatch, tmp_path, masks, default):
    if masks:
        rows = (f"{name} 00000000 0100000A 0003 0 0 100 {mask} 0 0 0\n" for name, mask in masks.items())
        (tmp_path / "route").write_text(ROUTE_HEADER + "".join(rows))
    monkeypatch.setattr(interfaces, "_PROC_ROUTE", str(tmp_path / "route"))
    assert interfaces.default_route_interface() == default


def test_only_loopback_and_link_local_addresses_are_confined_to_the_machine_or_its_link():
    confined = ["127.0.0.1", "127.9.0.1", "::1", "169.254.9.1", "fe80::1", "fe90::1", "fea0::1", "febf::1"]
    others = ["12.7.0.1", "169.25.4.1", "169.255.0.1", "fe7f::1", "fec0::1", "fd00::1"]
    assert [*filter(interfaces.is_loopback_or_link_local, confined + others)] == confined


def test_an_alias_belongs_to_its_interface_and_an_interface_that_is_down_has_no_addresses(monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(interfaces, "ipv4_addresses", lambda: [("lo:1", "127.0.0.5")])
        answers = {0x8915: "127.0.0.5", 0x891B: "255.255.0.0"}  # SIOCGIFADDR, SIOCGIFNETMASK
        patch.setattr(fcntl, "ioctl", lambda sock, request, ifreq: bytes(20) + socket.inet_aton(answers[request]))
        assert list(interfaces.ipv4_addresses_with_networks()) == [("lo", IPv4Interface("127.0.0.5/16"))]
    monkeypatch.setattr(interfaces, "_read_flags", lambda sock, ifreq: interfaces.IFF_LOOPBACK | interfaces.IFF_RUNNING)
    assert interfaces.ipv4_addresses() == []


@pytest.mark.parametrize(
    ("driver", "indexes", "ports"),
    [(b"bridge", [0, 7, 0, 9], ["port7", "port9"]), (b"bridge", [], []), (b"veth", [7], None)],
)
def test_only_a_bridge_has_ports_and_its_free_slots_are_skipped(monkeypatch, driver, indexes, ports):
    def ioctl(sock: socket.socket, request: int, ifreq: bytes) -> None:
        """Answer as the kernel does, according to linux/ethtool.h and linux/if_bridge.h."""
        name, pointer = struct.unpack_from("16sP", ifreq)
        assert name.rstrip(b"\0") == b"br0"
        if request == 0x8946:  # SIOCETHTOOL
            assert ctypes.c_uint32.from_address(pointer).value == 3  # ETHTOOL_GDRVINFO
            ctypes.memmove(pointer + 4, driver.ljust(32, b"\0") + b"2.3", 35)
        else:
            command, table, size, _ = (ctypes.c_ulong * 4).from_address(pointer)
            assert (request, command, size) == (0x89F0, 7, 1024)  # SIOCDEVPRIVATE, BRCTL_GET_PORT_LIST
            (ctypes.c_int * len(indexes)).from_address(table)[:] = indexes

    monkeypatch.setattr(fcntl, "ioctl", ioctl)
    monkeypatch.setattr(socket, "if_indextoname", "port{}".format)
    assert interfaces.bridge_ports("br0") == ports


@pytest.mark.parametrize(("ipv6", "sources"), [("fd00::5", ["10.0.0.5", "fd00::5"]), ("", ["10.0.0.5"])])
def test_each_family_with_a_default_route_has_one_source(monkeypatch, ipv6, sources):
    monkeypatch.setattr(interfaces, "route_source", lambda host: ipv6 if ":" in host else "10.0.0.5")
    assert interfaces.default_route_sources() == sources


def test_a_process_that_may_open_an_ipv6_socket_has_ipv6(monkeypatch):
    open_socket = socket.socket
    monkeypatch.setattr(
        socket, "socket", lambda family, kind: open_socket({socket.AF_INET6: socket.AF_INET}[family], kind)
    )
    assert interfaces.has_ipv6()


def test_an_interface_whose_name_is_not_text_does_not_hide_the_default_route(monkeypatch, tmp_path):
    rows = b"\xff0 0 0 0 0 0 0 00FFFFFF 0 0 0\neth0 0 0 0 0 0 0 00000000 0 0 0\n"
    (tmp_path / "route").write_bytes(ROUTE_HEADER.encode() + rows)
    monkeypatch.setattr(interfaces, "_PROC_ROUTE", str(tmp_path / "route"))
    assert interfaces.default_route_interface() == "eth0"


@pytest.mark.parametrize(
    ("others", "prefix"), [(interfaces.NETWORK_ROUTES_MAX - 1, 24), (interfaces.NETWORK_ROUTES_MAX, 32)]
)
def test_the_network_of_a_labelled_address_is_a_direct_route_among_the_first(monkeypatch, tmp_path, others, prefix):
    through_gateway = "eth0 0000000A 0100000A 0003 0 0 0 0000FFFF 0 0 0\n"
    (tmp_path / "route").write_text(ROUTE_HEADER + through_gateway * others + "eth0 0000000A 0 1 0 0 0 00FFFFFF\n")
    monkeypatch.setattr(interfaces, "_PROC_ROUTE", str(tmp_path / "route"))
    assert [interfaces._routed_prefix_length(name, "10.0.0.5") for name in ("eth0", "eth1")] == [prefix, 32]
