"""When a node gives up an address that it chose itself. tests/processes has the same with real networks."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import asynccontextmanager, contextmanager
from types import SimpleNamespace

import pytest
import trio

from gossipd.config.daemon_settings import NetworkSection
from gossipd.config.schema import Config
from gossipd.core.addresses import pack_ip
from gossipd.core.commands import CheckPaths, Command, Join, PathResult, PathTest
from gossipd.core.effects import Reply
from gossipd.core.swim.table import ALIVE, DEAD, LEFT, SUSPECT
from gossipd.core.wire.messages import PushPullEntry
from gossipd.daemon.address.advertise import Advertised
from gossipd.daemon.address.learning import ALTERNATIVES_MAX, BACKOFF_MAX_S, GRACE_S, REVIEW_INTERVAL_S, AddressLearner
from gossipd.daemon.net.contacts import Contact
from gossipd.model.health.troubles import Trouble, TroubleCause
from tests.support.addresses import fake_interfaces
from tests.support.virtual import in_virtual_time

CHOSEN, OTHER, PEER = "10.0.2.15", "192.168.56.2", "192.168.56.1"


class Machine:
    """The engine and the address watcher of a node at CHOSEN, on a machine that also has OTHER."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch, **network: str) -> None:
        self.addresses = [("eth0", CHOSEN), ("eth1", OTHER)]
        fake_interfaces(monkeypatch, lambda: self.addresses)
        self.members = {(PEER, 7946)}
        self.troubles: list[Trouble] = []
        self.node = SimpleNamespace(
            name="me",
            address=(CHOSEN, 7946),
            is_confirmed=False,
            knows_others=False,
            live_addresses=lambda: self.members,
            observed_hosts=lambda now: [OTHER],
            troubles=lambda foreign, now: self.troubles,
        )
        self.port = SimpleNamespace(address=("::", 7946))
        self.clock = trio.current_time
        self.reached_by = ""  # This is the name of the incoming test that passes.
        self.out_of_reach: set[tuple[str, int]] = set()
        self.listed_by: set[tuple[str, int]] = set()
        self.checks = 0
        self.commands: list[tuple[float, Command]] = []  # These are the commands since the last move.
        self.origin = ""
        self.moves: list[str] = []
        self.listener: Callable[[Contact], None] = lambda contact: None
        self.learner = AddressLearner(self, Config(network=NetworkSection(**network)), self)

    @contextmanager
    def watching_contacts(self, listener: Callable[[Contact], None]) -> Iterator[None]:
        self.listener = listener
        yield

    async def run_command(self, command: Command) -> Reply:
        self.checks += isinstance(command, CheckPaths)
        self.commands.append((trio.current_time(), command))
        results = []
        for address in self.members:
            tests = (PathTest("ping", address not in self.out_of_reach, ""), PathTest(self.reached_by, True, ""))
            results.append(PathResult("peer", address, tests, address in self.listed_by, ""))
        return Reply(1, results)

    def submit(self, command: Command, on_reply: object) -> None:
        self.commands.append((trio.current_time(), command))

    def settle_at(self, advertised: Advertised) -> None:
        self.commands, self.origin = [], advertised.origin
        self.node.address = advertised.address
        self.moves.append(advertised.address[0])

    async def is_dialled(self, at: str = OTHER, by: str = PEER, listing: str = PEER, state: int = ALIVE) -> list[str]:
        """Receive a push/pull whose list has one node at `listing`. Return all moves, after time for the checks."""
        entry = PushPullEntry("peer", pack_ip(listing), 7946, b"", 1, state, b"")
        self.listener(Contact(at, (by, 40000), dialled=False, entries=[entry]))
        await trio.sleep(2 * GRACE_S)
        return self.moves

    @asynccontextmanager
    async def running(self) -> AsyncIterator[Machine]:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self.learner.run)
            await trio.sleep(0.1)
            yield self
            nursery.cancel_scope.cancel()


@in_virtual_time
async def test_a_node_that_no_member_reaches_moves_once_and_never_back(monkeypatch):
    async with Machine(monkeypatch).running() as machine:
        assert await machine.is_dialled() == [OTHER]
        assert await machine.is_dialled(at=CHOSEN, by="10.0.2.2") == [OTHER]


