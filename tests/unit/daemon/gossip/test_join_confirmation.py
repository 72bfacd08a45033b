"""Joins that succeed only when a member of the joined cluster lists this node, in virtual time."""

from __future__ import annotations

from functools import partial
from types import SimpleNamespace
from typing import Any

import pytest
import trio

from gossipd.core.addresses import pack_ip
from gossipd.core.commands import CheckPaths, Command, Join, PathResult, PathTest
from gossipd.core.effects import Reply
from gossipd.core.swim.table import ALIVE, DEAD, LEFT, SUSPECT
from gossipd.core.wire.messages import PushPullEntry
from gossipd.daemon.gossip.join_confirmation import CONFIRM_S, Confirmation
from gossipd.daemon.lifecycle import Lifecycle
from gossipd.daemon.net.contacts import Contact
from tests.support.virtual import in_virtual_time
from tests.unit.daemon.test_invitations import Machine, machines, started

CHECK_S = 2.0


async def join(machine: Machine, host: str, confirm: bool = True) -> Any:
    """Return the number of nodes that were contacted, or the error."""
    return await machine.ask(partial(machine.joiner.join, own_client=True, confirm=confirm), [host], False)


def advertise(machine: Machine, host: str) -> None:
    machine.engine.on_address_changed(pack_ip(host), 7946)


@in_virtual_time
async def test_a_healthy_join_is_confirmed_at_once():
    async with started(2) as (one, two):
        began = trio.current_time()
        assert await join(two, "127.0.0.1") == 1 and one.sees()["n2"] == "alive"
        assert trio.current_time() - began < 0.2


@in_virtual_time
async def test_a_node_that_cannot_be_reached_fails_only_if_it_asks_for_confirmation():
    async with started(2) as (_, two):
        advertise(two, "127.0.0.9")
        assert await join(two, "127.0.0.1", confirm=False) == 1
        began = trio.current_time()
        error = await join(two, "127.0.0.1")
        assert error.startswith("n1 has not reached this node at its advertised address 127.0.0.9:7946")
        assert "network.advertise" in error and CONFIRM_S <= trio.current_time() - began < CONFIRM_S + 2 * CHECK_S


@in_virtual_time
async def test_a_peer_that_advertises_a_wrong_address_is_named():
    async with started(2) as (one, two):
        advertise(one, "127.0.0.9")
        error = await join(two, "127.0.0.1")
        assert error.startswith("this machine cannot reach n1 at its advertised address 127.0.0.9:7946. On n1,")


@in_virtual_time
async def test_members_of_the_former_cluster_do_not_confirm_a_join():
    async with started(3) as (one, two, three):
        assert await join(two, "127.0.0.3") == 1
        one.port.send = lambda data, to: ""  # type: ignore[method-assign]
        assert "n1" in await join(two, "127.0.0.1") and three.sees()["n2"] == "alive"


@in_virtual_time
async def test_a_name_that_is_taken_is_reported():
    async with machines() as start:
        _, two, namesake = start(1), start(2), start(3, name="n2")
        await trio.sleep(1)
        assert await join(two, "127.0.0.1") == 1
        error = await join(namesake, "127.0.0.1")
        assert error.startswith("the cluster lists n2 at 127.0.0.2:7946, not at 127.0.0.3:7946")


@in_virtual_time
async def test_the_wait_begins_again_only_after_the_first_move():
    async with started(2) as (_, two), trio.open_nursery() as nursery:

        async def keep_moving() -> None:
            for number in range(10, 40):
                advertise(two, f"127.0.0.{number}")
                await trio.sleep(CONFIRM_S / 2)

        nursery.start_soon(keep_moving)
        await trio.sleep(0.1)
        began = trio.current_time()
        assert isinstance(await join(two, "127.0.0.1"), str)
        assert 1.5 * CONFIRM_S - 0.1 <= trio.current_time() - began < 1.5 * CONFIRM_S + 3 * CHECK_S
        nursery.cancel_scope.cancel()


# with scripted replies


def at(number: int) -> tuple[str, int]:
    return f"10.0.0.{number}", 7946


def entry(number: int, state: int = ALIVE, name: str = "") -> PushPullEntry:
    return PushPullEntry(name or f"n{number}", pack_ip(at(number)[0]), 7946, b"", 1, state, b"")


def result(number: int, passed: str = "ping", lists: bool = False, seen_from: str = "") -> PathResult:
    tests = tuple(PathTest(test, test == passed, "") for test in ("ping", "tcp"))
    return PathResult(f"n{number}", at(number), tests, lists, seen_from)


class Joiner:
    """The engine of n9, which joins through n1 to n5 and knew n6 before. Each check of the paths yields `results`."""

    def __init__(self, *results: PathResult, probe_interval_s: float = 0.5) -> None:
        self.results = list(results)
        self.left: set[str] = set()
        self.node = SimpleNamespace(
            name="n9",
            address=at(9),
            live_addresses=lambda: {at(6)},
            member=lambda name: SimpleNamespace(status="left" if name in self.left else "alive"),
            config=SimpleNamespace(swim=SimpleNamespace(probe_interval_s=probe_interval_s)),
        )
        self.life = Lifecycle()
        self.commands: list[Command] = []
        self.confirmation = Confirmation(self, [at(number) for number in range(1, 6)])

    def hears(self, peer: int, *entries: PushPullEntry, dialled: bool = True) -> None:
        self.confirmation.on_contact(Contact("", at(peer), dialled, list(entries)))

    async def run_command(self, command: Command) -> Reply:
        self.commands.append(command)
        return Reply(1, self.results)


