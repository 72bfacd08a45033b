"""Scenarios of user events, and of the intents that travel like them."""

from __future__ import annotations

from statistics import median

from tests.sim.network import Quality
from tests.sim.recorders import EventRecorder
from tests.sim.run import Run
from tests.sim.world import World


def events(run: Run) -> None:
    """Events of all nodes, where packets are lost, doubled and overtaken: each node hears each of them once."""
    quality = Quality(loss=0.05, duplicate=0.05, reorder=0.05)
    world = run.begin(quality=quality)
    ears = EventRecorder(world)
    names = list(world.hosts)
    for number in range(100):
        world.at(5.0 + 10.0 * world.rng.random(), ears.send, world.rng.choice(names), f"e{number}", b"%d" % number)
    world.run_until(20.0)
    run.facts["missed_by_gossip"] = len(ears.missing())
    world.run_until(20.0 + run.seconds)
    run.problems += ears.problems()
    delays = ears.delays()
    run.facts["median_s"], run.facts["p99_s"] = round(median(delays), 4), round(delays[len(delays) * 99 // 100], 4)
    run.facts["overtakings"] = ears.overtakings()
    run.agree(30.0)


def steady_events(run: Run) -> None:
    """50, then 200 events a second of one node, then a single one: gossip alone brings each to every node, soon."""
    world = run.begin(push_pull_interval_s=0.0)
    for rate, count in ((50, round(50 * run.seconds)), (200, round(200 * run.seconds)), (1, 1)):
        world.run_for(2.0)
        ears, packets = EventRecorder(world), _sent_packets(world)
        for number in range(count):
            world.at(world.now + number / rate, ears.send, "n0", f"e{rate}-{number}", bytes(32))
        world.run_for(count / rate)
        packets = _sent_packets(world) - packets
        world.run_for(2.0)
        run.problems += ears.problems()
        run.facts[f"median_s_at_{rate}"] = round(median(ears.delays()), 4)
        run.facts[f"packets_at_{rate}"] = round(packets / count, 2)


def _sent_packets(world: World) -> int:
    return sum(host.sent_packets for host in world.hosts.values())