@pytest.mark.parametrize(("is_confirmed", "out_of_reach"), [(False, 2), (True, 2), (True, 1)])
@in_virtual_time
async def test_an_outage_of_the_network_moves_no_node(monkeypatch, is_confirmed, out_of_reach):
    async with Machine(monkeypatch).running() as machine:
        machine.node.is_confirmed = is_confirmed
        machine.members.add(("10.0.2.99", 7946))
        machine.out_of_reach = set(sorted(machine.members)[:out_of_reach])
        machine.listener(Contact(OTHER, (PEER, 7946), dialled=True, entries=[]))
        await trio.sleep(2 * GRACE_S)
        assert machine.checks and machine.moves == []


@in_virtual_time
async def test_a_node_returns_at_once_to_the_address_at_which_the_members_know_it(monkeypatch):
    async with Machine(monkeypatch).running() as machine:
        machine.members.clear()
        entry = PushPullEntry("me", pack_ip(OTHER), 7946, b"", 1, ALIVE, b"")
        machine.listener(Contact(OTHER, (PEER, 40000), dialled=False, entries=[entry]))
        assert machine.moves == [OTHER] and not machine.checks


@pytest.mark.parametrize("test", ["incoming udp", "incoming tcp"])
@in_virtual_time
async def test_a_node_stays_if_a_member_reaches_it_within_the_grace_period(monkeypatch, test):
    async with Machine(monkeypatch).running() as machine, trio.open_nursery() as nursery:
        nursery.start_soon(machine.is_dialled)
        await trio.sleep(GRACE_S - 0.1)
        machine.reached_by = test
    assert machine.checks > 1 and machine.moves == []


@in_virtual_time
async def test_checks_back_off_while_they_find_the_address_usable(monkeypatch):
    async with Machine(monkeypatch).running() as machine:
        machine.reached_by = "incoming udp"
        for _ in range(2):
            machine.checks = 0
            began = trio.current_time()
            while trio.current_time() < began + 3 * BACKOFF_MAX_S:
                await machine.is_dialled()
        assert machine.checks == 3


@in_virtual_time
async def test_a_confirmed_node_checks_nothing_until_a_member_lists_it_as_failed(monkeypatch):
    async with Machine(monkeypatch).running() as machine:
        machine.node.is_confirmed = True
        assert await machine.is_dialled(listing=CHOSEN) == [] and machine.checks == 0
        machine.node.name = "peer"
        assert await machine.is_dialled(listing=CHOSEN, state=DEAD) == [OTHER]


@in_virtual_time
async def test_a_confirmed_node_is_checked_if_a_member_that_it_dials_no_longer_lists_it(monkeypatch):
    async with Machine(monkeypatch).running() as machine:
        machine.node.is_confirmed = True
        machine.listener(Contact(OTHER, (PEER, 7946), dialled=True, entries=[]))
        await trio.sleep(2 * GRACE_S)
        assert machine.moves == [OTHER]


@pytest.mark.parametrize("cause", [TroubleCause.ADVERTISE, TroubleCause.UNLISTED])
@pytest.mark.parametrize(("observed", "moves"), [(OTHER, [OTHER]), ("198.51.100.1", [])])
@in_virtual_time
async def test_reports_of_members_move_a_node_unless_the_address_is_translated(monkeypatch, cause, observed, moves):
    monkeypatch.setattr("gossipd.daemon.address.learning.route_source", lambda host: OTHER)
    async with Machine(monkeypatch).running() as machine:
        machine.node.observed_hosts = lambda now: [CHOSEN, "198.51.100.2", observed, "198.51.100.3"]
        machine.learner.review()
        machine.troubles = [Trouble(TroubleCause.DISK, (), 0.0, "", ""), Trouble(cause, (), 0.0, "", "")]
        for expected in ([], moves):
            machine.learner.review()
            await trio.sleep(REVIEW_INTERVAL_S + 0.1)
            assert machine.moves == expected


