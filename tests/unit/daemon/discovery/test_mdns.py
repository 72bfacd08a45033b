"""mDNS discovery with real daemons and sockets on loopback. Tests across a network are in tests/processes."""

from __future__ import annotations

import os
import socket
import time
from contextlib import asynccontextmanager
from dataclasses import replace
from ipaddress import ip_network
from types import SimpleNamespace

import pytest
import trio

from gossipd.client.blocking import Client
from gossipd.config.daemon_settings import DiscoverySection, NetworkSection, NodeSection, RpcSection
from gossipd.config.schema import Config
from gossipd.core.mdns.links import Link
from gossipd.core.mdns.messages import decode, encode
from gossipd.core.mdns.service import ServiceRecords
from gossipd.daemon import app
from gossipd.daemon.discovery import links
from gossipd.daemon.discovery import mdns as discovery
from gossipd.daemon.discovery.links import BoundLink, find_links
from gossipd.daemon.discovery.mdns import OpenLink, gossip_families
from gossipd.daemon.frontend import Frontend
from gossipd.daemon.tasks import open_tasks
from tests.support import virtual
from tests.support.memory import MemoryNetwork
from tests.support.virtual import in_real_time, in_virtual_time
from tests.unit.daemon.rpc.fakes import NoLog
from tests.unit.daemon.test_cluster import Daemon

LO = DiscoverySection(cluster=f"test-{os.getpid()}", interfaces=("lo",))  # Other test runs may share `lo`.
FAST = {"serf.leave_propagate_delay_s": 0.01}


def a_config(tmp_path, name, section=LO):
    return Config(
        node=NodeSection(name=name),
        network=NetworkSection(bind="127.0.0.1:0", profile="local"),
        rpc=RpcSection(socket=str(tmp_path / f"{name}.sock")),
        discovery=section,
        core=FAST,
    )


@asynccontextmanager
async def running(*configs):
    async with trio.open_nursery() as nursery:
        for config in configs:
            nursery.start_soon(app.run, config, NoLog(), Frontend(Config))
        for config in configs:
            while not os.path.exists(config.rpc.socket):
                await trio.sleep(0.001)
        yield
        for config in configs:
            await call(config, Client.leave)


async def call(config, method):
    """Call `method` on a blocking client of this daemon in a thread, and return its result."""

    def run():
        with Client(config.rpc.socket) as client:
            return method(client)

    return await trio.to_thread.run_sync(run)


async def discovered(config, ask=False):
    return await call(config, lambda client: client.discovered(ask=ask))


def scan_every(pause_s, monkeypatch):
    monkeypatch.setattr(discovery, "SCAN_PAUSE_MIN_S", pause_s)
    monkeypatch.setattr(discovery, "SCAN_PAUSE_MAX_S", pause_s)


async def until(condition):
    while not await condition():
        await trio.sleep(0.02)


@in_real_time
async def test_daemons_without_seeds_find_each_other_and_report_their_peers(tmp_path):
    ann, bea = a_config(tmp_path, "ann"), a_config(tmp_path, "bea")
    started = time.time()
    async with running(ann, bea):

        async def together():
            return [member.name for member in await call(ann, Client.members)] == ["ann", "bea"]

        async def has_seen_bea():  # bea may have joined before ann received an announcement.
            return (await discovered(ann, ask=True)).seen

        await until(together)
        await until(has_seen_bea)
        report = await discovered(ann, ask=True)
        assert report.cluster == LO.cluster and report.links[0] == ("lo", "ipv4", "")
        (bea_seen,) = report.seen
        assert (bea_seen.name, bea_seen.host, bea_seen.interfaces, bea_seen.status) == (
            "bea",
            "127.0.0.1",
            ["lo"],
            "member",
        )
        assert started - 1 < bea_seen.heard < bea_seen.expires < time.time() + 121


