"""Interfaces and sockets for mDNS, on this machine's loopback."""

from __future__ import annotations

import socket
import struct
from ipaddress import ip_interface, ip_network

import pytest

from gossipd.core.mdns.links import Link
from gossipd.daemon.discovery import links
from gossipd.daemon.discovery.links import BoundLink, find_links, group_address, open_group_socket, open_query_socket
from gossipd.daemon.net import interfaces
from gossipd.daemon.net.interfaces import IFF_MULTICAST, IFF_RUNNING, IFF_UP
from tests.support.processes import reserve_port

TABLE = """\
00000000000000000000000000000001 01 80 10 80       lo
fe80000000000000903bfbfffe10babe 02 40 20 80     eth0
20010db8000000000000000000000001 02 40 00 80     eth0
fe80000000000000903bfbfffe10bab1 03 40 20 c0    wlan0
fe80000000000000903bfbfffe10bab2 04 40 20 88    wlan1
"""


def loopback() -> BoundLink:
    (bound,) = find_links(["lo"], v4=True, v6=False, loopback=False)
    return bound


@pytest.fixture
def mdns_port(monkeypatch):
    """Move mDNS to a private port, since the daemons of tests that run in parallel multicast to port 5353."""
    port = reserve_port()
    monkeypatch.setattr(links, "MDNS_PORT", port)
    return port


def test_addresses_that_are_not_ready_are_left_out(monkeypatch, tmp_path):
    (tmp_path / "if_inet6").write_text(TABLE)
    monkeypatch.setattr(interfaces, "_PROC_IF_INET6", str(tmp_path / "if_inet6"))
    assert [(interface, str(address)) for interface, address in interfaces.ipv6_addresses_with_networks()] == [
        ("lo", "::1/128"),
        ("eth0", "fe80::903b:fbff:fe10:babe/64"),
        ("eth0", "2001:db8::1/64"),
    ]


def test_loopback_is_used_only_if_it_is_named_or_the_node_is_on_loopback():
    bound = loopback()
    assert (bound.link.interface, bound.link.v6, bound.host) == ("lo", False, "127.0.0.1")
    assert bound.index == socket.if_nametoindex("lo")
    assert bound.link.networks[0] == ip_network("127.0.0.0/8") and bound.link.loopback
    assert bound in find_links([], v4=True, v6=True, loopback=True)
    assert not any(bound.link.loopback for bound in find_links([], v4=True, v6=True, loopback=False))
    assert all(bound.link.loopback for bound in find_links([], v4=True, v6=True, loopback=True))


def test_families_and_names_select_the_links():
    assert find_links(["lo"], v4=False, v6=False, loopback=False) == []
    assert find_links(["nosuch0"], v4=True, v6=True, loopback=True) == []
    assert not any(bound.link.v6 for bound in find_links([], v4=True, v6=False, loopback=False))


def test_a_query_reaches_every_socket_on_the_port_and_the_response_reaches_the_querier(mdns_port):
    bound = loopback()
    with open_group_socket(bound) as first, open_group_socket(bound) as second, open_query_socket(bound) as querier:
        for sock in (first, second, querier):
            sock.settimeout(5.0)
        querier.sendto(b"question", group_address(bound))
        received = [sock.recvfrom(100) for sock in (first, second)]
        assert [data for data, _ in received] == [b"question"] * 2
        first.sendto(b"answer", received[0][1])
        data, source = querier.recvfrom(100)
        assert data == b"answer" and source[1] == mdns_port


def test_packets_for_the_hosts_own_mdns_port_are_left_to_others(mdns_port):
    bound = loopback()
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as avahi, open_query_socket(bound) as sender:
        avahi.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        avahi.bind(("0.0.0.0", mdns_port))
        with open_group_socket(bound) as ours:
            avahi.settimeout(5.0)
            for number in range(20):
                sender.sendto(b"%d" % number, ("127.0.0.1", mdns_port))
            assert [avahi.recv(100) for _ in range(20)] == [b"%d" % number for number in range(20)]
            with pytest.raises(BlockingIOError):
                ours.recv(100)


def test_a_link_that_is_gone_is_an_os_error():
    bound = BoundLink(loopback().link, 999_999, "127.0.0.1")
    with pytest.raises(OSError):
        open_group_socket(bound)