@pytest.mark.parametrize(("state", "moves"), [(ALIVE, [OTHER]), (SUSPECT, [OTHER]), (DEAD, []), (LEFT, [])])
@in_virtual_time
async def test_a_node_without_members_leaves_an_address_that_a_running_node_has_too(monkeypatch, state, moves):
    async with Machine(monkeypatch).running() as machine:
        machine.members = set()
        assert await machine.is_dialled(listing=CHOSEN, state=state) == moves


@pytest.mark.parametrize(("at", "by"), [("127.0.0.1", "127.0.0.1"), ("198.51.100.1", PEER), ("fe80::1%2", "fe80::2%2")])
@in_virtual_time
async def test_an_address_that_cannot_be_advertised_is_never_adopted(monkeypatch, at, by):
    async with Machine(monkeypatch).running() as machine:
        assert await machine.is_dialled(at, by) == [] and machine.checks == 0


@pytest.mark.parametrize("network", [{"advertise": CHOSEN}, {"bind": CHOSEN}, {"interface": "eth0"}], ids=str)
@in_virtual_time
async def test_a_configured_address_stays(monkeypatch, network):
    async with Machine(monkeypatch, **network).running() as machine:
        machine.members = set()
        machine.learner.on_admitted((PEER, 7946), [CHOSEN, PEER])
        assert await machine.is_dialled(listing=CHOSEN) == [] and machine.learner.alternative_hosts() == []


@in_virtual_time
async def test_only_a_node_without_members_offers_a_few_addresses_of_other_interfaces(monkeypatch):
    machine = Machine(monkeypatch)
    assert machine.learner.alternative_hosts() == []
    machine.members = set()
    machine.addresses += [("eth0", "10.5.0.1"), ("eth1", "fd00::1"), ("docker0", "172.17.0.1")]
    assert machine.learner.alternative_hosts() == [OTHER]
    machine.addresses += [(f"vlan{number}", f"10.6.{number}.1") for number in range(ALTERNATIVES_MAX)]
    assert len(machine.learner.alternative_hosts()) == ALTERNATIVES_MAX


REJOIN = Join([(PEER, 7946)], replay=True, intent=False)


def an_entry(name: str, host: str, port: int = 7946, state: int = ALIVE) -> PushPullEntry:
    return PushPullEntry(name, pack_ip(host), port, b"", 1, state, b"")


@pytest.mark.parametrize("dialled", [False, True])
@in_virtual_time
async def test_after_a_move_a_dialled_peer_is_joined_again_and_the_paths_are_tested_anew(monkeypatch, dialled):
    async with Machine(monkeypatch).running() as machine:
        began = trio.current_time()
        machine.listener(Contact(OTHER, (PEER, 7946), dialled, entries=[]))
        await trio.sleep(3 * GRACE_S)
    assert machine.origin == f"address of eth1, as seen by {PEER}; no member reached {CHOSEN}"
    expected = [(GRACE_S, REJOIN)] * dialled + [(2 * GRACE_S, CheckPaths())]
    assert [(round(at - began, 3), command) for at, command in machine.commands] == expected


@pytest.mark.parametrize(
    ("entries", "reason"),
    [
        (
            [an_entry("me", CHOSEN), an_entry("twin", CHOSEN), an_entry("peer", PEER)],
            f"another member has {CHOSEN} too",
        ),
        ([an_entry("peer", PEER), an_entry("me", OTHER)], f"the members know this node there, not at {CHOSEN}"),
        ([an_entry("peer", PEER), an_entry("me", CHOSEN), an_entry("twin", CHOSEN, port=7947)], ""),
        ([an_entry("peer", OTHER), an_entry("me", OTHER, port=7947)], ""),
    ],
)
@in_virtual_time
async def test_a_lone_node_moves_at_once_only_if_the_peers_list_disproves_its_address(monkeypatch, entries, reason):
    async with Machine(monkeypatch).running() as machine:
        machine.members = {machine.node.address}
        machine.listener(Contact(OTHER, (PEER, 7946), dialled=True, entries=entries))
        assert (machine.moves, machine.origin.partition("; ")[2]) == ([OTHER] if reason else [], reason)
        assert [command for _, command in machine.commands] == ([REJOIN] if reason else [])


