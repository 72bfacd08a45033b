"""Scenarios that measure the protocol's cost in packets and bytes."""

from __future__ import annotations

from collections import Counter
from statistics import median

from gossipd.core.events import MEMBER_FAILED
from gossipd.core.wire import messages as m
from gossipd.core.wire.packet import Envelope
from tests.sim.membership import start_and_join
from tests.sim.recorders import EventRecorder
from tests.sim.run import Run
from tests.sim.world import World

EVENTS = 40
EVENTS_BEGIN_S = 5.0


def quiet(run: Run) -> None:
    """An idle cluster, for measuring its traffic. No node fails, and only probes and push/pulls are sent."""
    world = run.new_world()
    world.run_until(run.seconds)
    run.facts["packets_per_node_s"] = round(_packets(world) / run.nodes / run.seconds, 3)
    sent_bytes = sum(host.sent_bytes for host in world.hosts.values())
    run.facts["bytes_per_node_s"] = round(sent_bytes / run.nodes / run.seconds, 1)
    run.expect(
        not any(kind == MEMBER_FAILED for host in world.hosts.values() for _, kind, _ in host.events), "a node failed"
    )


def eager(run: Run) -> None:
    """The same joins and crash, with and without eager first copies. Eager copies add at most 20% more updates."""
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
    run.expect(counts[True].total() <= 1.2 * counts[False].total(), f"more updates: {counts}")


def events(run: Run) -> None:
    """User events, with and without eager copies, for measuring the packets and the time that each event takes."""
    for eagerly in (False, True):
        world = run.new_world(eager=eagerly)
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