@in_real_time
async def test_a_socket_that_cannot_be_opened_is_logged_and_retried(tmp_path, monkeypatch, caplog):
    real, failed = links.open_group_socket, []

    def open_group(bound_link):
        if len(failed) < 2:
            failed.append(bound_link)
            raise OSError(98, "Address already in use")
        return real(bound_link)

    monkeypatch.setattr(discovery, "open_group_socket", open_group)
    scan_every(0.05, monkeypatch)
    config = a_config(tmp_path, "ann", replace(LO, ipv6=False))
    async with running(config):

        async def has_recovered():
            links = (await discovered(config)).links
            return len(failed) == 2 and links and not links[0][2]

        await until(has_recovered)
    assert caplog.text.count("Address already in use") == 1, "the error is logged once"


@in_real_time
async def test_a_missing_interface_is_logged_once_and_the_others_are_used(tmp_path, monkeypatch, caplog):
    scans = []

    def counting_find_links(*arguments, **options):
        scans.append(arguments)
        return find_links(*arguments, **options)

    monkeypatch.setattr(discovery, "find_links", counting_find_links)
    scan_every(0.01, monkeypatch)
    config = a_config(tmp_path, "ann", replace(LO, interfaces=("lo", "nosuch0")))
    async with running(config):
        await until(lambda: has_links(config))
        await virtual.until(lambda: len(scans) >= 5)
    assert caplog.text.count("interfaces=nosuch0") == 1


async def has_links(config):
    return bool((await discovered(config)).links)


def test_each_error_of_a_link_is_logged_once(caplog):
    (bound_link,) = find_links(["lo"], v4=True, v6=False, loopback=True)
    opened = OpenLink(bound_link, set())
    for _ in range(3):
        opened.send_response(bytes(70000), None)
        opened.send_response(bytes(70000), opened.query_socket.getsockname())
    assert caplog.text.count("discovery failed") == 1 and opened.error == "Message too long"
    for sock in opened.sockets:
        sock.close()
    opened.send_response(b"x", None)
    assert opened.error == "Message too long", "sending on a closed socket is not an error"


@pytest.mark.parametrize(
    ("bound", "families"),
    [("0.0.0.0", (False,)), ("192.0.2.1", (False,)), ("::", (False, True)), ("2001:db8::1", (True,))],
)
def test_gossip_reaches_the_families_of_its_socket(bound, families):
    assert gossip_families((bound, 7946)) == families


@pytest.mark.parametrize(
    ("alive", "trusted", "draw", "delay_s"),
    [(0, True, 0.5, 0.0), (0, False, 0.5, 1.0), (1, True, 0.0, 1.0), (40, True, 0.5, 3.0), (5000, True, 0.5, 16.0)],
)
def test_the_delay_before_joining_a_discovered_node_grows_with_the_cluster(monkeypatch, alive, trusted, draw, delay_s):
    delays = []
    node = SimpleNamespace(
        name="ann",
        address=("127.0.0.1", 7946),
        failed=lambda: ["bea", "cal"],
        member_count=lambda: alive + 3,
        rejoiner=SimpleNamespace(offer=lambda source, addresses, delay_s: delays.append(delay_s)),
    )
    engine = SimpleNamespace(node=node, port=node, count=[].append, run_in_core=lambda step: step())
    engine.trusted = SimpleNamespace(offer=lambda source, addresses: None, needs_no_proof=lambda host: trusted)
    monkeypatch.setattr(discovery, "Random", lambda: SimpleNamespace(random=lambda: draw))
    driver = discovery.MdnsDriver(engine, SimpleNamespace(config=Config(discovery=LO)), tasks=None)
    driver.offer_addresses([("127.0.0.2", 7946)])
    assert delays == [delay_s]


# with fake sockets, in virtual time

GROUP = ("224.0.0.251", 5353)
ETH0 = BoundLink(Link("eth0", False, (ip_network("127.0.0.0/8"),)), 2, "127.0.0.1")


