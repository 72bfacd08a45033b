"""Scenarios that measure the protocol's cost in packets and bytes."""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass
from random import Random
from statistics import median
from typing import Any

from gossipd.core.events import MEMBER_FAILED
from gossipd.core.wire import messages as m
from gossipd.core.wire.packet import Envelope
from tests.sim.membership import start_and_join
from tests.sim.network import Quality
from tests.sim.real import MEMBERLIST_RULES
from tests.sim.recorders import EventRecorder
from tests.sim.run import Run
from tests.sim.world import World

EVENTS = 40
EVENTS_BEGIN_S = 5.0
RATES = (1, 2, 3, 5, 10, 20, 50, 100)  # In events a second.
STREAM_EVENTS_MIN = 60  # Slow streams last longer, so that chance has little effect on their cost.
STREAM_DELIVERIES_MIN = 600  # So do streams in small clusters, whose cost is a mean over few nodes.
STREAM_TAIL_S = 2.0  # The longest wait for the last deliveries of a stream.
LOSS_SETTLES_S = 10.0  # The time in which suspicions and refutations reach their steady rate.


def quiet(run: Run) -> None:
    """An idle cluster, for measuring its traffic: probes, push/pulls and routine checks. No node fails."""
    world = run.new_world()
    world.run_until(run.seconds)
    run.facts["packets_per_node_s"] = round(_packets(world) / run.nodes / run.seconds, 3)
    sent_bytes = sum(host.sent_bytes for host in world.hosts.values())
    run.facts["bytes_per_node_s"] = round(sent_bytes / run.nodes / run.seconds, 1)
    run.expect(
        not any(kind == MEMBER_FAILED for host in world.hosts.values() for _, kind, _ in host.events), "a node failed"
    )


def eager(run: Run) -> None:
    """The same joins and crash, with and without eager first copies. Eager copies add at most 15% more updates."""
    counts = {}
    for eagerly in (False, True):
        world = run.new_world(acquainted=False, nodes=1, eager=eagerly)
        counts[eagerly] = sent = Counter[int]()
        _count_updates(world, sent)
        for number in range(1, run.nodes):
            world.at(0.1 * number, start_and_join, world, f"n{number}", "n0")
        world.at(0.1 * run.nodes + 10.0, world.crash, "n1")
        world.run_until(0.1 * run.nodes + run.seconds)
        run.agree(10.0)
        run.facts["eager_updates" if eagerly else "plain_updates"] = sent.total()
    run.expect(counts[True].total() <= 1.15 * counts[False].total(), f"more updates: {counts}")


def events(run: Run) -> None:
    """User events, with and without eager copies, for measuring the packets and the time that each event takes."""
    for eagerly in (False, True):
        world = run.new_world(eager=eagerly, background_checks=False)  # Their packets are not evenly spread.
        recorder = EventRecorder(world)
        world.run_until(EVENTS_BEGIN_S)
        before = _packets(world)
        world.run_for(run.seconds)
        idle = _packets(world) - before
        for number in range(EVENTS):
            world.at(world.now + run.seconds * number / EVENTS, recorder.send, f"n{number % run.nodes}", f"e{number}")
        world.run_for(run.seconds)
        each = (_packets(world) - before - 2 * idle) / EVENTS
        run.facts["eager_packets" if eagerly else "plain_packets"] = round(each, 1)
        run.facts["eager_all_s" if eagerly else "plain_all_s"] = round(median(recorder.last_delays()), 3)
        if eagerly:  # Gossip rounds alone, as in memberlist, miss one delivery in several thousand.
            run.problems += recorder.problems()


@dataclass(slots=True)
class StreamCost:
    """The cost and the result of a stream of events."""

    packets_per_node_s: float
    median_s: float
    deliveries: int
    missed: int


def event_rates(run: Run) -> None:
    """Streams of 1 to 100 events a second. Each costs at most 1.5 times as many packets as with memberlist's rules."""
    deliveries = missed = 0
    for rate in RATES:
        for randomly in (False, True):
            theirs = stream_cost(run, rate, randomly, **MEMBERLIST_RULES)
            ours = stream_cost(run, rate, randomly)
            ratio = ours.packets_per_node_s / theirs.packets_per_node_s
            label = f"{'random' if randomly else 'even'}_{rate}"
            run.facts[label] = (
                f"{ours.packets_per_node_s:.1f} packets per node and s (memberlist {theirs.packets_per_node_s:.1f},"
                f" ratio {ratio:.2f}), median delay {ours.median_s:.3f} s (memberlist {theirs.median_s:.3f} s)"
            )
            run.expect(ratio <= 1.5, f"{label}: {ratio:.2f} times memberlist's packets")
            deliveries += ours.deliveries
            missed += ours.missed
    run.facts["missed"] = missed
    # Copies go to random members, so gossip alone promises only a probability. Push/pulls are off here.
    run.expect(missed <= deliveries / 5000, f"{missed} deliveries were missed, and {deliveries} were made")


def stream_cost(run: Run, rate: float, randomly: bool, **settings: Any) -> StreamCost:
    """Send `rate` events a second in a new world: evenly from one node, or at random times from random nodes.

    As in the benchmark, packets are counted until every node has every event, and divided by the time of sending.
    """
    world = run.new_world(push_pull_interval_s=0.0, **settings)
    recorder = EventRecorder(world)
    rng = Random(f"{run.settings.seed}/stream")
    count = max(STREAM_EVENTS_MIN, STREAM_DELIVERIES_MIN // run.nodes, round(rate * run.seconds))
    seconds = count / rate
    world.run_until(EVENTS_BEGIN_S)
    before = _packets(world)
    for number in range(count):
        after_s = rng.uniform(0.0, seconds) if randomly else number / rate
        sender = f"n{rng.randrange(run.nodes)}" if randomly else "n0"
        world.at(world.now + after_s, recorder.send, sender, f"e{number}", bytes(32))
    world.run_for(seconds)

    def deliveries() -> int:
        return sum(map(len, recorder.deliveries.values()))

    world.wait_for(lambda: deliveries() == count * run.nodes, STREAM_TAIL_S, 0.01)
    packets_per_node_s = (_packets(world) - before) / run.nodes / seconds
    world.run_for(STREAM_TAIL_S)
    return StreamCost(packets_per_node_s, median(recorder.delays()), deliveries(), count * run.nodes - deliveries())


def lossy_packets(run: Run) -> None:
    """A fifth of the packets is lost. A node sends at most twice as many packets as with memberlist's rules."""
    rates = {}
    for label, settings in (("memberlist", MEMBERLIST_RULES), ("gossipd", {})):
        world = run.new_world(quality=Quality(loss=0.2), **settings)
        world.run_until(LOSS_SETTLES_S)
        before = _packets(world)
        world.run_for(run.seconds)
        rates[label] = round((_packets(world) - before) / run.nodes / run.seconds, 1)
        run.facts[f"{label}_packets_per_node_s"] = rates[label]
    run.expect(rates["gossipd"] <= 2 * rates["memberlist"], f"too many packets per node and second: {rates}")


def _packets(world: World) -> int:
    return sum(host.sent_packets for host in world.hosts.values())


def _count_updates(world: World, sent: Counter[int]) -> None:
    """From now on, count the broadcast messages that the nodes send in `sent`, by message type."""
    envelope = Envelope(None, b"", False, lambda size: bytes(size))

    def count_packet(_host: object, data: bytes, _to: object) -> None:
        for part in envelope.open(data)[0]:
            if part[0] in (m.ALIVE, m.SUSPECT, m.DEAD, m.USER):
                sent[part[0]] += 1

    world.taps.append(count_packet)
