"""A query whose packets a firewall drops, with gossipd and Serf as members."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.support.netns import Namespace, Network
from tests.support.processes import Agent, Lab, wait_until, wait_until_gossip_ends
from tests.support.require import need_program

pytestmark = pytest.mark.slow

# The timeout of a query that runs until its deadline. It leaves a busy machine time to lift the firewall's rule.
QUERY_S = 6.0
# What the two programs log when a script has ended.
GOSSIPD_ENDED = "handler done"
SERF_ENDED = "Event 'query' script output"


@pytest.fixture(scope="module")
def hosts() -> Iterator[tuple[Lab, Network]]:
    """Start the gossipd nodes `asker` and `g`, and the Serf agent `s`. The last two count the runs of their scripts."""
    need_program("iptables", "a firewall that drops packets")
    with Lab() as lab:
        net = lab.keep(Network(["asker", "g", "s"]))
        lab.gossipd("asker", net["asker"].host, net["asker"].inside)
        script = f"echo run >> {lab.directory}/$SERF_SELF_NAME.$SERF_QUERY_NAME; echo I am $SERF_SELF_NAME"
        options = [f"--event-handler=query={script}"]
        lab.gossipd("g", net["g"].host, net["g"].inside, options=options, settings={"log": {"level": "debug"}})
        lab.serf("s", net["s"].host, net["s"].inside, options=options)
        lab.start_cluster(*lab.agents.values())
        yield lab, net


@contextmanager
def dropping_udp(host: Namespace) -> Iterator[None]:
    """Drop the packets that arrive at a host. Its TCP pings keep it alive for the others."""
    host.run("iptables", "-A", "INPUT", "-p", "udp", "-j", "DROP")
    try:
        yield
    finally:
        host.run("iptables", "-F")


def runs(agent: Agent, query: str) -> int:
    path = Path(f"{agent.directory}/{agent.name}.{query}")
    return len(path.read_text().splitlines()) if path.exists() else 0


@pytest.mark.parametrize("results", [False, True])
def test_gossipd_repeats_lost_answers_and_no_script_runs_twice(hosts, results):
    lab, net = hosts
    asker, g, s = lab.agents.values()
    name = f"lost{int(results)}"
    with asker.client() as client:
        with dropping_udp(net["asker"]):
            ended = g.log_text().count(GOSSIPD_ENDED), s.log_text().count(SERF_ENDED)
            query = client.query(name, nodes=["g", "s"], timeout_s=QUERY_S, results=results)
            wait_until(lambda: g.log_text().count(GOSSIPD_ENDED) > ended[0], "the script of g has ended")
            wait_until(lambda: s.log_text().count(SERF_ENDED) > ended[1], "the script of s has ended")
            wait_until_gossip_ends(g, s)  # By then both have sent their responses.
        answers = [(answer.node, answer.ack, answer.payload) for answer in query if not answer.running]
    assert answers == [("g", True, None), ("g", False, b"I am g\n")]
    assert query.silent == ["s"]  # Serf's agent answers only once.
    assert (runs(g, name), runs(s, name)) == (1, 1)
    assert not [line for line in s.complaints() if "quer" in line.lower() or "filter" in line.lower()]


def test_members_that_gossip_has_missed_get_the_query_directly(hosts):
    lab, net = hosts
    asker, g, s = lab.agents.values()
    with asker.client() as client:
        with dropping_udp(net["g"]), dropping_udp(net["s"]):
            query = client.query("missed", nodes=["g", "s"], timeout_s=40.0)
            wait_until_gossip_ends(asker)
            assert (runs(g, "missed"), runs(s, "missed")) == (0, 0)
        answers = {answer.node: answer.payload for answer in query if not answer.ack}
    assert answers == {"g": b"I am g\n", "s": b"I am s\n"} and sorted(query.acked) == ["g", "s"]
    assert (runs(g, "missed"), runs(s, "missed")) == (1, 1)
