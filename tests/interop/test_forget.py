"""Forgetting one and hundreds of members in a cluster of real daemons, a real Serf agent and a stand-in fleet."""

from __future__ import annotations

import pytest

from tests.support.fleet import Fleet


@pytest.mark.slow
def test_old_failures_and_then_a_fresh_one_are_forgotten_by_both_kinds_and_verified():
    with Fleet(4, healthy=True) as fleet:
        others = [fleet.lab.gossipd("g2", key=fleet.key), fleet.lab.serf("s1", key=fleet.key)]
        agents = [fleet.daemon, *others]
        fleet.start_agents(*others)
        old = fleet.add_short_lived(200)
        (fresh,) = fleet.add_short_lived(1, ago_s=0.0)

        screen = fleet.on_terminal("forget", "--failed-for", "1h")
        assert screen.lines == [
            "forgot 200 members, confirmed by 6 of 6 live members:",
            "    ip-10-0-200-[4-203].eu-central-1.compute.internal",
        ]
        assert screen.status == 0
        for agent in agents:
            statuses = agent.statuses()
            assert statuses[fresh] == "failed" and statuses.keys().isdisjoint(old), agent

        with fleet.daemon.client() as client:
            result = client.forget(fresh)
        assert (len(result.confirmed), result.unconfirmed, result.silent) == (6, [], [])
        assert "s1" in result.confirmed and not any(fresh in agent.statuses() for agent in agents)
