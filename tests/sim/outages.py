"""Scenarios in which many machines or links fail together, and about the recovery afterwards."""

from __future__ import annotations

from gossipd.config.core_settings import PACKET_BYTES_MIN
from gossipd.core.events import MEMBER_FAILED
from tests.sim.run import Run
from tests.sim.world import World

WARM_UP_S = 2.0  # All nodes have begun to probe by then.
RECOVERY_S_MAX = 120.0
STEP_S = 0.1


def healing(run: Run) -> None:
    """A partition heals while its dead messages still spread. No member fails on its own side.

    The broadcast queues are at their fullest here, so this also verifies the size of the packets.
    """
    world = _warm(run.new_world(packet_bytes=PACKET_BYTES_MIN))
    sizes = set()
    world.taps.append(lambda _sender, data, _to: sizes.add(len(data)))
    world.split(_pick(world, run.nodes // 2))
    world.run_for(run.seconds)
    run.expect(bool(_failures(world)), "no member failed, so this run proves nothing")
    world.heal()
    run.facts["whole_again_after_s"] = run.agree(RECOVERY_S_MAX, STEP_S)
    world.run_for(5.0)
    run.expect(max(sizes) <= PACKET_BYTES_MIN, f"a packet had {max(sizes)} bytes")


def _warm(world: World) -> World:
    world.run_for(WARM_UP_S + world.rng.random())
    return world


def _pick(world: World, count: int) -> list[str]:
    return world.rng.sample(list(world.hosts), count)


def _failures(world: World) -> list[tuple[str, str]]:
    """Return the observer and the member of each failure event so far."""
    hosts = world.hosts.values()
    return [(host.name, name) for host in hosts for _, kind, name in host.events if kind == MEMBER_FAILED]