@pytest.mark.parametrize(
    ("own", "is_listed"),
    [
        (entry(9), True),
        (entry(9, SUSPECT), True),
        (entry(9, DEAD), False),
        (entry(9, LEFT), False),
        (entry(8, name="n9"), False),
        (PushPullEntry("n9", pack_ip("10.0.0.9"), 7947, b"", 1, ALIVE, b""), False),
    ],
)
@in_virtual_time
async def test_a_node_is_listed_if_the_latest_list_has_it_running_at_its_address(own, is_listed):
    joiner = Joiner()
    joiner.hears(1, entry(1), entry(9))
    joiner.hears(1, entry(1), entry(2, DEAD), own)
    assert joiner.confirmation.is_listed is is_listed


@in_virtual_time
async def test_only_running_members_in_the_reply_of_a_dialled_peer_count():
    joiner = Joiner(result(1, lists=True))
    joiner.hears(1, entry(1), dialled=False)
    joiner.hears(7, entry(7))
    joiner.hears(1, entry(9), entry(2, DEAD), entry(3, LEFT), PushPullEntry("n4", b"bad", 7946, b"", 1, ALIVE, b""))
    assert (await joiner.confirmation.failure()).startswith("only a node with this node's name responded")


@in_virtual_time
async def test_a_few_witnesses_are_asked_at_a_slowing_pace_and_a_few_peers_are_joined_again():
    joiner = Joiner(result(2))
    joiner.left = {"n3"}
    joiner.hears(1, entry(9))
    for peer in (2, 2, 3, 4, 5):
        joiner.hears(peer, entry(6), entry(7, SUSPECT), entry(peer))
    await joiner.confirmation.failure()
    check, rejoin = CheckPaths(("n2", "n4", "n7")), Join([at(2), at(3), at(4)], replay=True, intent=False)
    assert joiner.commands[:9] == [CheckPaths(("n2",)), *[check] * 7, rejoin]
    assert joiner.commands.count(rejoin) == 2


@pytest.mark.parametrize(("probe_interval_s", "ends_at"), [(0.5, 100 + CONFIRM_S), (2.0, 100 + 2 * CONFIRM_S)])
@in_virtual_time
async def test_the_wait_counts_from_the_first_reply_and_grows_with_the_probe_interval(probe_interval_s, ends_at):
    joiner = Joiner(result(1), probe_interval_s=probe_interval_s)
    for pause_s in (100, 3):
        await trio.sleep(pause_s)
        joiner.hears(1, entry(1))
    assert await joiner.confirmation.failure()
    assert trio.current_time() == pytest.approx(ends_at, abs=0.5)


NOT_REACHED = "n1 has not reached this node at its advertised address 10.0.0.9:7946"
CANNOT_REACH = "this machine cannot reach n{0} at its advertised address 10.0.0.{0}:7946"


@pytest.mark.parametrize(
    ("results", "finding"),
    [
        ([result(2), result(1, "tcp", lists=True)], ""),
        ([result(1), result(6, lists=True)], NOT_REACHED),
        ([result(2, passed=""), result(1, seen_from="10.0.0.9")], NOT_REACHED),
        ([result(1, seen_from="192.0.2.1")], f"{NOT_REACHED}, and sees its packets come from 192.0.2.1"),
        ([result(1, "tcp")], f"{NOT_REACHED}, and no UDP packets arrive from 10.0.0.1:7946"),
        ([result(1), result(2, "tcp")], NOT_REACHED),
        ([result(2, passed="", lists=True), result(1, passed="")], CANNOT_REACH.format(2)),
        ([], CANNOT_REACH.format(1)),
    ],
)
@in_virtual_time
async def test_a_daemon_that_stops_reports_the_finding_of_one_check(results, finding):
    joiner = Joiner(*results)
    joiner.hears(1, entry(1), entry(2), entry(9))
    joiner.life.stop()
    assert (await joiner.confirmation.failure()).partition(". ")[0] == finding
    assert len(joiner.commands) == 1


@in_virtual_time
async def test_a_node_is_listed_at_an_ipv6_address_too():
    joiner = Joiner()
    joiner.node.address = ("fd00::9", 7946)
    joiner.hears(1, entry(1), PushPullEntry("n9", pack_ip("fd00::9"), 7946, b"", 1, ALIVE, b""))
    assert joiner.confirmation.is_listed


@in_virtual_time
async def test_another_port_of_the_same_host_is_neither_the_peer_nor_this_node():
    joiner = Joiner(result(1, lists=True))
    joiner.node.address = ("10.0.0.9", 7950)
    joiner.hears(1, entry(1), entry(9))
    joiner.confirmation.on_contact(Contact("", ("10.0.0.1", 7947), True, [entry(1)]))
    joiner.life.stop()
    assert (await joiner.confirmation.failure()).startswith(
        "the cluster lists n9 at 10.0.0.9:7946, not at 10.0.0.9:7950"
    )


@pytest.mark.parametrize("state", [ALIVE, DEAD])
@in_virtual_time
async def test_only_the_name_of_a_failed_member_is_worth_waiting_for(state):
    joiner = Joiner(result(1))
    joiner.hears(1, entry(1), entry(8, state, name="n9"))
    assert (await joiner.confirmation.failure()).endswith("try again later") is (state == DEAD)


@in_virtual_time
async def test_the_advice_names_the_port_of_the_side_that_is_not_reached():
    for passed, advice in (("ping", "Open or forward port 7950 "), ("", "On n1, open port 7946 ")):
        joiner = Joiner(result(1, passed))
        joiner.node.address = ("10.0.0.9", 7950)
        joiner.hears(1, entry(1))
        joiner.life.stop()
        assert advice in await joiner.confirmation.failure()
