"""Invitations and Serf's agents: they notice nothing, and a line that leads to one says so."""

from __future__ import annotations

from base64 import b64encode

import pytest

from gossipd.client.blocking import ClientError
from gossipd.core.wire.invitation import secret_text
from tests.support.processes import wait_until_together

KEY = b64encode(bytes(range(32))).decode()


@pytest.mark.parametrize("key", ["", KEY])
def test_a_serf_agent_does_not_know_the_line_and_stays_as_it_was(lab, key):
    agent, machine = lab.serf("s1", key=key), lab.gossipd("web2")
    lab.start(agent, machine)
    before = agent.log_text().count("\n")
    with machine.client() as client, pytest.raises(ClientError) as caught:
        client.accept(f"{agent.host}/{secret_text(bytes(15))}")
    assert str(caught.value) == (
        f"{agent.gossip} does not know this line: was gossipd restarted there? Type gossipctl invite there again"
    )
    lines = [line for line in agent.log_text().splitlines()[before:] if "[ERR]" in line or "[WARN]" in line]
    assert len(lines) == 1 and "memberlist" in lines[0]
    assert agent.statuses() == {"s1": "alive"} and machine.statuses() == {"web2": "alive"}


@pytest.mark.parametrize("key", ["", KEY])
def test_a_gossipd_invites_into_a_cluster_of_serf_agents(lab, key):
    agents = [lab.serf("s1", key=key), lab.serf("s2", key=key), lab.gossipd("web1", key=key)]
    newcomer = lab.gossipd("web2")
    lab.gather(*agents)
    newcomer.start()
    with agents[2].client() as inviter, newcomer.client() as client:
        accepted = client.accept(inviter.invite().line)
    assert (accepted.members, accepted.encrypted) == (4, bool(key))
    wait_until_together(*agents, newcomer)
    assert not any("[ERR]" in agent.log_text() for agent in agents[:2])
