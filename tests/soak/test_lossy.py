"""Runs two gossipd and two Serf agents under packet loss for ten minutes: `make soak`, or `pytest tests/soak`."""

from __future__ import annotations

import time

from tests.support.netns import Network
from tests.support.processes import wait_until_all_alive
from tests.support.require import need_iptables

LOSSY_S = 600.0
RECOVER_S = 120.0
# An iptables match for a tenth of all incoming packets, both UDP and TCP.
LOSS = ("-m", "statistic", "--mode", "random", "--probability", "0.1")


def test_no_member_is_declared_dead_while_each_host_loses_a_tenth_of_its_packets(lab):
    need_iptables("mixed clusters under packet loss")
    kinds = {"g1": "gossipd", "g2": "gossipd", "s1": "serf", "s2": "serf"}
    net = lab.keep(Network(kinds))
    agents = [lab.agent(kind, name, net[name].host, net[name].inside) for name, kind in kinds.items()]
    lab.start_cluster(*agents)
    watches = [agent.watch("member-failed", "member-leave", "member-reap") for agent in agents]
    for agent in agents:
        net[agent.name].run("iptables", "-A", "INPUT", "-i", "eth0", *LOSS, "-j", "DROP")
    time.sleep(LOSSY_S)
    wait_until_all_alive(*agents, within_s=RECOVER_S)
    assert [watch.told() for watch in watches] == [[], [], [], []]
