"""Discovery with no seed at all: gossipd and Serf on a bridge of network namespaces, IPv4 and IPv6."""

from __future__ import annotations

import signal

import pytest

from gossipd.daemon.discovery.links import (
    LINKS_MAX,
    BoundLink,
    find_links,
    group_address,
    open_group_socket,
    open_query_socket,
)
from gossipd.daemon.net.interfaces import address_on_interface, ipv4_addresses_with_networks
from tests.support.bridge import FIND_S, Bridge, discovered, seen
from tests.support.processes import wait_until, wait_until_all_alive, wait_until_all_see
from tests.support.require import need_iptables
from tests.support.slow import sized

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("options", [{}, {"ipv6": False}, {"ipv4": False, "gossip": 6}], ids=["both", "ipv4", "ipv6"])
def test_gossipd_and_serf_find_each_other_without_a_seed(lab, options):
    net = Bridge(lab, "abcd", **options)
    agents = [net.gossipd("g1", "a"), net.serf("s1", "b"), net.gossipd("g2", "c"), net.serf("s2", "d")]
    lab.start(*agents)
    wait_until_all_alive(*agents)


@pytest.mark.parametrize("finder", ["gossipd", "serf"])
def test_discovery_works_in_each_direction_alone(lab, finder):
    """Only one of them can dial, and gossipd hears and speaks mDNS by IPv4. Hosts have both families: without either,
    Serf's agent gives up asking."""
    need_iptables("discovery in one direction")
    net = Bridge(lab, "ab")
    ours, theirs = net.gossipd("g1", "a", ipv6=False), net.serf("s1", "b")
    net["b" if finder == "gossipd" else "a"].run(
        "iptables", "-A", "OUTPUT", "-o", "eth0", "-p", "tcp", "--syn", "-j", "DROP"
    )
    for agent in (theirs, ours) if finder == "gossipd" else (ours, theirs):  # Serf asks once a minute
        agent.start()
        if agent is ours:
            wait_until(lambda: discovered(ours)["links"], "it listens", FIND_S)
    wait_until_all_alive(ours, theirs)
    if finder == "gossipd":
        ours.wait_for_log("joined a discovered node")
    else:
        theirs.wait_for_log("agent.mdns: Joined")


def test_gossipctl_discover_lists_nodes_with_their_interfaces(lab):
    net = Bridge(lab, "abc")
    g1, g2, s1 = agents = net.gossipd("g1", "a"), net.gossipd("g2", "b"), net.serf("s1", "c")
    lab.start(*agents)
    wait_until_all_alive(*agents)
    wait_until(lambda: seen(g1).keys() >= {"g2", "s1"}, "g1 has heard both", FIND_S)
    assert {name: (one["address"], one["interfaces"], one["status"]) for name, one in seen(g1).items()} == {
        "g2": ("10.47.0.2:7946", ["eth0"], "member"),
        "s1": ("10.47.0.3:7946", ["eth0"], "member"),
    }


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_a_daemon_sends_an_mdns_goodbye_on_both_leave_and_stop(lab, number):
    net = Bridge(lab, "ab")
    g1, g2 = net.gossipd("g1", "a"), net.gossipd("g2", "b")
    lab.start(g1, g2)
    wait_until_all_alive(g1, g2)
    wait_until(lambda: list(seen(g1)) == ["g2"], "g1 has heard g2", FIND_S)
    g2.signal(number)
    g2.wait_for_exit()
    wait_until(lambda: not seen(g1, "--wait", "0"), "the goodbye is heard", FIND_S)


def test_a_link_that_comes_later_is_used_at_once_and_a_partition_heals(lab):
    net = Bridge(lab, "ab")
    net["b"].run("ip", "link", "set", "eth0", "down")
    advertise = "--advertise", "10.47.0.2"
    g1, g2 = net.gossipd("g1", "a"), net.gossipd("g2", "b", host="0.0.0.0", options=advertise, interfaces=["eth0"])
    lab.start(g1, g2)
    wait_until(lambda: "no discovery on interfaces" in g2.log_text(), "a missing interface is told", FIND_S)
    net["b"].run("ip", "link", "set", "eth0", "up")
    wait_until_all_alive(g1, g2)
    net["b"].run("ip", "link", "set", "eth0", "down")
    wait_until_all_see([g1], {"g1": "alive", "g2": "failed"}, FIND_S)
    net["b"].run("ip", "link", "set", "eth0", "up")
    wait_until_all_alive(g1, g2)


def test_an_interface_that_is_made_later_is_used_and_one_that_is_removed_is_not(lab):
    net = Bridge(lab, "ab")
    for name in "ab":
        net[name].run("ip", "link", "set", "eth0", "multicast", "off")
    g1, g2 = net.gossipd("g1", "a"), net.gossipd("g2", "b")
    lab.start(g1, g2)
    assert g1.statuses() == {"g1": "alive"} and "no network interface" in g1.ctl("discover")[2]
    net.second_network("eth1", "10.48.0")
    wait_until_all_alive(g1, g2)
    net.remove_network("eth1")
    wait_until(lambda: not discovered(g1)["links"], "it does not listen there any more", FIND_S)
    net.second_network("eth1", "10.48.0")
    wait_until(lambda: seen(g1).get("g2", {}).get("interfaces") == ["eth1"], "it hears there again", FIND_S)


