"""Faults of one machine or one link, and what `gossipctl status` must report for each on every member.

The faulty machine is always n1. An answer is a sorted list of troubles, each as its cause followed by its members.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

from gossipd.core.commands import CheckPaths, PathResult
from gossipd.model.health.troubles import Trouble
from tests.sim.network import LinkFault, Quality
from tests.sim.world import World

SICK = "n1"
KEY = b"0123456789abcdef"
NEW_KEY = b"fedcba9876543210"
ROUND_S_MAX = 2.0


def new_cluster(seed: int, nodes: int = 4, quality: Quality | None = None, **settings: object) -> World:
    """Return an encrypted cluster that has been running for ten seconds."""
    world = World(seed, quality, **{"keys": (KEY,), "cluster": "shop", **settings})
    for number in range(nodes):
        world.add(f"n{number}")
        if number:
            world.join(f"n{number}", "n0")
    world.run_for(10.0)
    return world


def check(world: World, name: str, *names: str, within_s: float = ROUND_S_MAX) -> list[PathResult]:
    """Run a round of checks on a host, and return its results."""
    host = world.hosts[name]
    id = world.command(name, CheckPaths(names))
    assert world.wait_for(lambda: id in host.replies, within_s, 0.01) is not None, "the round takes too long"
    return host.replies[id].result


def troubles(world: World, name: str) -> list[Trouble]:
    """Return a host's troubles without running any check, as the metrics show them."""
    return world.hosts[name].core.troubles({}, world.now)


def status(world: World, name: str) -> list[Trouble]:
    """Return what `gossipctl status` shows on a host."""
    check(world, name)
    return troubles(world, name)


def answer(found: list[Trouble]) -> list[str]:
    return sorted(" ".join((trouble.cause, *trouble.members)) for trouble in found)


@dataclass(frozen=True)
class Fault:
    """A fault, the answers on the faulty machine and on the others, and its repair."""

    begin: Callable[[World], object]
    here: list[str] | None  # None if the machine cannot be asked.
    elsewhere: list[str]
    end: Callable[[World], object] = World.heal
    known_after_s: float = 0.0  # Before this time, the members need not have noticed.


def impair(*faults: LinkFault) -> Callable[[World], None]:
    return lambda world: world.network.impair(*faults)


def both_ways(**fault: float) -> Callable[[World], None]:
    return impair(LinkFault(source=SICK, **fault), LinkFault(target=SICK, **fault))


def reject_all(world: World) -> None:
    for name in world.hosts:
        world.network.reject(name, SICK)


def restart(**settings: object) -> Callable[[World], None]:
    def begin(world: World) -> None:
        world.restart(SICK, **settings)
        world.join(SICK, "n0")

    return begin


def crash_loop(world: World) -> None:
    """Crash the machine's process every four seconds, until `World.heal` is followed by a restart."""
    world.network.impair(LinkFault())  # This changes nothing, but `restricted` marks the time of the fault.

    def crash() -> None:
        if world.network.restricted:
            world.crash(SICK)
            world.at(world.now + 2.0, restart(), world)
            world.at(world.now + 4.0, crash)

    crash()


def readdress(world: World) -> None:
    """Give the machine another address than the one that its node advertises."""
    world.readdress(SICK, "10.9.9.9")


FAULTS = {
    "crash": Fault(lambda world: world.crash(SICK), None, ["crash n1"], restart()),
    "power off": Fault(lambda world: world.silence(SICK), None, ["down n1"], restart()),
    "paused": Fault(lambda world: world.pause(SICK), None, ["overload n1"], restart()),
    "cut off": Fault(lambda world: world.split([SICK]), ["isolated"], ["down n1"]),
    "nothing gets out": Fault(lambda world: world.cut_one_way(SICK, incoming=False), ["isolated"], ["down n1"]),
    # No probe may reach the machine during a short outage, so it can take a while until three have been seen.
    "crash loop": Fault(crash_loop, None, ["flapping n1"], known_after_s=60.0),
    "10 % loss": Fault(both_ways(loss=0.1), ["loss"], ["loss n1"]),
    "30 % loss": Fault(both_ways(loss=0.3), ["loss"], ["loss n1"]),
    "600 ms": Fault(both_ways(delay_s=0.3), ["slow"], ["slow n1"]),
    "200 ms": Fault(both_ways(delay_s=0.1), [], []),
    "MTU": Fault(impair(LinkFault(target=SICK, packet_bytes_max=1252)), ["packet size"], ["packet size n1"]),
    "TCP closed": Fault(impair(LinkFault(target=SICK, blocks_connections=True)), ["tcp"], ["tcp n1"]),
    "no TCP out": Fault(impair(LinkFault(source=SICK, blocks_connections=True)), ["tcp"], ["tcp n1"]),
    "UDP closed": Fault(impair(LinkFault(target=SICK, loss=1.0)), ["udp here"], ["udp there n1"]),
    "no UDP out": Fault(impair(LinkFault(source=SICK, loss=1.0)), ["udp here"], ["udp here n1"]),
    "UDP rejected": Fault(lambda world: world.network.reject_udp(SICK), ["udp here"], ["udp there n1"]),
    "all rejected": Fault(reject_all, ["unreachable"], ["unreachable n1"]),
    "address moved away": Fault(
        readdress, ["advertise"], ["advertise n1"], lambda world: world.readdress(SICK, "10.0.0.1")
    ),
    "another cluster": Fault(restart(cluster="other"), [], ["rejected n1"], restart(cluster="shop")),
    "another key": Fault(restart(keys=(NEW_KEY,)), ["own key"], ["key n1"], restart(keys=(KEY,))),
}
