"""The address that the daemon picks on machines with various interfaces, each built in a network namespace."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from gossipd.config.schema import Config
from gossipd.daemon.address.advertise import advertised_address
from gossipd.daemon.address.candidates import lasting_candidate
from tests.support.netns import Namespace
from tests.support.require import need_netns

pytestmark = pytest.mark.slow


def nic(name: str, *addresses: str, carrier: bool = True) -> str:
    """Return the `ip` commands that create an interface with these addresses."""
    commands = [f"link add {name} type veth peer name far-{name}", f"link set {name} up"]
    commands += [f"link set far-{name} up"] if carrier else []
    return "; ".join(commands + [f"addr add {address} dev {name}" for address in addresses]) + ";"


def bridge(name: str, address: str, port: str = "") -> str:
    """Return the `ip` commands that create a bridge with an address and at most one port."""
    commands = f"link add {name} type bridge; link set {name} up; addr add {address} dev {name};"
    return f"{commands} {nic(port)} link set {port} master {name};" if port else commands


def via(gateway: str, options: str = "") -> str:
    return f"route add default via {gateway} {options};"


LAN = nic("eth0", "192.168.1.5/24")
PUBLIC = nic("eth0", "203.0.113.5/24") + via("203.0.113.1")
LAYOUTS = {
    "no default route": (LAN, "192.168.1.5"),
    "a /32 that came first": (nic("eth0", "192.168.1.100/32", "192.168.1.5/24"), "192.168.1.5"),
    "a /32 of another network": (nic("eth0", "10.9.9.9/32", "192.168.1.5/24"), "192.168.1.5"),
    "a /32 on a virtual MAC": (nic("vrrp.51", "192.168.1.100/32") + LAN, "192.168.1.5"),
    "a /32 on loopback": ("addr add 10.9.9.9/32 dev lo;" + LAN, "192.168.1.5"),
    "a private /32 beside a public address": (PUBLIC + "addr add 10.9.9.9/32 dev eth0", "203.0.113.5"),
    "a secondary address as the route's source": (
        nic("eth0", "192.168.1.5/24", "192.168.1.100/24") + via("192.168.1.1", "src 192.168.1.100"),
        "192.168.1.5",
    ),
    "an alias": (LAN + "addr add 192.168.1.100/24 dev eth0 label eth0:1", "192.168.1.5"),
    "a cloud's own /32": (
        nic("eth1", "10.0.0.5/8") + nic("eth0", "10.128.0.5/32") + via("10.128.0.1", "dev eth0 onlink"),
        "10.128.0.5",
    ),
    "only a /32 on loopback": ("addr add 10.9.9.9/32 dev lo", "10.9.9.9"),
    "a point-to-point link": (PUBLIC + nic("wg0", "10.8.0.2 peer 10.8.0.1"), "10.8.0.2"),
    "a VPN that overrides the default route": (
        nic("tun0", "10.8.0.2/16") + LAN + via("192.168.1.1") + "route add 128.0.0.0/1 dev tun0",
        "192.168.1.5",
    ),
    "the largest network": (LAN + nic("eth1", "10.1.0.5/16"), "10.1.0.5"),
    "two default routes": (
        nic("eth1", "10.1.0.5/16") + LAN + via("10.1.0.1", "metric 600") + via("192.168.1.1", "metric 100"),
        "192.168.1.5",
    ),
    "docker0": (bridge("docker0", "172.17.0.1/16", "veth1") + LAN, "192.168.1.5"),
    "docker0 and a public address": (bridge("docker0", "172.17.0.1/16", "veth1") + PUBLIC, "203.0.113.5"),
    "a bridge of VMs": (bridge("guests", "10.5.0.1/16", "vnet0") + LAN, "192.168.1.5"),
    "an overlay of containers": (nic("flannel.1", "10.244.0.0/32") + PUBLIC, "203.0.113.5"),
    "a bridge to the LAN": (bridge("br0", "192.168.1.5/24", "eth1"), "192.168.1.5"),
    "a bridge to the LAN and a public address": (PUBLIC + bridge("br0", "192.168.1.5/24", "eth1"), "192.168.1.5"),
    "only running VMs": (bridge("virbr0", "192.168.122.1/24", "vnet0"), "192.168.122.1"),
    "only an unused docker0": (bridge("docker0", "172.17.0.1/16"), None),
    "an interface that is down": (nic("eth1", "10.1.0.5/16") + "link set eth1 down;" + LAN, "192.168.1.5"),
    "an interface without a carrier": (nic("eth1", "10.1.0.5/16", carrier=False) + LAN, "192.168.1.5"),
    "only an interface without a carrier": (nic("eth0", "10.1.0.5/16", carrier=False), "10.1.0.5"),
    "only a public address": (PUBLIC, "203.0.113.5"),
    "a private network beside the default route": (PUBLIC + nic("eth1", "10.1.0.5/24"), "10.1.0.5"),
    "both families": (nic("eth0", "fd00::5/64 nodad", "192.168.1.5/24"), "192.168.1.5"),
    "private IPv6": (PUBLIC + "addr add fd00::5/64 nodad dev eth0", "fd00::5"),
    "deprecated IPv6": (nic("eth0", "2001:db8::5/64 nodad", "fd00::5/64 nodad preferred_lft 0"), "2001:db8::5"),
    "tentative IPv6": (nic("eth0", "fd00::5/64", carrier=False), None),
    "only link-local addresses": (nic("eth0", "169.254.1.1/16"), None),
}


@pytest.fixture
def machine() -> Iterator[Namespace]:
    need_netns("machines with various interfaces")
    namespace = Namespace()
    yield namespace
    namespace.close()


def build(machine: Namespace, commands: str) -> None:
    """Run the `ip` commands. Showing a link then makes the kernel update its state, which may else take a second."""
    show_links = "for link in $(ip -o link | cut -d' ' -f2 | cut -d@ -f1 | tr -d :); do ip link show dev $link; done"
    machine.run("sh", "-ec", f"echo '{commands}' | tr ';' '\\n' | ip -batch -; {show_links}; {show_links}")


@pytest.mark.parametrize("layout", LAYOUTS)
def test_the_address_that_other_machines_reach_is_advertised(machine: Namespace, layout: str) -> None:
    commands, expected = LAYOUTS[layout]
    build(machine, commands)
    with machine.inside():
        advertised = advertised_address(Config(), ("::", 7946))
    assert (advertised and advertised.address[0]) == expected


@pytest.mark.parametrize(
    ("commands", "origin"),
    [
        (LAN, "private address of eth0"),
        (PUBLIC, "public address of eth0, which has the default route"),
        (
            bridge("virbr0", "192.168.122.1/24", "vnet0"),
            "private address of virbr0, for lack of a better one: it leads only to containers or VMs",
        ),
    ],
    ids=["private", "public", "makeshift"],
)
def test_the_choice_is_explained(machine: Namespace, commands: str, origin: str) -> None:
    build(machine, commands)
    with machine.inside():
        advertised = advertised_address(Config(), ("0.0.0.0", 7946))
    assert advertised and (advertised.origin, advertised.is_makeshift) == (origin, "virbr0" in origin)


@pytest.mark.parametrize(
    ("seen", "lasting"),
    [("192.168.1.100", "192.168.1.5"), ("10.9.9.9", "10.9.9.9"), ("fd00::6", "fd00::6"), ("198.51.100.1", None)],
)
def test_a_node_that_is_reached_at_a_floating_address_takes_its_own(
    machine: Namespace, seen: str, lasting: str
) -> None:
    addresses = ("192.168.1.5/24", "192.168.1.100/32", "10.9.9.9/32", "fd00::5/64 nodad", "fd00::6/64 nodad")
    build(machine, nic("eth0", *addresses))
    with machine.inside():
        candidate = lasting_candidate(seen, ipv4_only=False)
    assert (candidate and candidate.host) == lasting
