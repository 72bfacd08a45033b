"""Stopped processes and short outages among five gossipd and five real Serf agents, after Lifeguard's experiments."""

from __future__ import annotations

import time

from tests.support.netns import Network
from tests.support.processes import wait_until_all_alive

KINDS = {f"{kind[0]}{number}": kind for kind in ("gossipd", "serf") for number in range(5)}
STOPPED_S = 4.0  # This is longer than the checks of a silent machine take, but shorter than a probe and a suspicion.
OUTAGE_S = 2.8  # The promise is 3 s, and changing a link takes time too.
RECOVER_S = 6.0


def mixed_cluster(lab):
    net = lab.keep(Network(KINDS))
    agents = [lab.agent(kind, name, net[name].host, net[name].inside) for name, kind in KINDS.items()]
    lab.start_cluster(*agents)
    return net, agents, [agent.watch("member-failed") for agent in agents]


def test_no_member_fails_while_processes_are_stopped_alone_or_together(lab):
    _, agents, watches = mixed_cluster(lab)
    for group in [[agent] for agent in agents] + [agents[::5], agents[1::3], agents[::2]]:
        for agent in group:
            agent.pause()
        time.sleep(STOPPED_S)
        for agent in group:
            agent.resume()
        time.sleep(RECOVER_S)
    wait_until_all_alive(*agents)
    assert [event for watch in watches for event in watch.told()] == []


def test_no_member_fails_while_its_link_is_down_briefly(lab):
    net, agents, watches = mixed_cluster(lab)
    for agent in agents:
        net.unplug(agent.name)
        time.sleep(OUTAGE_S)
        net.plug(agent.name)
        time.sleep(RECOVER_S)
    wait_until_all_alive(*agents)
    assert [event for watch in watches for event in watch.told()] == []