@pytest.mark.parametrize(("knows_others", "moves"), [(False, [OTHER]), (True, [])])
@in_virtual_time
async def test_a_node_moves_to_where_its_first_invitee_arrives(monkeypatch, knows_others, moves):
    async with Machine(monkeypatch).running() as machine:
        machine.members, machine.node.knows_others = set(), knows_others
        machine.listener(Contact(OTHER, (PEER, 40000), dialled=False, entries=None))
        await trio.sleep(2 * GRACE_S)
    assert (machine.moves, machine.commands) == (moves, [])


@pytest.mark.parametrize(
    ("inviter", "shared", "source", "moves"),
    [
        (PEER, CHOSEN, OTHER, [OTHER]),
        (PEER, "10.0.2.16", OTHER, []),
        (PEER, CHOSEN, "", []),
        (PEER, CHOSEN, CHOSEN, []),
        (OTHER, CHOSEN, OTHER, []),
        ("127.0.0.2", CHOSEN, OTHER, []),
    ],
    ids=["shared", "not shared", "no route", "same source", "this machine", "loopback"],
)
def test_an_invitee_leaves_an_address_that_the_inviting_machine_has_too(monkeypatch, inviter, shared, source, moves):
    monkeypatch.setattr("gossipd.daemon.address.learning.route_source", {inviter: source}.get)
    machine = Machine(monkeypatch)
    machine.members = set()
    machine.learner.on_admitted((inviter, 7946), [shared, inviter])
    assert machine.moves == moves


@in_virtual_time
async def test_a_node_stays_if_one_member_lists_it(monkeypatch):
    async with Machine(monkeypatch).running() as machine:
        machine.listed_by = {("192.168.56.3", 7946)}
        machine.members |= machine.listed_by
        assert await machine.is_dialled() == [] and machine.checks == 1


@in_virtual_time
async def test_a_new_node_moves_even_if_it_reaches_only_some_members(monkeypatch):
    async with Machine(monkeypatch).running() as machine:
        machine.out_of_reach = {("10.0.2.99", 7946)}
        machine.members |= machine.out_of_reach
        assert await machine.is_dialled() == [OTHER]


@in_virtual_time
async def test_a_confirmed_node_checks_nothing_because_of_troubles_of_others(monkeypatch):
    monkeypatch.setattr("gossipd.daemon.address.learning.route_source", lambda host: OTHER)
    async with Machine(monkeypatch).running() as machine:
        machine.node.is_confirmed = True
        machine.troubles = [
            Trouble(TroubleCause.ADVERTISE, ("peer",), 0.0, "", ""),
            Trouble(TroubleCause.DISK, (), 0.0, "", ""),
        ]
        machine.learner.review()
        entries = [an_entry("me", CHOSEN), an_entry("gone", "192.168.56.3", state=DEAD)]
        machine.listener(Contact(OTHER, (PEER, 7946), dialled=True, entries=entries))
        await trio.sleep(2 * GRACE_S)
    assert (machine.checks, machine.moves) == (0, [])


@pytest.mark.parametrize("state", [SUSPECT, LEFT])
@in_virtual_time
async def test_a_confirmed_node_checks_nothing_because_a_member_lists_it_as_suspect_or_left(monkeypatch, state):
    async with Machine(monkeypatch).running() as machine:
        machine.node.is_confirmed, machine.node.name = True, "peer"
        assert await machine.is_dialled(listing=CHOSEN, state=state) == [] and machine.checks == 0


@pytest.mark.parametrize(("bound", "hosts"), [("::", [OTHER, "fd00::1"]), ("0.0.0.0", [OTHER]), (CHOSEN, [])])
def test_a_node_offers_only_addresses_at_which_its_sockets_receive(monkeypatch, bound, hosts):
    machine = Machine(monkeypatch)
    machine.members, machine.port.address = set(), (bound, 7946)
    machine.addresses.append(("eth2", "fd00::1"))
    assert machine.learner.alternative_hosts() == hosts


