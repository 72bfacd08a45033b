"""Events and queries between gossipd and Serf, both ways."""

from __future__ import annotations

import time

import pytest

from tests.support.processes import wait_until

# The timeout of a query that runs until its deadline. It leaves a busy machine time to deliver all responses.
QUERY_S = 2.0
# The timeout of a query that must end early.
LONG_QUERY_S = 25.0
ALL = ["g1", "g2", "s1", "s2"]


def test_events_of_every_agent_reach_all_members_once_with_payload_and_time(cluster):
    agents = [getattr(cluster, name) for name in ALL]
    watches = [agent.watch("user") for agent in agents]
    payloads = {"g1": None, "g2": bytes(range(256)), "s1": None, "s2": b"\xff\x00 v1\n"}
    for agent in agents:
        with agent.client() as client:
            client.send_event(agent.name, payloads[agent.name], coalesce=False)
    for watch in watches:
        wait_until(
            lambda watch=watch: {event.name: event.payload for _, event in watch.events} == payloads,
            f"{watch} has all",
        )
        assert len(watch.events) == len(payloads) and not any(event.coalesce for _, event in watch.events)
    times = [{event.name: event.ltime for _, event in watch.events} for watch in watches]
    assert times.count(times[0]) == len(times)


@pytest.mark.slow
@pytest.mark.parametrize("sender", ["g1", "s1"])
def test_the_last_of_several_coalescing_events_is_delivered(cluster, sender):
    """Serf holds back all events of a burst, whereas gossipd also delivers the first one at once."""
    watches = [getattr(cluster, name).watch("user:config") for name in ALL]
    with getattr(cluster, sender).client() as client:
        for number in range(3):
            client.send_event("config", b"%d" % number, coalesce=True)
    for watch in watches:
        wait_until(
            lambda watch=watch: watch.events and watch.events[-1][1].payload == b"2",
            f"{watch} has the last one",
        )
        assert len(watch.events) <= (1 if watch.agent.kind == "serf" else 2)
        assert all(event.coalesce for _, event in watch.events)


@pytest.mark.slow
@pytest.mark.parametrize("asker", ["g1", "s1"])
@pytest.mark.parametrize("relay_factor", [0, 2])
def test_every_agent_gets_every_ack_and_answer_once(cluster, asker, relay_factor):
    with getattr(cluster, asker).client() as client:
        query = client.query("echo", b"\x00\xffping\n", relay_factor=relay_factor, timeout_s=2 * QUERY_S)
        answers = list(query)
    assert sorted(query.acked) == ALL
    assert sorted((answer.node, answer.payload) for answer in answers if not answer.ack) == [
        (name, b"\x00\xffping\n") for name in ("g1", "g2", "s2")
    ]


@pytest.mark.slow
@pytest.mark.parametrize("asker", ["g1", "s1"])
@pytest.mark.parametrize(
    ("filters", "expected"),
    [
        ({"nodes": ["g2", "s2", "nobody"]}, ["g2", "s2"]),
        ({"tags": {"role": "^d", "dc": "."}}, ["g2"]),
        ({"tags": {"dc": "^$"}}, ["g1", "s2"]),
        ({"nodes": ["s1", "g1", "g2"], "tags": {"dc": "st"}}, ["g2", "s1"]),
        ({"tags": {"role": "("}}, []),
    ],
    ids=str,
)
def test_filters_select_the_same_members_with_both_kinds_of_sender(cluster, asker, filters, expected):
    with getattr(cluster, asker).client() as client:
        query = client.query("nothing", timeout_s=QUERY_S, whole_values=False, **filters)
        assert [answer for answer in query if not answer.ack] == []
    assert sorted(query.acked) == expected


def test_gossipd_ends_a_query_when_all_members_have_responded(cluster):
    begun = time.monotonic()
    with cluster.g1.client() as client:
        query = client.query("who", nodes=["g1", "g2", "s2"], timeout_s=LONG_QUERY_S)
        answers = {answer.node: answer.payload for answer in query if not answer.ack}
    assert time.monotonic() - begun < LONG_QUERY_S
    assert answers == {name: f"I am {name}\n".encode() for name in ("g1", "g2", "s2")}
    assert query.silent == []
