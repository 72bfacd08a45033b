"""Clusters with different names stay apart, whatever address a node is given."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager

import pytest
import trio

from gossipd.core.commands import SendEvent
from gossipd.core.events import UserEvent
from gossipd.core.wire.reasons import OTHER_CLUSTER
from tests.support.memory import MemoryNetwork
from tests.support.virtual import in_virtual_time
from tests.unit.daemon.test_cluster import Daemon

Start = Callable[..., Daemon]


@asynccontextmanager
async def a_network() -> AsyncIterator[Start]:
    """Yield a function that starts node `number`. Seeds are given by their numbers too."""
    network = MemoryNetwork()
    async with trio.open_nursery() as nursery:

        def start(number: int, cluster: str, *seeds: int, admit_unnamed: bool = True) -> Daemon:
            daemon = Daemon(
                network,
                number,
                tuple(f"127.0.0.{seed}" for seed in seeds),
                cluster=cluster,
                admit_unnamed=admit_unnamed,
            )
            nursery.start_soon(daemon.run)
            return daemon

        yield start
        nursery.cancel_scope.cancel()


def alive(*numbers: int) -> dict[str, str]:
    return {f"n{number}": "alive" for number in numbers}


@in_virtual_time
async def test_a_node_with_a_seed_in_another_cluster_stays_out_and_both_sides_say_why(caplog):
    async with a_network() as start:
        shop = start(1, "shop"), start(2, "shop", 1)
        await trio.sleep(5)
        bakery = start(3, "bakery", 1), start(4, "bakery", 3)
        await trio.sleep(120)
        assert [daemon.sees() for daemon in shop] == [alive(1, 2)] * 2
        assert [daemon.sees() for daemon in bakery] == [alive(3, 4)] * 2
        assert shop[0].engine.counters[OTHER_CLUSTER] > 0
        lines = [line for line in caplog.text.splitlines() if "node n1 is in cluster shop, not in bakery" in line]
        for side in "rejected input", "exchange failed":
            assert 1 <= len([line for line in lines if side in line]) <= 3, "once a minute"


@pytest.mark.slow
@in_virtual_time
async def test_a_crashed_members_name_and_address_may_go_to_a_node_of_another_cluster():
    """The new node starts either before or after the members have noticed the crash."""
    for pause_s in (0.0, 10.0):
        async with a_network() as start:
            shop = [start(1, "shop"), start(2, "shop", 1), start(3, "shop", 1)]
            await trio.sleep(10)
            shop.pop().kill()
            await trio.sleep(pause_s)
            bakery = [start(3, "bakery"), start(4, "bakery", 3)]
            received: list[str] = []
            bakery[0].engine.add_listener(
                lambda event, received=received: received.append(event.name) if isinstance(event, UserEvent) else None
            )
            await trio.sleep(5)
            shop[0].engine.submit(SendEvent("deploy"), lambda result, error: None)
            await trio.sleep(300)
            assert [daemon.sees() for daemon in shop] == [{**alive(1, 2), "n3": "failed"}] * 2
            assert [daemon.sees() for daemon in bakery] == [alive(3, 4)] * 2
            assert [event for event in shop[0].events if event.endswith("n3")] == ["member-join n3", "member-failed n3"]
            assert received == []


@in_virtual_time
async def test_a_running_cluster_gets_a_name_one_node_after_the_other():
    async with a_network() as start:
        nodes = [start(1, ""), start(2, "", 1), start(3, "", 1)]
        await trio.sleep(10)
        for number in (1, 2, 3):
            nodes[number - 1].kill()
            nodes[number - 1] = start(number, "shop", 1 + number % 3)
            await trio.sleep(60)
            assert [node.sees() for node in nodes] == [alive(1, 2, 3)] * 3


@in_virtual_time
async def test_a_node_without_a_cluster_name_is_refused_if_the_settings_require_one():
    async with a_network() as start:
        strict = start(1, "shop", admit_unnamed=False), start(2, "shop", 1, 3, admit_unnamed=False)
        unnamed = start(3, "", 1)
        await trio.sleep(60)
        assert [daemon.sees() for daemon in strict] == [alive(1, 2)] * 2
        assert unnamed.sees() == alive(3)


@pytest.mark.slow
@in_virtual_time
async def test_a_member_of_two_clusters_does_not_introduce_them_to_each_other():
    """The shared member has no cluster name, like a Serf agent."""
    async with a_network() as start:
        shop, bakery = [start(1, "shop"), start(2, "shop", 1)], [start(3, "bakery"), start(4, "bakery", 3)]
        await trio.sleep(10)
        both = start(5, "", 1)
        await trio.sleep(5)
        both.start_join("127.0.0.3")
        await trio.sleep(5)
        bakery.append(start(6, "bakery", 5))
        await trio.sleep(300)
        assert [daemon.sees() for daemon in shop] == [alive(1, 2, 5)] * 2
        assert [daemon.sees() for daemon in bakery] == [alive(3, 4, 5, 6)] * 3
        shop.pop().kill()
        await trio.sleep(10)
        bakery.append(start(2, "bakery", 3))
        await trio.sleep(300)
        assert shop[0].sees() == {**alive(1, 5), "n2": "failed"}
        assert sorted(shop[0].events) == ["member-failed n2", *(f"member-join n{number}" for number in (1, 2, 5))]
        assert [daemon.sees() for daemon in bakery] == [alive(2, 3, 4, 5, 6)] * 4
