"""How a node follows the addresses of a fake machine. address/test_advertise.py covers the detection itself."""

from __future__ import annotations

import logging
from contextlib import asynccontextmanager
from types import SimpleNamespace

import pytest
import trio

from gossipd.config.daemon_settings import NetworkSection
from gossipd.config.schema import Config
from gossipd.core.guard import Guard
from gossipd.daemon.address import watcher as watcher_module
from gossipd.daemon.address.advertise import Advertised
from gossipd.errors import GossipdError
from tests.support.virtual import in_virtual_time

FIRST, SECOND, THIRD, BRIDGE = "10.0.0.1", "10.0.0.2", "10.0.0.3", "172.17.0.1"


class Machine:
    """A machine and its engine, whose node starts at FIRST. Only `unrouted` addresses lack a default route."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch, bound: str = "0.0.0.0", **network: str) -> None:
        self.ips, self.moves, self.error = [FIRST], [], None
        self.node, self.port = SimpleNamespace(address=(FIRST, 7946)), SimpleNamespace(address=(bound, 7946))
        self.members: set[tuple[str, int]] = set()
        self.node.live_addresses = lambda: self.members
        self.node.name, self.node.is_confirmed, self.node.members = "me", False, list
        self.node.departures = SimpleNamespace(searched={})
        self.unrouted = {BRIDGE}
        self.has_address = trio.Event()
        self.has_address.set()
        self.watcher = watcher_module.AddressWatcher(self, Config(network=NetworkSection(**network)), self.rebind)
        monkeypatch.setattr(watcher_module, "is_local_ip", lambda ip: ip in self.ips)
        monkeypatch.setattr(watcher_module, "own_hosts", lambda: set(self.ips))
        monkeypatch.setattr(watcher_module, "default_route_sources", lambda: set(self.ips) - self.unrouted)
        monkeypatch.setattr(watcher_module, "advertised_address", self.detect)

    def detect(self, config, bound):
        return Advertised((self.ips[0], 7946), "the first", is_makeshift=self.ips[0] == BRIDGE) if self.ips else None

    def rebind(self, address) -> None:
        if self.error:
            raise self.error
        self.port.address = address

    def on_address_changed(self, packed: bytes, port: int) -> None:
        self.node.address = ".".join(map(str, packed[-4:])), port
        self.moves.append((self.node.address[0], len(packed)))

    async def has(self, *ips: str) -> None:
        """Change the machine's addresses and wait for two polls."""
        self.ips = ips
        await trio.sleep(2)

    @asynccontextmanager
    async def watched(self):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self.watcher.run)
            await trio.sleep(0.5)
            yield self
            nursery.cancel_scope.cancel()


@in_virtual_time
async def test_a_node_leaves_a_fallback_address_for_one_with_a_route_and_then_stays(monkeypatch, caplog):
    caplog.set_level(logging.INFO, "gossipd")
    async with Machine(monkeypatch).watched() as machine:
        for ips in ((SECOND, FIRST), (BRIDGE,), (SECOND, BRIDGE), (FIRST, SECOND)):
            await machine.has(*ips)
    assert machine.moves == [(BRIDGE, 16), (SECOND, 16)]
    assert machine.port.address == ("0.0.0.0", 7946)
    assert caplog.messages[0] == f"this node's address changed to {BRIDGE}:7946 (was {FIRST}:7946): the first"


@in_virtual_time
async def test_a_lost_address_is_logged_once_and_announced_again_when_it_returns(monkeypatch, caplog):
    async with Machine(monkeypatch).watched() as machine:
        await machine.has()
        assert machine.watcher.waiting_for == "a network address"
        assert [trouble.reason for trouble in machine.watcher.troubles(5.0)] == ["waiting for a network address"]
        await machine.has(FIRST)
    assert (machine.watcher.waiting_for, machine.moves) == ("", [(FIRST, 16)])
    assert [record.levelno for record in caplog.records].count(logging.WARNING) == 1
    assert caplog.text.count("waiting for a network address") == 1


@pytest.mark.parametrize(
    ("error", "waiting_for"), [(GossipdError("in use"), "a network address: in use"), (OSError("no descriptors"), "")]
)
@in_virtual_time
async def test_the_node_moves_only_when_its_sockets_have_moved(monkeypatch, error, waiting_for):
    async with Machine(monkeypatch, bound=FIRST).watched() as machine:
        machine.error = error
        await machine.has(SECOND)
        assert (machine.watcher.waiting_for, machine.moves) == (waiting_for, [])
        machine.error = None
        await machine.has(SECOND)
    assert (machine.port.address, machine.moves) == ((SECOND, 7946), [(SECOND, 4)])


