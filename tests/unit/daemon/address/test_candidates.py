"""The ranking of a fake machine's addresses."""

from __future__ import annotations

from ipaddress import ip_interface

import pytest

from gossipd.config.daemon_settings import NetworkSection
from gossipd.config.schema import Config
from gossipd.daemon.address import advertise
from gossipd.daemon.address.advertise import ROUTED_MEMBERS_MAX, Advertised, advertised_address, resumed_address
from gossipd.daemon.address.candidates import Drawback, lasting_candidate, ranked_candidates
from gossipd.daemon.net import interfaces

BOUND = ("::", 7946)


@pytest.fixture
def machine(monkeypatch):
    """Return a function that gives the machine addresses such as "eth0 10.0.0.1/24", in the kernel's order."""

    def has(*lines, default="", sources=(), bridges=None, unplugged=(), temporary=(), deprecated=()):
        found = [(name, ip_interface(address)) for name, address in map(str.split, lines)]
        ipv6 = [entry for entry in found if entry[1].version == 6]
        answers = {
            "ipv4_addresses_with_networks": lambda: [entry for entry in found if entry not in ipv6],
            "ipv6_addresses_with_networks": lambda: ipv6,
            "ipv6_addresses": lambda: [(name, str(one.ip)) for name, one in ipv6 if str(one.ip) not in temporary],
            "default_route_interface": lambda: default,
            "default_route_sources": lambda: sources,
            "deprecated_hosts": lambda: deprecated,
            "interface_flags": lambda name: interfaces.IFF_UP | (0 if name in unplugged else interfaces.IFF_RUNNING),
            "bridge_ports": (bridges or {}).get,
        }
        for name, answer in answers.items():
            monkeypatch.setattr(interfaces, name, answer)

    return has


def ranking() -> list[tuple[str, Drawback]]:
    return [(candidate.host, candidate.drawback) for candidate in ranked_candidates(ipv4_only=False)]


def test_addresses_are_ranked_by_drawback_privacy_family_route_and_size_of_network(machine):
    machine(
        "docker0 172.17.0.1/16",
        "eth9 10.9.0.1/24",
        "eth0 fd00::9/64",
        "eth4 203.0.113.5/24",
        "eth0 fd00::7/64",
        "eth0 fd00::1/64",
        "eth3 10.3.0.1/24",
        "eth2 10.2.0.1/16",
        "wg0 10.1.0.1/28",
        "eth0 10.0.0.1/29",
        "eth0 10.0.0.2/29",
        default="eth0",
        sources=["10.1.0.1"],
        unplugged=["eth9"],
        temporary=["fd00::7"],
        deprecated=["fd00::9"],
    )
    ordinary = ("10.0.0.1", "10.1.0.1", "10.2.0.1", "10.3.0.1", "fd00::1", "203.0.113.5")
    assert ranking() == [
        *((host, Drawback.NONE) for host in ordinary),
        ("fd00::9", Drawback.DEPRECATED),
        ("10.0.0.2", Drawback.FLOATING),
        ("10.9.0.1", Drawback.NO_CARRIER),
        ("172.17.0.1", Drawback.GUESTS_ONLY),
    ]


@pytest.mark.parametrize(
    ("ports", "facts", "drawback"),
    [
        (["veth1", "vnet0", "tap0", "vif1.0", "fwpr100p0"], {}, Drawback.GUESTS_ONLY),
        (["veth1", "eth1"], {}, Drawback.NONE),
        (["veth1", "eth1", "veth2"], {}, Drawback.NONE),
        (["veth1"], {"sources": ["203.0.113.5", "10.0.0.1"]}, Drawback.NONE),
        (["veth1"], {"default": "br0"}, Drawback.NONE),
        (["veth1"], {"sources": ["10.0.0.1"]}, Drawback.NONE),
        (["veth1"], {"unplugged": ["br0"]}, None),
        ([], {}, None),
    ],
)
def test_a_bridge_to_guests_only_is_the_last_choice_and_is_omitted_while_none_runs(machine, ports, facts, drawback):
    machine("br0 10.0.0.1/24", "eth0 203.0.113.5/24", bridges={"br0": ports}, **facts)
    bridge = {} if drawback is None else {"10.0.0.1": drawback}
    assert dict(ranking()) == {"203.0.113.5": Drawback.NONE, **bridge}


