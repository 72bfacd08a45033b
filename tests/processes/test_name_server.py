"""The name server of real daemons: with Serf's agent, across restarts, behind dnsmasq, and when it cannot bind."""

from __future__ import annotations

import signal
import socket

import dns.message
import dns.query
import pytest

from gossipd.config.daemon_settings import DNS_PORT
from gossipd.daemon.net.sockets import CLIENT_BUFFER_BYTES, is_address_missing
from tests.processes.test_machine_changes import wait_for_trouble, wait_until_well
from tests.support.name_server import WEB, ask, summary
from tests.support.netns import Network
from tests.support.processes import ROOT, WAIT_S, Gossipd, Lab, free_host, wait_until
from tests.support.require import need_program

TAGS = {"service:web": "8080"}


def add_server(lab: Lab, name: str = "lb", host: str = "", bind: str = "", **options) -> Gossipd:
    """Add a daemon with a snapshot, whose name server is at `bind` or else at its gossip address."""
    host = host or free_host()
    settings = {"dns": {"bind": bind or host}, "snapshot": {"path": str(lab.directory / f"{name}.snapshot")}}
    return lab.gossipd(name, host, settings=settings, **options)


@pytest.mark.slow
def test_the_answers_follow_the_tags_that_are_set_by_hand_on_a_serf_agent(lab):
    server = add_server(lab)
    serf = lab.serf("Web1.example", tags={"service:web": "8081", "service:db": "none"})
    other = lab.gossipd("web2", tags=TAGS)
    lab.start_cluster(server, serf, other)
    for tcp in (False, True):
        assert summary(ask(server.host, tcp=tcp)) == ("NOERROR", *sorted([serf.host, other.host]))
    locations = ("1 1 8080 web2.node.internal.", "1 1 8081 web1.example.node.internal.")
    assert summary(ask(server.host, "_web._tcp.service.internal", "SRV")) == ("NOERROR", *locations)
    assert summary(ask(server.host, "web1.example.node.internal")) == ("NOERROR", serf.host)
    assert summary(ask(server.host, "db.service.internal")) == ("NXDOMAIN",)

    serf.set_tags({"drain": "yes"})
    wait_until(lambda: summary(ask(server.host)) == ("NOERROR", other.host), "the drained instance is out")
    serf.set_tags({"service:db": "5432"}, delete=["drain"])
    wait_until(lambda: summary(ask(server.host, "db.service.internal")) == ("NOERROR", serf.host), "db is in")


@pytest.mark.slow
def test_after_all_daemons_have_stopped_the_first_one_back_does_not_claim_to_be_the_only_instance(lab):
    server = add_server(lab, tags=TAGS)
    others = [add_server(lab, name, tags=TAGS) for name in ("web1", "web2")]
    everyone = [server, *others]
    lab.start_cluster(*everyone)
    for daemon in everyone:
        daemon.signal(signal.SIGTERM)
    for daemon in everyone:
        assert daemon.wait_for_exit() == 0
    server.start()
    assert summary(ask(server.host)) == summary(ask(server.host, "web1.node.internal")) == ("SERVFAIL",)
    lab.start(*others)
    wait_until(lambda: len(ask(server.host).answer) == 3, "all instances are back")
    wait_until(lambda: summary(ask(server.host, "db.service.internal")) == ("NXDOMAIN",), "the list is certain")


@pytest.mark.slow
def test_dnsmasq_forwards_both_zones(lab):
    program = need_program("dnsmasq", "the name server behind dnsmasq")
    server = add_server(lab, tags=TAGS)
    server.start()
    host = free_host()
    options = ["--no-daemon", "--conf-file=/dev/null", "--no-resolv", "--no-hosts", "--bind-interfaces", "--port=8653"]
    recipe = f"--server=/service.internal/node.internal/{server.host}#{DNS_PORT}"
    recipes = ROOT / ".venv/recipes"  # `prepare` unpacks dnsmasq and its libraries there.
    libraries = ":".join(map(str, [*recipes.glob("lib/*-linux-*"), *recipes.glob("usr/lib/*-linux-*")]))
    lab.spawn("dnsmasq", ["env", f"LD_LIBRARY_PATH={libraries}", program, *options, f"--listen-address={host}", recipe])
    wait_until(lambda: "started" in (lab.directory / "dnsmasq.log").read_text(), "dnsmasq has started")
    for name in (WEB, "lb.node.internal"):
        response = dns.query.udp(dns.message.make_query(name, "A"), host, timeout=WAIT_S, port=8653)
        assert summary(response) == ("NOERROR", server.host)


@pytest.mark.slow
@pytest.mark.parametrize("kind", [socket.SOCK_DGRAM, socket.SOCK_STREAM])
def test_a_port_in_use_is_a_trouble_until_it_is_free(lab, kind):
    server = add_server(lab, tags=TAGS)
    with socket.socket(socket.AF_INET, kind) as other:
        other.bind((server.host, DNS_PORT))
        server.start()
        wait_for_trouble(server, "Address already in use; choose another port")
    wait_until_well(server)
    assert summary(ask(server.host)) == ("NOERROR", server.host)


@pytest.mark.slow
@pytest.mark.parametrize("bind", ["0", "[0::0]:8600", "::ffff:0.0.0.0"])
def test_no_spelling_of_a_wildcard_is_bound(lab, bind):
    net = lab.keep(Network(["lb"]))
    server = add_server(lab, host=net["lb"].host, bind=bind, place=net["lb"].inside)
    server.launch()
    assert server.wait_for_exit() != 0
    assert "dns.bind" in server.log_text()


@pytest.mark.slow
def test_a_missing_address_is_a_trouble_until_the_machine_has_it(lab):
    machine = lab.keep(Network(["lb"]))["lb"]
    server = add_server(lab, host=machine.host, bind="fd47::53", place=machine.inside, tags=TAGS)
    server.start()
    wait_for_trouble(server, "cannot bind [fd47::53]:8600 (UDP)")
    with machine.inside():
        assert is_address_missing("fd47::53")

    machine.add_address("fd47::53")
    wait_until_well(server)
    with machine.inside():
        assert not is_address_missing("fd47::53")
        for tcp in (False, True):
            assert summary(ask("fd47::53", tcp=tcp)) == ("NOERROR", machine.host)


@pytest.mark.slow
def test_a_link_local_address_serves_its_link(lab):
    net = lab.keep(Network(["lb", "client"]))
    net["lb"].add_address("fe80::53")
    net["client"].add_address("fe80::2")
    server = add_server(lab, host=net["lb"].host, bind="fe80::53%eth0", place=net["lb"].inside, tags=TAGS)
    server.start()
    with net["client"].inside():
        address = f"fe80::53%{socket.if_nametoindex('eth0')}"
        for tcp in (False, True):
            assert summary(ask(address, tcp=tcp)) == ("NOERROR", net["lb"].host)


@pytest.mark.slow
def test_the_kernel_buffers_of_a_connection_are_limited(lab):
    machine = lab.keep(Network(["lb"]))["lb"]
    server = add_server(lab, host=machine.host, place=machine.inside)
    server.start()
    with machine.inside(), socket.create_connection((machine.host, DNS_PORT), WAIT_S):
        # The kernel doubles the requested size.
        sizes = (f"rb{2 * CLIENT_BUFFER_BYTES},", f"tb{2 * CLIENT_BUFFER_BYTES},")
        listing = ("ss", "-tnm", f"sport = :{DNS_PORT}")
        wait_until(lambda: all(size in machine.run(*listing) for size in sizes), "both buffers are limited")