@pytest.mark.parametrize("has_members", [False, True])
@in_virtual_time
async def test_a_makeshift_address_is_given_up_for_a_better_one_unless_members_use_it(monkeypatch, has_members):
    machine = Machine(monkeypatch)
    machine.ips = []
    async with machine.watched():
        await machine.has(BRIDGE)
        machine.members = {("172.17.0.2", 7946)} if has_members else set()
        await machine.has(FIRST, BRIDGE)
    assert [host for host, _ in machine.moves] == ([BRIDGE] if has_members else [BRIDGE, FIRST])


@pytest.mark.parametrize(("bound", "setting"), [("0.0.0.0", "advertise"), (FIRST, "bind")])
@in_virtual_time
async def test_a_configured_address_is_a_trouble_while_the_machine_has_lost_it(monkeypatch, bound, setting):
    async with Machine(monkeypatch, bound, **{setting: FIRST}).watched() as machine:
        await machine.has(SECOND)
        [trouble] = machine.watcher.troubles(5.0)
        assert (trouble.cause, trouble.members) == ("address", ())
        assert trouble.reason == f"no longer has the address {FIRST}, which network.{setting} names"
        await machine.has(FIRST)
        assert (machine.watcher.troubles(6.0), machine.moves) == ([], [])


@in_virtual_time
async def test_a_configured_address_that_the_machine_never_had_is_no_trouble(monkeypatch):
    machine = Machine(monkeypatch, advertise=FIRST)
    machine.ips = [SECOND]
    async with machine.watched():
        assert machine.watcher.troubles(5.0) == []


@pytest.mark.parametrize(("is_confirmed", "moves"), [(False, [SECOND]), (True, [])])
@in_virtual_time
async def test_the_snapshots_address_is_resumed_unless_members_reach_the_new_one(monkeypatch, is_confirmed, moves):
    machine = Machine(monkeypatch)
    machine.watcher = watcher_module.AddressWatcher(machine, Config(), machine.rebind, former_host=SECOND)
    machine.node.is_confirmed = is_confirmed
    monkeypatch.setattr(watcher_module, "resumed_address", lambda *arguments: Advertised((SECOND, 7946), "known"))
    async with machine.watched():
        machine.node.is_confirmed = False
        await machine.has(FIRST, SECOND)
    assert [host for host, _ in machine.moves] == moves


@pytest.mark.parametrize(
    ("steps", "moves"),
    [
        ([([SECOND], []), ([FIRST, SECOND], [])], [SECOND]),
        ([([SECOND], [SECOND]), ([THIRD, SECOND], [THIRD, SECOND]), ([FIRST, SECOND], [SECOND])], [SECOND, FIRST]),
        ([([SECOND], [SECOND]), ([SECOND], []), ([FIRST, SECOND], [])], [SECOND]),
        ([([BRIDGE], [BRIDGE]), ([THIRD, BRIDGE], [THIRD]), ([FIRST, THIRD], [THIRD])], [BRIDGE, THIRD]),
    ],
    ids=["routed", "unrouted", "routed later", "chosen as an improvement"],
)
@in_virtual_time
async def test_only_an_unrouted_substitute_for_a_lost_address_is_left_for_a_routed_one(monkeypatch, steps, moves):
    async with Machine(monkeypatch).watched() as machine:
        for ips, unrouted in steps:
            machine.unrouted = set(unrouted)
            await machine.has(*ips)
    assert [host for host, _ in machine.moves] == moves


@in_virtual_time
async def test_a_makeshift_address_stays_for_good_once_it_has_lost_its_drawback(monkeypatch):
    machine = Machine(monkeypatch)
    machine.watcher = watcher_module.AddressWatcher(
        machine, Config(), machine.rebind, Advertised((FIRST, 7946), "no carrier", is_makeshift=True)
    )
    machine.ips, machine.unrouted = [BRIDGE, FIRST], set()
    async with machine.watched():
        assert machine.watcher.origin == "no carrier"
        await machine.has(FIRST, BRIDGE)
        await machine.has(SECOND, FIRST)
    assert (machine.moves, machine.watcher.origin) == ([], "the first")