class FakeSocket(socket.socket):
    """Keeps what is sent, and receives what `deliver` is given. It is readable through a socket pair."""

    def __init__(self) -> None:
        ours, self.bell = socket.socketpair(type=socket.SOCK_DGRAM)
        super().__init__(fileno=ours.detach())
        self.setblocking(False)
        self.sent, self.error = [], None

    def sendto(self, data, to) -> None:
        if self.error:
            raise self.error
        self.sent.append((decode(data), to))

    async def deliver(self, data, source) -> None:
        self.source = source
        self.bell.send(data)
        await trio.sleep(0.001)

    def recvfrom(self, size):
        return self.recv(size), self.source

    def close(self) -> None:
        self.bell.close()
        super().close()


@asynccontextmanager
async def a_driver(monkeypatch):
    """Run discovery for n1 on ETH0. `groups`, `queriers` and `unicast` are the sockets that it has opened."""
    bench = SimpleNamespace(links=[ETH0], groups=[], queriers=[], unicast=[], daemon=Daemon(MemoryNetwork(), 1, ()))
    monkeypatch.setattr(discovery, "find_links", lambda *names, **options: bench.links)
    for name, opened in (
        ("open_group_socket", bench.groups),
        ("open_query_socket", bench.queriers),
        ("open_unicast_socket", bench.unicast),
    ):
        monkeypatch.setattr(discovery, name, lambda bound, opened=opened: opened.append(FakeSocket()) or opened[-1])
    async with open_tasks(bench.daemon.engine.guard) as tasks:
        tasks.start(bench.daemon.run)
        await trio.sleep(0.001)
        settings = SimpleNamespace(config=Config(discovery=DiscoverySection(cluster="app")))
        bench.driver = discovery.MdnsDriver(bench.daemon.engine, settings, tasks)
        tasks.start(bench.driver.run_timers)
        await trio.sleep(0.001)
        tasks.start(bench.driver.watch_interfaces)
        await trio.sleep(0.2)
        yield bench
        tasks.cancel_scope.cancel()
    assert "internal error" not in bench.daemon.engine.counters


@in_virtual_time
async def test_a_node_announces_itself_queries_responds_and_withdraws(monkeypatch, caplog):
    async with a_driver(monkeypatch) as bench:
        (group,), (querier,) = bench.groups, bench.queriers
        ((announcement, to), shared), ((query, query_to),) = group.sent, querier.sent
        assert shared == (query, GROUP)
        assert (announcement.response, query.response, to, query_to) == (True, False, GROUP, GROUP)
        await group.deliver(encode(replace(query, id=7)), ("127.0.0.2", 40000))
        assert ("127.0.0.2", 40000) in [to for _, to in group.sent]
        await trio.sleep_until(2.5)
        querier.sent.clear()
        for send_query in (False, True):
            assert bench.driver.report(send_query)["Links"] == [{"Family": "ipv4", "Interface": "eth0", "Trouble": ""}]
            assert len(querier.sent) == send_query
        bench.driver.withdraw()
        await group.deliver(encode(replace(query, id=8)), ("127.0.0.2", 40000))
        await trio.sleep(1.0)  # The third announcement would be due.
        assert {record.ttl for record in group.sent[-1][0].records} == {0}
    assert [record for record in caplog.records if record.levelname == "WARNING"] == []


