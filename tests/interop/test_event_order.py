"""Agents of both kinds receive user events in the order in which one client sent them back to back."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.support.processes import Agent, Lab, Watch, wait_until
from tests.support.require import ROUNDS

EVENT_S = 60.0
BURSTS = 5 * ROUNDS
MISSED_MAX = 1 * ROUNDS
"""Bursts that may arrive in another order: now and then a Serf agent handles the first part of a packet before it has
read the rest, or sends part of a burst to some members only."""
LENGTHS = {"equal": (10, 10, 10), "falling": (200, 50, 3), "rising": (3, 50, 200)}


@pytest.fixture(scope="module")
def watches() -> Iterator[list[Watch]]:
    """Start two gossipd and two Serf agents, and watch the user events of each."""
    with Lab() as lab:
        agents: list[Agent] = [lab.gossipd("g1"), lab.gossipd("g2"), lab.serf("s1"), lab.serf("s2")]
        lab.start_cluster(*agents)
        yield [agent.watch("user") for agent in agents]


def heard(watches: list[Watch], sender: Agent, payloads: list[bytes]) -> dict[Agent, list[bytes]]:
    """Send the events through one client of `sender`, and return the payloads in each agent's order of arrival."""
    starts = [len(watch.events) for watch in watches]
    with sender.client() as client:
        for payload in payloads:
            client.send_event("burst", payload, coalesce=False)
    found: dict[Agent, list[bytes]] = {}
    for watch, start in zip(watches, starts, strict=True):
        wait_until(
            lambda watch=watch, start=start: len(watch.events) >= start + len(payloads),
            f"{watch} has all events of {sender}",
            EVENT_S,
        )
        found[watch.agent] = [event.payload or b"" for _, event in watch.events[start:]]
        assert sorted(found[watch.agent]) == sorted(payloads)
    return found


@pytest.mark.parametrize("lengths", LENGTHS)
@pytest.mark.parametrize("sender", ["gossipd", "serf"])
def test_events_sent_back_to_back_arrive_in_order_at_both_kinds(watches, sender, lengths):
    """Events between two Serf agents are exempt if their lengths differ, because Serf reorders them by length."""
    agents = [watch.agent for watch in watches]
    senders = [agent for agent in agents if agent.kind == sender]
    payloads = [b"%d" % number * length for number, length in enumerate(LENGTHS[lengths])]
    bursts = [heard(watches, senders[number % 2], payloads) for number in range(BURSTS)]
    for agent in agents:
        if agent.kind == "gossipd" or sender == "gossipd" or lengths == "equal":
            missed = [burst[agent] for burst in bursts if burst[agent] != payloads]
            assert len(missed) <= MISSED_MAX, f"{sender} to {agent}: {missed}"