@pytest.mark.parametrize(("has_members", "moves"), [(False, [OTHER]), (True, [])])
def test_an_invitee_moves_only_without_members_and_then_offers_no_way_back(monkeypatch, has_members, moves):
    monkeypatch.setattr("gossipd.daemon.address.learning.route_source", lambda host: OTHER)
    machine = Machine(monkeypatch)
    machine.members = {(CHOSEN, 7946), (CHOSEN, 7947)} if has_members else set()
    machine.learner.on_admitted((PEER, 7946), [PEER, CHOSEN])
    assert (machine.moves, machine.learner.alternative_hosts()) == (moves, [])


@in_virtual_time
async def test_tests_of_an_address_that_the_node_has_left_meanwhile_move_nothing(monkeypatch):
    async with Machine(monkeypatch).running() as machine, trio.open_nursery() as nursery:
        nursery.start_soon(machine.is_dialled)
        await trio.sleep(GRACE_S / 2)
        machine.node.address = ("10.0.2.16", 7946)
    assert machine.moves == []


@in_virtual_time
async def test_a_lone_node_recognises_addresses_that_a_peer_lists_in_sixteen_bytes(monkeypatch):
    for name, host in (("twin", CHOSEN), ("me", OTHER)):
        async with Machine(monkeypatch).running() as machine:
            machine.members = set()
            entry = PushPullEntry(name, bytes(10) + b"\xff\xff" + pack_ip(host), 7946, b"", 1, ALIVE, b"")
            machine.listener(Contact(OTHER, (PEER, 40000), dialled=False, entries=[entry]))
            assert (machine.moves, machine.commands) == ([OTHER], [])


@in_virtual_time
async def test_the_pause_doubles_after_a_usable_address_but_no_other_outcome_causes_one(monkeypatch):
    async with Machine(monkeypatch).running() as machine:
        began, machine.reached_by = trio.current_time(), "incoming udp"
        machine.listener(Contact("198.51.100.1", (PEER, 7946), dialled=True, entries=[]))
        for _ in range(12):
            await trio.sleep(1)
            machine.listener(Contact(OTHER, (PEER, 7946), dialled=True, entries=[]))
    assert [at - began - 1 for at, _ in machine.commands] == pytest.approx([0, GRACE_S, 3 * GRACE_S, 7 * GRACE_S])


@pytest.mark.parametrize("local_host", ["", CHOSEN])
@in_virtual_time
async def test_a_contact_that_shows_no_other_address_does_not_displace_a_doubt(monkeypatch, local_host):
    async with Machine(monkeypatch).running() as machine:
        machine.listener(Contact(OTHER, (PEER, 7946), dialled=True, entries=[]))
        assert await machine.is_dialled(at=local_host) == [OTHER]


@in_virtual_time
async def test_a_node_keeps_its_port_and_returns_to_none_of_its_former_addresses(monkeypatch):
    async with Machine(monkeypatch).running() as machine:
        machine.members, machine.node.address = set(), (CHOSEN, 7950)
        machine.addresses.append(("eth2", "10.7.0.1"))
        for host in (OTHER, "10.7.0.1", CHOSEN, OTHER):
            machine.listener(Contact(host, (PEER, 40000), dialled=False, entries=[an_entry("me", host, port=7950)]))
    assert (machine.moves, machine.node.address) == ([OTHER, "10.7.0.1"], ("10.7.0.1", 7950))


@in_virtual_time
async def test_a_review_goes_on_past_members_whose_route_starts_at_the_advertised_address(monkeypatch):
    sources = {"10.0.2.2": CHOSEN, PEER: OTHER, "10.0.2.3": CHOSEN}
    monkeypatch.setattr("gossipd.daemon.address.learning.route_source", sources.get)
    async with Machine(monkeypatch).running() as machine:
        machine.node.live_addresses = lambda: dict.fromkeys((host, 7946) for host in sources).keys()
        machine.node.observed_hosts = lambda now: [CHOSEN, OTHER]
        machine.troubles = [Trouble(TroubleCause.ADVERTISE, (), 0.0, "", "")]
        machine.learner.review()
        await trio.sleep(2 * GRACE_S)
    assert machine.origin.startswith(f"address of eth1, as seen by {PEER};")