@pytest.mark.parametrize(("refuses", "status", "has_failures"), [(True, "failed", True), (False, "joining", False)])
@in_virtual_time
async def test_a_discovered_node_is_joined_until_discovery_ends(monkeypatch, refuses, status, has_failures):
    async with a_driver(monkeypatch) as bench:
        bench.daemon.network.refuses = refuses
        await bench.groups[0].deliver(
            ServiceRecords("app", "bea", ("127.0.0.2", 7950)).announcement(), ("127.0.0.3", 5353)
        )
        await trio.sleep(0.1)
        (seen,) = bench.driver.report(False)["Seen"]
        assert (seen["Addr"][-4:], seen["Port"], seen["Source"]) == (bytes([127, 0, 0, 2]), 7950, "127.0.0.3")
        assert (seen["Status"], bool(seen["Failures"])) == (status, has_failures)
        rejoiner = bench.daemon.engine.node.rejoiner
        assert [*rejoiner.searched_addresses()] == [("127.0.0.2", 7950)]
        bench.driver.withdraw()
        assert not rejoiner.searched_addresses()


@pytest.mark.parametrize(("bound", "has_ipv6"), [("::", True), ("0.0.0.0", False)])
@in_virtual_time
async def test_the_families_of_peers_follow_the_bound_address_and_not_the_advertised_one(bound, has_ipv6):
    node = SimpleNamespace(address=("127.0.0.1", 7946), name="n1")
    engine = SimpleNamespace(node=node, port=SimpleNamespace(address=(bound, 7946)), count=print)
    settings = SimpleNamespace(config=Config(discovery=DiscoverySection(cluster="app")))
    assert (True in discovery.MdnsDriver(engine, settings, None).machine._families) is has_ipv6


@in_virtual_time
async def test_scans_follow_the_interfaces_and_the_address_of_the_node(monkeypatch):
    async with a_driver(monkeypatch) as bench:
        bench.daemon.engine.on_address_changed(bytes([127, 0, 0, 7]), 7946)
        await trio.sleep_until(16.0)
        assert bench.driver.machine.service.address == ("127.0.0.7", 7946) and len(bench.groups) == 1
        bench.links = [replace(ETH0, index=3)]
        await trio.sleep(discovery.SCAN_PAUSE_MAX_S)
        assert [sock.fileno() >= 0 for sock in bench.groups + bench.queriers] == [False, True, False, True]


@in_virtual_time
async def test_the_error_of_a_link_lasts_until_a_packet_is_sent(monkeypatch):
    async with a_driver(monkeypatch) as bench:
        failures = []
        for error in (BlockingIOError(), OSError("down"), None):
            bench.groups[0].error = bench.queriers[0].error = error
            await trio.sleep(1.5)
            bench.driver.report(send_query=True)
            failures.append(bench.driver.failure())
        assert failures == ["", "eth0: down", ""]


@in_virtual_time
async def test_discovery_fails_only_if_no_link_works_and_a_lost_link_leaves_the_others_open(monkeypatch):
    async with a_driver(monkeypatch) as bench:
        bench.links = [ETH0, replace(ETH0, link=Link("eth1", False, (ip_network("10.0.0.0/8"),)), index=3)]
        await trio.sleep(1.0)
        for number, failure in ((1, ""), (0, "eth0: error 0")):
            bench.groups[number].error = bench.queriers[number].error = OSError(f"error {number}")
            await trio.sleep(1.5)
            links = bench.driver.report(send_query=True)["Links"]
            assert bench.driver.failure() == failure
        assert {link["Interface"]: link["Trouble"] for link in links} == {"eth0": "error 0", "eth1": "error 1"}
        del bench.links[0]
        await trio.sleep(discovery.SCAN_PAUSE_MAX_S)
        assert [sock.fileno() >= 0 for sock in bench.groups] == [False, True]


@in_virtual_time
async def test_unicast_responses_to_the_mdns_port_are_received_only_just_after_a_query(monkeypatch):
    async with a_driver(monkeypatch) as bench:
        (sock,) = bench.unicast
        await sock.deliver(ServiceRecords("app", "bea", ("127.0.0.2", 7950)).announcement(), ("127.0.0.2", 5353))
        assert [peer["Name"] for peer in bench.driver.report(False)["Seen"]] == ["bea"]
        await trio.sleep(discovery.UNICAST_WAIT_S)
        assert sock.fileno() < 0
