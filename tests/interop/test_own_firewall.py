"""Nodes whose own firewall stops their packets, in a mixed cluster: each agent has a network namespace."""

from __future__ import annotations

import re

import pytest

from tests.support.netns import Network
from tests.support.processes import wait_until, wait_until_all_alive
from tests.support.require import ROUNDS, need_iptables

pytestmark = pytest.mark.slow

FAIL_S = 90.0
STOPPED = 40  # UDP packets of gossipd in a round: several probes, and each would make a suspect
CONCLUSION = "cannot send probes by UDP, no member is suspected error=EPERM"


def test_a_node_whose_firewall_drops_its_probes_suspects_no_member(lab):
    need_iptables("a node behind a firewall of its own")
    kinds = {"g1": "gossipd", "g2": "gossipd", "s1": "serf", "s2": "serf"}
    net = lab.keep(Network(kinds))
    agents = [lab.agent(kind, name, net[name].host, net[name].inside) for name, kind in kinds.items()]
    lab.start_cluster(*agents)
    g1, s1 = agents[0], agents[2]
    watches = [agent.watch("member-failed") for agent in (g1, s1)]

    def stopped() -> int:
        """Return the number of gossipd's UDP packets that the firewall has stopped with EPERM."""
        return int(re.findall(r"-p udp .*-c (\d+)", net["g1"].run("iptables", "-vS", "OUTPUT"))[0])

    def round_trips() -> dict[str, float | None]:
        return {name: member.rtt_s for name, member in g1.members().items()}

    for _ in range(ROUNDS):
        lines = g1.log_text().count(CONCLUSION)
        for agent in (g1, s1):
            for protocol in ("udp", "tcp"):
                net[agent.name].run("iptables", "-A", "OUTPUT", "-p", protocol, "--dport", "7946", "-j", "DROP")
        wait_until(lambda: stopped() >= STOPPED, "g1 has tried to probe", FAIL_S)
        assert set(g1.states().values()) == {"alive"}
        wait_until(lambda lines=lines: g1.log_text().count(CONCLUSION) > lines, "the log says why", FAIL_S)
        before = round_trips()
        for agent in (g1, s1):
            net[agent.name].run("iptables", "-F", "OUTPUT")
        # Until then, the next round would continue this outage, which is logged only once.
        wait_until(lambda before=before: round_trips() != before, "a probe of g1 is acknowledged", FAIL_S)
        wait_until_all_alive(*agents)
    assert [watch.told() for watch in watches] == [[], []]