def test_each_socket_receives_from_its_own_link_whatever_port_a_packet_comes_from(lab):
    """With SO_REUSEPORT, the port would decide."""
    net = Bridge(lab, "ab")
    net.second_network("eth1", "10.48.0")
    with net["a"].inside():
        received = {place.link.interface: open_group_socket(place) for place in two_places()}
    with net["b"].inside():
        for place in two_places():
            for _ in range(20):
                with open_query_socket(place) as sender:
                    sender.sendto(place.link.interface.encode(), group_address(place))
    for interface, sock in received.items():
        with sock:
            sock.settimeout(FIND_S)
            assert [sock.recv(100) for _ in range(20)] == [interface.encode()] * 20


def two_places() -> list[BoundLink]:
    def places() -> list[BoundLink]:
        return find_links([], v4=True, v6=False, loopback=False)

    wait_until(lambda: len(places()) == 2, "both interfaces run", FIND_S)
    return places()


@pytest.mark.parametrize("other", [Bridge.gossipd, *sized([], [Bridge.serf])])
@pytest.mark.parametrize("family", [{"ipv6": False}, {"ipv4": False}], ids=["ipv4", "ipv6"])
def test_a_node_whose_announcements_are_lost_finds_others_through_firewalls(lab, other, family):
    need_iptables("discovery behind a firewall")
    net = Bridge(lab, "ab")
    for name in "ab":
        for program in ("iptables", "ip6tables"):
            for rule in ("--dport 5353 -j ACCEPT", "--dport 7946 -j ACCEPT", "-j DROP"):
                net[name].run(program, *f"-A INPUT -i eth0 -p udp {rule}".split())
    net.split("a")
    ours, theirs = net.gossipd("ours", "a", **family), other(net, "theirs", "b")
    lab.start(ours, theirs)
    wait_until(lambda: discovered(ours, "--wait", "0")["links"], "it listens", FIND_S)
    assert not seen(ours, "--wait", "4")  # The announcements end after 3 s.
    net.unite()
    # Of two daemons, the one that asks first finds the other, which then leaves the queries from port 5353 to it.
    pairs = [(ours, "theirs"), (theirs, "ours")] if other is Bridge.gossipd else [(ours, "theirs")]
    wait_until(
        lambda: any(name in seen(asker, "--wait", "0") for asker, name in pairs), "a periodic query is answered", FIND_S
    )
    wait_until_all_alive(ours, theirs)


def test_the_interfaces_of_containers_do_not_displace_the_machines_own(lab):
    host = Bridge(lab, "a", ipv4=False, gossip=6)["a"]
    commands = lab.directory / "commands"
    commands.write_text(
        "".join(
            f"link add veth{n} up type veth peer name cali{n}\nlink set cali{n} up\n"
            f"addr add fe80::{n}/64 dev veth{n} nodad\naddr add 172.17.{n}.1/24 dev cali{n}\n"
            for n in range(1, 61)
        )
    )
    host.run("ip", "-batch", str(commands))
    with host.inside():
        wait_until(lambda: len(find_links([], v4=False, v6=True, loopback=False)) == LINKS_MAX, "the links are up")
        found = find_links([], v4=True, v6=True, loopback=False, own_host="2001:db8::1")
    assert (len(found), found[0].link.interface) == (LINKS_MAX, "eth0")


@pytest.mark.parametrize("label", ["maas", "eth0x", "lo", "other:1", "eth0:1"])
def test_an_address_has_its_interface_and_network_whatever_its_label(lab, label):
    host = Bridge(lab, "a")["a"]
    host.run("ip", "addr", "add", "10.48.0.1/22", "dev", "eth0", "label", label)
    with host.inside():
        found = [f"{interface} {address}" for interface, address in ipv4_addresses_with_networks()]
        assert found == ["lo 127.0.0.1/8", "eth0 10.47.0.1/24", "eth0 10.48.0.1/22"]
        assert address_on_interface("eth0:1", ("::", 1)) == (("10.48.0.1", 1) if label == "eth0:1" else None)


def test_nodes_with_a_labelled_address_and_an_alternative_interface_name_find_each_other(lab):
    net = Bridge(lab, "ab", ipv6=False)
    net["a"].run("sh", "-ec", "ip addr flush dev eth0; ip addr add 10.47.0.1/24 dev eth0 label maas")
    net["b"].run("ip", "link", "property", "add", "dev", "eth0", "altname", "enp0s3")
    settings = {"discovery": {"cluster": "app"}, "network": {"interface": "enp0s3"}}
    agents = net.gossipd("g1", "a", host="0.0.0.0"), lab.gossipd("g2", "0.0.0.0", net["b"].inside, settings=settings)
    lab.start(*agents)
    wait_until_all_alive(*agents)
    assert "no discovery on" not in agents[1].log_text()