@pytest.mark.parametrize(
    ("leads_to_members", "moves"), [(True, [SECOND, FIRST] * 2 + [SECOND]), (False, [SECOND, FIRST])]
)
@in_virtual_time
async def test_a_node_returns_to_where_it_settled_if_that_still_leads_to_members(monkeypatch, leads_to_members, moves):
    home, asked = Advertised((SECOND, 7946), "known"), []

    def resumed_address(config, bound, host, members):
        asked.append((host, members))
        return home if leads_to_members else None

    monkeypatch.setattr(watcher_module, "resumed_address", resumed_address)
    me, alive, lost = (
        SimpleNamespace(name=name, address=(f"10.0.1.{len(name)}", 1)) for name in ("me", "alive", "lost")
    )
    async with Machine(monkeypatch).watched() as machine:
        machine.node.is_confirmed, machine.node.members = True, lambda: [me, alive]
        machine.node.departures.searched["lost"] = lost
        machine.watcher.settle_at(home)
        assert machine.watcher.origin == "known"
        for _ in range(2):
            await machine.has(FIRST)
            assert machine.node.address[0] == FIRST
            await machine.has(FIRST, SECOND)
    assert [host for host, _ in machine.moves] == moves
    assert asked == [(SECOND, [alive.address, lost.address])] * (2 if leads_to_members else 1)


@in_virtual_time
async def test_a_node_that_starts_at_the_snapshots_address_returns_there_after_an_outage(monkeypatch):
    machine = Machine(monkeypatch)
    machine.watcher = watcher_module.AddressWatcher(machine, Config(), machine.rebind, former_host=FIRST)
    machine.node.is_confirmed = True
    monkeypatch.setattr(watcher_module, "resumed_address", lambda *arguments: Advertised((FIRST, 7946), "known"))
    async with machine.watched():
        for ips in ((), (SECOND,), (SECOND, FIRST)):
            await machine.has(*ips)
    assert [host for host, _ in machine.moves] == [SECOND, FIRST]


@in_virtual_time
async def test_other_work_runs_after_each_poll_and_its_bugs_do_not_end_the_polls(monkeypatch):
    machine, times = Machine(monkeypatch), []
    machine.guard = Guard(lambda error: times.append(trio.current_time()))
    with trio.move_on_after(2.5):
        await machine.watcher.run(lambda: 1 / 0)
    assert times == [0, 1, 2]


@pytest.mark.parametrize(
    ("host", "scope", "interface", "settings"),
    [(FIRST, "", "eth0", ["interface"]), ("fe80::1", "%2", "", ["bind"]), ("127.0.0.2", "", "", [])],
)
@in_virtual_time
async def test_a_lost_bind_address_is_blamed_on_its_setting_unless_it_is_loopback(
    monkeypatch, host, scope, interface, settings
):
    machine = Machine(monkeypatch, host + scope, bind=host, interface=interface)
    machine.ips = [host]
    async with machine.watched():
        await machine.has()
    assert [trouble.reason for trouble in machine.watcher.troubles(5.0)] == [
        f"no longer has the address {host}, which network.{setting} names" for setting in settings
    ]


@in_virtual_time
async def test_a_configured_address_is_not_called_lost_while_the_addresses_cannot_be_listed(monkeypatch):
    def no_descriptor():
        raise OSError("no descriptors")

    async with Machine(monkeypatch, advertise=FIRST).watched() as machine:
        monkeypatch.setattr(watcher_module, "own_hosts", no_descriptor)
        assert machine.watcher.troubles(5.0) == []


@in_virtual_time
async def test_the_sockets_keep_their_own_port_when_another_one_is_advertised(monkeypatch):
    machine = Machine(monkeypatch, bound=FIRST)
    machine.watcher.settle_at(Advertised((SECOND, 80), "known"))
    assert (machine.port.address, machine.node.address) == ((SECOND, 7946), (SECOND, 80))


@in_virtual_time
async def test_different_bound_and_advertised_addresses_are_lost_separately(monkeypatch):
    machine = Machine(monkeypatch, SECOND, bind=SECOND, advertise=FIRST)
    lost = "no longer has the address {}, which network.{} names".format
    advertised, bound = lost(FIRST, "advertise"), lost(SECOND, "bind")
    for machine.ips, reasons in (
        ([FIRST], []),
        ([SECOND], [advertised]),
        ([], [advertised, bound]),
        ([FIRST], [bound]),
    ):
        assert [trouble.reason for trouble in machine.watcher.troubles(5.0)] == reasons


@in_virtual_time
async def test_a_new_reason_for_waiting_is_logged_too(monkeypatch, caplog):
    async with Machine(monkeypatch, bound=FIRST).watched() as machine:
        machine.error = GossipdError("in use")
        await machine.has()
        await machine.has(SECOND)
    reasons = [message.partition("waiting for ")[2] for message in caplog.messages]
    assert reasons == ["a network address", "a network address: in use"]
