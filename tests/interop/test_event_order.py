"""gossipd keeps a burst of user events in order, as far as that depends on gossipd.

Serf's agent reads packets in one goroutine and puts their parts on a stack, from which another goroutine takes them.
Its order therefore depends on the scheduler, unless a burst is one packet and is read before any of it is handled.
Each cluster here has two members, because Serf may send the first part of a burst to only some of several members.
"""

from __future__ import annotations

import socket
from collections.abc import Callable, Iterator
from functools import partial

import pytest

from gossipd.core.serf.messages import UserEventMessage, encode_user_event
from gossipd.core.wire.messages import USER
from gossipd.core.wire.packet import compound
from tests.support.processes import GOSSIP_PORT, Agent, Lab, Watch, wait_until
from tests.support.require import ROUNDS

pytestmark = pytest.mark.slow

BURSTS = 5 * ROUNDS
PREEMPTED_MAX = 1 * ROUNDS
"""Bursts that Serf may handle in another order: even on one thread, Go can preempt the reader within a packet."""
LENGTHS = {"equal": (10, 10, 10), "falling": (200, 50, 3), "rising": (3, 50, 200)}

Pairs = dict[tuple[str, str], tuple[Agent, Watch]]
"""For the kinds of a sender and a receiver: the sender, and the user events of the receiver."""


@pytest.fixture(scope="module")
def pairs() -> Iterator[Pairs]:
    """Start a cluster of two gossipd agents, and one of gossipd and a Serf agent that runs on a single thread."""
    with Lab() as lab:
        g1, g2, g3, s1 = lab.gossipd("g1"), lab.gossipd("g2"), lab.gossipd("g3"), lab.serf("s1")
        lab.start_cluster(g1, g2)
        with pytest.MonkeyPatch.context() as patch:
            patch.setenv("GOMAXPROCS", "1")
            lab.start_cluster(g3, s1)
        yield {
            (sender.kind, receiver.kind): (sender, receiver.watch("user"))
            for sender, receiver in ((g1, g2), (s1, g3), (g3, s1))
        }


def send_by_rpc(agent: Agent, name: str, payloads: list[bytes]) -> None:
    """Send the events back to back through one client."""
    with agent.client() as client:
        for payload in payloads:
            client.send_event(name, payload, coalesce=False)


def send_in_one_packet(agent: Agent, name: str, payloads: list[bytes]) -> None:
    """Pass the events to `agent` in one packet, so that it forwards them together however busy it is."""
    first_ltime = int(agent.stats()["serf"]["event_time"])
    events = [UserEventMessage(ltime, name, payload, False) for ltime, payload in enumerate(payloads, first_ltime)]
    with socket.socket(type=socket.SOCK_DGRAM) as sock:
        sock.sendto(compound([bytes([USER]) + encode_user_event(event) for event in events]), (agent.host, GOSSIP_PORT))


def misordered_bursts(send: Callable[[str, list[bytes]], None], watch: Watch, name: str, lengths: str) -> list[str]:
    """Send BURSTS bursts of events called `name`, and return the order of each that arrives out of order, as "021"."""
    payloads = [b"%d" % number * length for number, length in enumerate(LENGTHS[lengths])]

    def received(count: int) -> list[bytes]:
        found = [event.payload or b"" for _, event in list(watch.events) if event.name == f"{name}-{lengths}"]
        return found if len(found) >= count else []

    misordered = []
    for start in range(0, BURSTS * len(payloads), len(payloads)):
        send(f"{name}-{lengths}", payloads)
        burst = wait_until(partial(received, start + len(payloads)), f"{watch} has the whole burst")[start:]
        assert sorted(burst) == payloads
        if burst != payloads:
            misordered.append("".join(payload[:1].decode() for payload in burst))
    return misordered


@pytest.mark.parametrize("lengths", LENGTHS)
@pytest.mark.parametrize("kind", ["gossipd", "serf"])
def test_gossipd_receives_events_in_the_order_in_which_a_client_sent_them(pairs, kind, lengths):
    sender, watch = pairs[kind, "gossipd"]
    assert misordered_bursts(partial(send_by_rpc, sender), watch, "sent", lengths) == []


@pytest.mark.alone
@pytest.mark.parametrize("lengths", LENGTHS)
def test_serf_handles_the_events_of_one_packet_from_gossipd_in_order(pairs, lengths):
    sender, watch = pairs["gossipd", "serf"]
    misordered = misordered_bursts(partial(send_in_one_packet, sender), watch, "forwarded", lengths)
    assert len(misordered) <= PREEMPTED_MAX, misordered