@pytest.mark.parametrize(
    ("line", "default", "drawback"),
    [
        ("eth0 10.0.0.2/24", "", Drawback.FLOATING),
        ("eth0 10.7.0.2/32", "", Drawback.FLOATING),
        ("dummy0 10.0.0.2/32", "", Drawback.FLOATING),
        ("dummy0 10.1.0.2/32", "eth0", Drawback.FLOATING),
        ("eth1 10.7.0.2/32", "eth1", Drawback.FLOATING),
        ("eth0 10.7.0.2/31", "", Drawback.NONE),
        ("eth2 10.0.0.2/32", "eth2", Drawback.NONE),
        ("wg0 10.7.0.2/32", "", Drawback.NONE),
        ("eth0 10.7.0.2/24", "", Drawback.NONE),
        ("eth2 10.0.0.2/24", "", Drawback.NONE),
        ("eth0 fd00::2/128", "", Drawback.NONE),
    ],
)
def test_an_ipv4_address_that_was_added_to_one_of_the_machines_own_may_float(machine, line, default, drawback):
    machine("eth0 10.0.0.1/24", "eth1 10.1.0.1/24", line, default=default)
    added = line.split()[1].partition("/")[0]
    assert dict(ranking()) == {"10.0.0.1": Drawback.NONE, "10.1.0.1": Drawback.NONE, added: drawback}


def test_only_a_floating_or_temporary_address_is_replaced_by_a_lasting_one_of_its_network(machine):
    ipv6 = (f"eth0 fd00::{number}/64" for number in (1, 2, 7))
    machine("eth1 10.1.0.1/16", "eth0 10.0.0.1/24", "eth0 10.0.0.2/24", *ipv6, temporary=["fd00::7"])
    expected = {"10.0.0.1": "10.0.0.1", "10.0.0.2": "10.0.0.1", "fd00::2": "fd00::2", "fd00::7": "fd00::1"}
    assert {host: lasting_candidate(host, ipv4_only=False).host for host in expected} == expected
    assert lasting_candidate("fd00::2", ipv4_only=True) is None
    assert lasting_candidate("10.7.0.1", ipv4_only=False) is None


@pytest.mark.parametrize(
    ("facts", "remark", "is_makeshift"),
    [
        ({"default": "eth0"}, "which has the default route", False),
        ({"sources": ["10.0.0.1"]}, "which has the default route", False),
        ({"default": "eth0", "unplugged": ["eth0"]}, "for lack of a better one: that interface has no carrier", True),
    ],
)
def test_the_best_address_is_advertised_with_the_reason_for_the_choice(machine, facts, remark, is_makeshift):
    machine("eth0 10.0.0.1/24", **facts)
    expected = Advertised(("10.0.0.1", 7946), f"private address of eth0, {remark}", is_makeshift)
    assert advertised_address(Config(), BOUND) == expected


def test_a_former_address_is_resumed_only_if_it_lasts_and_leads_to_a_member(machine, monkeypatch):
    machine("eth0 10.0.0.1/24", "eth1 10.1.0.1/24", "eth1 10.1.0.2/24")
    sources = {"10.0.0.9": "10.0.0.1", "10.1.0.9": "10.1.0.1", "10.1.0.8": "10.1.0.2", "10.2.0.9": "10.2.0.1"}
    monkeypatch.setattr(advertise, "route_source", sources.get)

    def resumed(former, *members, **network):
        return resumed_address(Config(network=NetworkSection(**network)), BOUND, former, [(one, 1) for one in members])

    origin = "address of eth1, at which the members know this node"
    assert resumed("10.1.0.1", "10.0.0.9", "10.1.0.9") == Advertised(("10.1.0.1", 7946), origin)
    assert resumed("10.1.0.1", "10.1.0.9", advertise=":80") == Advertised(("10.1.0.1", 80), origin)
    assert resumed("10.1.0.1", *["10.0.0.9"] * ROUTED_MEMBERS_MAX, "10.1.0.9") is None
    assert resumed("10.1.0.1", "10.1.0.9", interface="eth0") is None
    assert resumed("10.1.0.2", "10.1.0.8") is None
    assert resumed("10.2.0.1", "10.2.0.9") is None


@pytest.mark.parametrize(
    "name", ["docker0", "podman1", "virbr0", "lxcbr0", "lxdbr0", "cni0", "flannel.1", "cilium_host", "kube-ipvs0"]
)
def test_the_networks_of_container_and_vm_managers_are_known_by_their_names(machine, name):
    machine(f"{name} 10.0.0.1/24")
    assert ranking() == [("10.0.0.1", Drawback.GUESTS_ONLY)]
    assert advertised_address(Config(), BOUND).origin.endswith("it leads only to containers or VMs")


def test_a_deprecated_address_is_advertised_only_as_a_makeshift(machine):
    machine("eth0 fd00::1/64", deprecated=["fd00::1"])
    origin = "private address of eth0, for lack of a better one: it is deprecated"
    assert advertised_address(Config(), BOUND) == Advertised(("fd00::1", 7946), origin, is_makeshift=True)


def test_a_former_ipv6_address_is_resumed_only_if_the_sockets_receive_ipv6(machine, monkeypatch):
    machine("eth0 fd00::1/64")
    monkeypatch.setattr(advertise, "route_source", lambda host: "fd00::1")
    assert resumed_address(Config(), BOUND, "fd00::1", [("fd00::9", 1)]).address == ("fd00::1", 7946)
    assert resumed_address(Config(), ("0.0.0.0", 7946), "fd00::1", [("fd00::9", 1)]) is None
