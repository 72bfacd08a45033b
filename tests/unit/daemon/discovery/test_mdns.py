"""mDNS discovery with real daemons and sockets on loopback. Tests across a network are in tests/processes."""

from __future__ import annotations

import os
import time
from contextlib import asynccontextmanager
from dataclasses import replace
from types import SimpleNamespace

import pytest
import trio

from gossipd.client.blocking import Client
from gossipd.config.schema import Config, DiscoverySection, NetworkSection, NodeSection, RpcSection
from gossipd.daemon import app
from gossipd.daemon.discovery import links
from gossipd.daemon.discovery import mdns as discovery
from gossipd.daemon.discovery.links import find_links
from gossipd.daemon.discovery.mdns import OpenLink, gossip_families
from gossipd.daemon.frontend import Frontend
from tests.support import virtual
from tests.support.virtual import in_real_time
from tests.unit.daemon.rpc.fakes import NoLog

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
    ("alive", "draw", "delay_s"), [(0, 0.5, 0.0), (1, 0.0, 1.0), (40, 0.5, 3.0), (5000, 0.5, 16.0)]
)
def test_the_delay_before_joining_a_discovered_node_grows_with_the_cluster(monkeypatch, alive, draw, delay_s):
    delays = []
    node = SimpleNamespace(
        name="ann",
        address=("127.0.0.1", 7946),
        failed=lambda: ["bea", "cal"],
        member_count=lambda: alive + 3,
        rejoiner=SimpleNamespace(offer=lambda source, addresses, delay_s: delays.append(delay_s)),
    )
    engine = SimpleNamespace(node=node, port=node, count=[].append, run_in_core=lambda step: step())
    monkeypatch.setattr(discovery, "Random", lambda: SimpleNamespace(random=lambda: draw))
    driver = discovery.MdnsDriver(engine, SimpleNamespace(config=Config(discovery=LO)), tasks=None)
    driver.offer_addresses([("127.0.0.2", 7946)])
    assert delays == [delay_s]
