"""Scenarios about user events."""

from __future__ import annotations

from statistics import median

from tests.sim.network import Quality
from tests.sim.recorders import EventRecorder
from tests.sim.run import Run
from tests.sim.world import World


def events(run: Run) -> None:
    """All nodes send events while packets are lost, duplicated and reordered. Each node delivers each event once."""
    quality = Quality(loss=0.05, duplicate=0.05, reorder=0.05)
    world = run.new_world(quality=quality)
    recorder = EventRecorder(world)
    names = list(world.hosts)
    for number in range(100):
        world.at(5.0 + 10.0 * world.rng.random(), recorder.send, world.rng.choice(names), f"e{number}", b"%d" % number)
    world.run_until(20.0)
    run.facts["missed_by_gossip"] = len(recorder.missing())
    world.run_until(20.0 + run.seconds)
    run.problems += recorder.problems()
    delays = recorder.delays()
    run.facts["median_s"] = round(median(delays), 4)
    run.facts["p99_s"] = round(delays[len(delays) * 99 // 100], 4)
    run.facts["overtakings"] = recorder.overtakings()
    run.agree(30.0)


def steady_events(run: Run) -> None:
    """One node sends 50, then 200 events a second, then a single one. Gossip alone delivers them all promptly."""
    world = run.new_world(push_pull_interval_s=0.0)
    for rate, count in ((50, round(50 * run.seconds)), (200, round(200 * run.seconds)), (1, 1)):
        world.run_for(2.0)
        recorder = EventRecorder(world)
        packets = _sent_packets(world)
        for number in range(count):
            world.at(world.now + number / rate, recorder.send, "n0", f"e{rate}-{number}", bytes(32))
        world.run_for(count / rate)
        packets = _sent_packets(world) - packets
        world.run_for(2.0)
        run.problems += recorder.problems()
        run.facts[f"median_s_at_{rate}"] = round(median(recorder.delays()), 4)
        run.facts[f"packets_at_{rate}"] = round(packets / count, 2)


def single_events(run: Run) -> None:
    """One node sends about three events a second, as in the benchmark. Most reach all nodes without any waiting."""
    world = run.new_world()
    recorder = EventRecorder(world)
    for number in range(round(4 * run.seconds)):
        world.run_for(0.267 + 0.037 * (number % 5))
        recorder.send("n0", f"e{number}", bytes(32))
    world.run_for(2.0)
    run.problems += recorder.problems()
    run.facts["median_all_s"] = all_s = round(median(recorder.last_delays()), 4)
    run.expect(all_s < 0.03, f"the median event took {all_s} s to reach all nodes")


def _sent_packets(world: World) -> int:
    return sum(host.sent_packets for host in world.hosts.values())
