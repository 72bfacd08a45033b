"""Invitations work in a cluster with Serf agents, and an invitation that points to one fails with an explanation."""

from __future__ import annotations

from base64 import b64encode

import pytest

from gossipd.client.blocking import ClientError
from gossipd.core.wire.invitation import secret_text
from tests.support.processes import wait_until, wait_until_all_alive

pytestmark = [pytest.mark.slow, pytest.mark.library]

KEY = b64encode(bytes(range(32))).decode()


@pytest.mark.parametrize("key", ["", KEY])
def test_an_invitation_that_points_to_a_serf_agent_fails_and_changes_nothing(lab, key):
    agent, machine = lab.serf("s1", key=key), lab.gossipd("web2")
    lab.start(agent, machine)
    before = len(agent.complaints())
    with machine.client() as client, pytest.raises(ClientError) as caught:
        client.accept(f"{agent.host}/{secret_text(bytes(15))}")
    assert str(caught.value) == (
        f"{agent.gossip} does not know this invitation, perhaps because its gossipd was restarted. "
        "On that machine, run: gossipctl invite"
    )
    lines = wait_until(lambda: agent.complaints()[before:], "s1 logs the unknown message")
    assert len(lines) == 1 and "memberlist" in lines[0]
    assert agent.statuses() == {"s1": "alive"} and machine.statuses() == {"web2": "alive"}


@pytest.mark.parametrize("key", ["", KEY])
def test_a_gossipd_invites_into_a_cluster_of_serf_agents(lab, key):
    agents = [lab.serf("s1", key=key), lab.serf("s2", key=key), lab.gossipd("web1", key=key)]
    newcomer = lab.gossipd("web2")
    lab.start_cluster(*agents)
    newcomer.start()
    with agents[2].client() as inviter, newcomer.client() as client:
        accepted = client.accept(inviter.invite().line)
    assert (accepted.members, accepted.encrypted) == (4, bool(key))
    wait_until_all_alive(*agents, newcomer)
    assert not [line for agent in agents[:2] for line in agent.complaints() if "[ERR]" in line]
