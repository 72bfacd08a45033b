"""Nodes find each other soon after their network recovers, whatever the source of their addresses. In virtual time."""

from __future__ import annotations

from ipaddress import ip_network
from types import SimpleNamespace
from typing import Any

import pytest
import trio

from gossipd.config.daemon_settings import DiscoverySection
from gossipd.config.schema import Config
from gossipd.core.addresses import Address
from gossipd.core.mdns.links import Link
from gossipd.core.serf.snapshot.restored_state import RestoredState
from gossipd.daemon.discovery.mdns import MdnsDriver
from tests.support.memory import MemoryNetwork
from tests.support.serf import broken
from tests.support.virtual import in_virtual_time
from tests.unit.daemon.test_cluster import Daemon, seconds_until

NODES = 8
ADDRESSES = [f"127.0.0.{number}" for number in range(1, 1 + NODES)]
CUT_OFF = {host: number for number, host in enumerate(ADDRESSES, 1)}  # Each host is in a partition of its own.
LINK = Link("eth0", False, (ip_network("127.0.0.0/8"),))


@pytest.fixture(autouse=True)
def another_responder_has_the_mdns_port(monkeypatch):
    def refuse(bound):
        raise OSError("in use")

    monkeypatch.setattr("gossipd.daemon.discovery.mdns.open_unicast_socket", refuse)


class Lan:
    """Stands in for the mDNS sockets of all daemons. A packet reaches the daemons that `network` connects to its
    sender.
    """

    def __init__(self, network: MemoryNetwork) -> None:
        self.network = network
        self.drivers: dict[Address, MdnsDriver] = {}

    async def run(self, daemon: Daemon) -> None:
        async with trio.open_nursery() as nursery:
            settings: Any = SimpleNamespace(config=Config(discovery=DiscoverySection(cluster="app")))
            self.drivers[daemon.address] = driver = MdnsDriver(daemon.engine, settings, nursery)
            sockets: Any = SimpleNamespace(
                bound=None,
                send_query=lambda data, shared: self.query(daemon.address, data, shared),
                send_response=lambda data, to: self.send(daemon.address, 5353, data, to),
            )
            driver._open_links[LINK] = sockets, trio.CancelScope()
            driver.machine.set_links([LINK], trio.current_time())
            await driver.run_timers()

    def query(self, source: Address, data: bytes, shared: bool) -> None:
        for port in (5353, 40000) if shared else (40000,):
            self.send(source, port, data, None)

    def send(self, source: Address, port: int, data: bytes, to: Address | None) -> None:
        for address, driver in tuple(self.drivers.items()):
            if self.network.reaches(source, address) and (to is None or to[0] == address[0]):
                driver._receive_packet(data, (source[0], port), LINK, to is None)


async def keep_joining(daemon: Daemon) -> None:
    """Repeat a join command every second until it succeeds, as an administrator would."""
    while not (await daemon.joiner.join_once(ADDRESSES[:1], False))[0]:
        await trio.sleep(1.0)


@pytest.mark.slow
@pytest.mark.parametrize("cut_off_s", [0.0, 25.0])
@pytest.mark.parametrize("origin, limit_s", [("command", 13.0), ("seeds", 2.0), ("snapshot", 2.0), ("discovery", 40.0)])
@in_virtual_time
async def test_all_find_each_other_soon_after_their_network_works(origin, limit_s, cut_off_s):
    network = MemoryNetwork(refuses=False, groups=CUT_OFF if cut_off_s else {})
    lan = Lan(network)
    known = {f"n{number}": f"{host}:7946" for number, host in enumerate(ADDRESSES, 1)}
    daemons = [
        Daemon(
            network,
            number,
            tuple(ADDRESSES) if origin == "seeds" else (),
            restored=RestoredState(known) if origin == "snapshot" else None,
        )
        for number in range(1, 1 + NODES)
    ]
    async with trio.open_nursery() as nursery:
        for daemon in daemons:
            nursery.start_soon(daemon.run)
        await trio.sleep(0.001)
        for daemon in daemons:
            if origin == "discovery":
                nursery.start_soon(lan.run, daemon)
            if origin == "command" and daemon is not daemons[0]:
                nursery.start_soon(keep_joining, daemon)
        await trio.sleep(cut_off_s)
        assert not cut_off_s or all(len(daemon.sees()) == 1 for daemon in daemons)
        network.groups = {}
        together = dict.fromkeys(known, "alive")
        assert await seconds_until(lambda: all(daemon.sees() == together for daemon in daemons)) < limit_s
        nursery.cancel_scope.cancel()


@in_virtual_time
async def test_a_discovered_address_does_not_cause_a_scan_of_all_members(monkeypatch):
    """With 5000 members that takes 13 ms, and any host on the link can send 100 packets a second."""
    daemon = Daemon(MemoryNetwork(), 1, ())
    lan = Lan(daemon.network)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(daemon.run)
        await trio.sleep(0.001)
        nursery.start_soon(lan.run, daemon)
        await trio.sleep(1.0)
        monkeypatch.setattr("gossipd.core.node.Node.live_addresses", broken)
        driver = lan.drivers[daemon.address]
        driver.offer_addresses([("127.0.0.9", 7946)])
        assert [*driver._discovered.addresses] == [("127.0.0.9", 7946)]
        nursery.cancel_scope.cancel()