@pytest.mark.parametrize("missing", [0, IFF_UP, IFF_RUNNING, IFF_MULTICAST])
def test_an_interface_must_be_up_and_running_and_support_multicast(monkeypatch, missing):
    monkeypatch.setattr(links, "interface_flags", lambda interface: (IFF_UP | IFF_RUNNING | IFF_MULTICAST) & ~missing)
    assert bool(find_links(["lo"], v4=True, v6=False, loopback=False)) == (not missing)


def test_a_link_has_all_networks_of_its_family_and_only_ipv6_prefers_a_link_local_source(monkeypatch):
    ipv4 = [("other0", "10.1.0.1/24"), ("gone0", "10.2.0.1/24"), ("lo", "10.0.0.1/24"), ("lo", "169.254.0.1/16")]
    ipv6 = [("lo", "fd00::1/64"), ("lo", "fe80::1/64"), ("lo", "fe80::2/112")]
    monkeypatch.setattr(links, "ipv4_addresses_with_networks", lambda: [(name, ip_interface(ip)) for name, ip in ipv4])
    monkeypatch.setattr(links, "ipv6_addresses_with_networks", lambda: [(name, ip_interface(ip)) for name, ip in ipv6])
    monkeypatch.setattr(links, "interface_flags", lambda interface: IFF_UP | IFF_RUNNING | IFF_MULTICAST)
    found = find_links(["gone0", "lo"], v4=True, v6=True, loopback=False)
    assert [(bound.host, bound.link.v6, *map(str, bound.link.networks)) for bound in found] == [
        ("10.0.0.1", False, "10.0.0.0/24", "169.254.0.0/16"),
        ("fe80::1", True, "fd00::/64", "fe80::/64", "fe80::/112"),
    ]


def test_the_sockets_stay_on_their_link_never_block_and_use_the_ttl_of_mdns():
    ip_multicast_all = 49  # This is the value from linux/in.h.
    with open_group_socket(loopback()) as group, open_query_socket(loopback()) as querier:
        for sock in (group, querier):
            assert not sock.getblocking()
            assert sock.getsockopt(socket.IPPROTO_IP, socket.IP_MULTICAST_TTL) == 255
            assert sock.getsockopt(socket.IPPROTO_IP, socket.IP_MULTICAST_IF, 4) == socket.inet_aton("127.0.0.1")
        assert [group.getsockopt(socket.IPPROTO_IP, option) for option in (socket.IP_TTL, ip_multicast_all)] == [255, 0]
        assert querier.getsockname()[0] == "127.0.0.1"


class UnboundSocket:
    """Keeps the options and the address of a socket, for a link that this machine need not have."""

    def __init__(self, family, kind) -> None:
        self.family, self.options = family, {}

    def setblocking(self, is_blocking) -> None:
        pass

    def setsockopt(self, level, option, value) -> None:
        self.options[level, option] = value

    def bind(self, address) -> None:
        self.address = address


def test_the_sockets_of_an_ipv6_link_are_scoped_to_its_interface(monkeypatch):
    bound = BoundLink(Link("eth0", True, ()), 7, "fe80::1")
    monkeypatch.setattr(socket, "socket", UnboundSocket)
    group, querier = open_group_socket(bound), open_query_socket(bound)
    level = socket.IPPROTO_IPV6
    assert group.address == group_address(bound) == ("ff02::fb", 5353, 0, 7)
    assert (querier.family, querier.address) == (socket.AF_INET6, ("fe80::1", 0, 0, 7))
    assert querier.options == {(level, socket.IPV6_MULTICAST_IF): 7, (level, socket.IPV6_MULTICAST_HOPS): 255}
    assert group.options == querier.options | {
        (socket.SOL_SOCKET, socket.SO_REUSEADDR): 1,
        (level, socket.IPV6_UNICAST_HOPS): 255,
        (level, socket.IPV6_JOIN_GROUP): ip_interface("ff02::fb").packed + struct.pack("@I", 7),
    }


def test_the_unicast_socket_lets_another_responder_start_and_then_yields_to_it(mdns_port):
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as avahi:
        avahi.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        with open_group_socket(loopback()), links.open_unicast_socket(loopback()):
            avahi.bind(("127.0.0.1", mdns_port))
        with pytest.raises(OSError, match="in use"):
            links.open_unicast_socket(loopback())
