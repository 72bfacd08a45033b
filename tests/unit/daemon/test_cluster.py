"""Clusters of real nodes with their subsystems, on an in-memory network in virtual time."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace
from functools import partial
from random import Random
from typing import Any

import pytest
import trio

from gossipd.config.daemon_settings import JoinSection
from gossipd.config.schema import Config
from gossipd.core.addresses import Address
from gossipd.core.events import MEMBER_FAILED, MEMBER_JOIN, MEMBER_LEAVE, MemberEvent
from gossipd.core.node import Node, NodeConfig
from gossipd.core.serf.config import SerfConfig
from gossipd.core.serf.snapshot.restored_state import RestoredState
from gossipd.daemon.engine import Engine
from gossipd.daemon.gossip.protocol_loops import run_gossiper, run_prober
from gossipd.daemon.gossip.transport import run_transport
from gossipd.daemon.handlers.launch.local_launcher import LocalLauncher
from gossipd.daemon.lifecycle import Lifecycle
from gossipd.daemon.tasks import Tasks
from tests.support.commands import outcome_of
from tests.support.fakenode import a_swim_config
from tests.support.memory import MemoryNetwork
from tests.support.subsystems import a_backend
from tests.support.virtual import in_virtual_time


class Daemon:
    """A node with all parts of a daemon except sockets and RPC."""

    subnet = "127.0.0"

    def __init__(
        self,
        network: MemoryNetwork,
        number: int,
        seeds: tuple[str, ...],
        serf: SerfConfig | None = None,
        restored: RestoredState | None = None,
        name: str = "",
        seed: float | None = None,
        **changes: Any,
    ) -> None:
        self.address: Address = (f"{self.subnet}.{number}", 7946)
        self.network, self.seeds = network, seeds
        config = NodeConfig(a_swim_config(name or f"n{number}", self.address, **changes), serf or SerfConfig())
        seed = seed or number
        node = Node(config, rng=Random(seed), entropy=Random(seed).randbytes, restored=restored)
        self.port = network.port(self.address)
        self.engine = Engine(node, self.port, Lifecycle(), trio.current_time, lambda: 0.0)
        self.events: list[str] = []
        self.engine.add_listener(self._hear)
        self.scope = trio.CancelScope()
        self.config = Config()
        self.connect = partial(network.connect, source=self.address)

    def _hear(self, event: Any) -> None:
        if isinstance(event, MemberEvent):
            self.events += [f"{event.kind} {member.name}" for member in event.members]

    async def run(self) -> None:
        with self.scope:
            async with trio.open_nursery() as nursery:
                config = replace(self.config, join=JoinSection(seeds=self.seeds))
                self.backend = a_backend(
                    self.engine, config, Tasks(nursery, self.engine.guard), lambda to: self.connect(to)
                )
                self.joiner = self.backend.joiner
                self.engine.start()
                await nursery.start(run_transport, self.engine, self.port, LocalLauncher().read_output)
                for subsystem in (run_prober, run_gossiper):
                    await nursery.start(subsystem, self.engine, partial(self.network.connect, source=self.address))
                nursery.start_soon(self.backend.seeds.run)

    def start_join(self, host: str) -> None:
        self.backend.tasks.start(lambda: outcome_of(self.joiner.join([host], False)))

    def kill(self) -> None:
        self.scope.cancel()
        self.network.crash(self.address)

    def sees(self) -> dict[str, str]:
        return {member.name: member.status for member in self.engine.node.members()}


@asynccontextmanager
async def a_cluster(size: int, refuses: bool = True, **changes: Any) -> AsyncIterator[list[Daemon]]:
    """Run a cluster whose nodes have joined and have run for 10 s."""
    network = MemoryNetwork(refuses=refuses)
    daemons = [Daemon(network, 1 + i, ("127.0.0.1",) if i else (), **changes) for i in range(size)]
    async with trio.open_nursery() as nursery:
        for daemon in daemons:
            nursery.start_soon(daemon.run)
        await trio.sleep(10)
        yield daemons
        nursery.cancel_scope.cancel()


async def seconds_until(condition: Any, limit: float = 120.0) -> float:
    start = trio.current_time()
    while not condition():
        await trio.sleep(0.05)
        assert trio.current_time() - start < limit
    return trio.current_time() - start


ALL = {f"n{i}": "alive" for i in range(1, 6)}


@in_virtual_time
async def test_daemons_that_know_one_seed_find_each_other():
    async with a_cluster(5) as daemons:
        assert [daemon.sees() for daemon in daemons] == [ALL] * 5
        for daemon in daemons:
            assert sorted(event for event in daemon.events) == [f"{MEMBER_JOIN} {name}" for name in ALL]


@pytest.mark.slow
@in_virtual_time
async def test_nothing_happens_in_a_quiet_cluster():
    async with a_cluster(5) as daemons:
        await trio.sleep(600)
        assert [daemon.sees() for daemon in daemons] == [ALL] * 5
        assert all(not daemon.engine.counters for daemon in daemons)


@in_virtual_time
async def test_a_crashed_process_is_seen_as_failed_by_all_within_seconds():
    async with a_cluster(5) as daemons:
        daemons[4].kill()
        took = await seconds_until(lambda: all(daemon.sees()["n5"] == "failed" for daemon in daemons[:4]))
        assert took < 5.0
        assert all(f"{MEMBER_FAILED} n5" in daemon.events for daemon in daemons[:4])


@in_virtual_time
async def test_a_host_that_falls_silent_is_seen_as_failed_by_all():
    async with a_cluster(5, refuses=False) as daemons:
        daemons[4].kill()
        took = await seconds_until(lambda: all(daemon.sees()["n5"] == "failed" for daemon in daemons[:4]))
        assert took < 45.0


@in_virtual_time
async def test_a_graceful_leave_is_seen_as_left_by_all_and_exits_cleanly():
    async with a_cluster(5) as daemons:
        daemons[4].engine.leave(lambda result, error: None)
        with trio.fail_after(10):
            await daemons[4].engine.life.may_stop.wait()
        assert daemons[4].engine.life.has_left
        daemons[4].kill()
        await trio.sleep(60)
        assert all(daemon.sees()["n5"] == "left" for daemon in daemons[:4])
        assert all(f"{MEMBER_LEAVE} n5" in daemon.events for daemon in daemons[:4])
        assert not any(f"{MEMBER_FAILED} n5" in daemon.events for daemon in daemons)


@in_virtual_time
async def test_encrypted_daemons_find_each_other_and_a_node_without_the_key_stays_outside():
    async with a_cluster(2, keys=(b"k" * 16,)) as daemons:
        stranger = Daemon(daemons[0].network, 9, ("127.0.0.1",))
        async with trio.open_nursery() as nursery:
            nursery.start_soon(stranger.run)
            await trio.sleep(10)
            nursery.cancel_scope.cancel()
        assert all(daemon.sees() == {"n1": "alive", "n2": "alive"} for daemon in daemons)
        assert stranger.sees() == {"n9": "alive"} and daemons[0].engine.counters


@in_virtual_time
async def test_garbage_is_counted_and_does_no_harm():
    async with a_cluster(2) as daemons:
        stranger = daemons[0].network.port(("127.0.0.99", 7946))
        rng = Random(1)
        for _ in range(2000):
            stranger.send(rng.randbytes(rng.randrange(1, 200)), daemons[0].address)
        await trio.sleep(30)
        assert sum(daemons[0].engine.counters.values()) >= 1000
        assert daemons[1].sees() == {"n1": "alive", "n2": "alive"} == daemons[0].sees()
