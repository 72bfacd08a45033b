"""Machines that are unplugged or behind a firewall, in a mixed cluster: each agent has a network namespace."""

from __future__ import annotations

import re

import pytest

from tests.support.netns import Network
from tests.support.processes import alive, wait_until, wait_until_all_see
from tests.support.require import need_iptables

pytestmark = pytest.mark.slow

KINDS = {"g1": "gossipd", "g2": "gossipd", "g3": "gossipd", "s1": "serf"}
# Only the checks of a silent machine or the refusals of a crashed one can end a suspicion within a test.
LONG_SUSPICION = {"swim": {"suspicion_mult": 300, "silence_checks": 4}}
REJECTED = 30  # The UDP packets that the firewall must have rejected. They belong to about ten probes.


def mixed_cluster(lab, victim_kind, ipv6=False):
    """Start the agents in KINDS and one more, the victim. Return the network, the victim and the others."""
    kinds = {**KINDS, "victim": victim_kind}
    net = lab.keep(Network(kinds, ipv6=ipv6))
    hosts = {name: f"[{net[name].host}]" if ipv6 else net[name].host for name in kinds}
    agents = [lab.agent(kind, name, hosts[name], net[name].inside, **options(kind)) for name, kind in kinds.items()]
    lab.start_cluster(*agents)
    return net, agents[-1], agents[:-1]


def options(kind):
    return {"settings": LONG_SUSPICION} if kind == "gossipd" else {"options": ["-profile=wan"]}


@pytest.mark.parametrize(("kind", "ipv6"), [("gossipd", False), ("serf", True)])
def test_an_unplugged_machine_is_declared_dead_by_checks_and_serf_accepts_the_verdict(lab, kind, ipv6):
    net, victim, others = mixed_cluster(lab, kind, ipv6)
    net.unplug(victim.name)
    wait_until_all_see(others, {**alive(others), victim.name: "failed"})
    assert "declared dead by g" in others[0].log_text()


@pytest.mark.parametrize("kind", ["gossipd", "serf"])
def test_a_member_whose_firewall_rejects_udp_stays_alive_until_it_crashes(lab, kind):
    need_iptables("a member behind a firewall that rejects UDP")
    net, victim, others = mixed_cluster(lab, kind)
    watch = others[0].watch("member-failed")
    net[victim.name].run("iptables", "-A", "INPUT", "-p", "udp", "--dport", "7946", "-j", "REJECT")

    def rejected() -> int:
        return int(re.findall(r"-c (\d+)", net[victim.name].run("iptables", "-vS", "INPUT"))[-1])

    wait_until(lambda: rejected() >= REJECTED, "the firewall has rejected many probes", 90.0)
    assert watch.told() == []
    victim.kill()
    wait_until_all_see(others, {**alive(others), victim.name: "failed"})
    assert "port refused" in others[0].log_text()
