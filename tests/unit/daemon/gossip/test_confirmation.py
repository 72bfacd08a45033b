"""Joins that succeed only when a member of the joined cluster lists this node, in virtual time."""

from __future__ import annotations

from functools import partial
from typing import Any

import trio

from gossipd.core.addresses import pack_ip
from gossipd.daemon.gossip.confirmation import CONFIRM_S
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
        _, two, namesake = start(1), start(2), start(3)
        namesake.engine.node.config.swim.name = "n2"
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
