"""A port that only one host sees refused may be a firewall, so it does not prove that the member has crashed.

Each daemon has its own network namespace. The grace period in which a member could refute is 0, so only the required
number of witnesses protects it.
"""

from __future__ import annotations

import re

import pytest

from tests.support.netns import Network
from tests.support.processes import wait_until, wait_until_all_see
from tests.support.require import need_iptables

pytestmark = pytest.mark.slow

NAMES = ("one", "two", "three", "four")
SETTINGS = {"swim": {"refusal_grace": 0}, "serf": {"coalesce_period": 0}}
UDP = ("-p", "udp", "--dport", "7946", "-j", "REJECT", "--reject-with", "icmp-port-unreachable")
TCP = ("-p", "tcp", "--dport", "7946", "-j", "REJECT", "--reject-with", "tcp-reset")
REJECTED = 6  # packets; the verdict would come with the first

SEEN_BY_ALL = {"one": "alive", "two": "failed", "three": "alive", "four": "alive"}


@pytest.fixture
def net(lab) -> Network:
    need_iptables("a firewall's REJECT is no crash")
    net = lab.keep(Network(NAMES))
    lab.start_cluster(*(lab.gossipd(name, net[name].host, net[name].inside, settings=SETTINGS) for name in NAMES))
    return net


@pytest.mark.parametrize("place", ["at the one that asks", "at the one that is asked"])
def test_a_member_that_only_one_host_sees_refused_stays_alive(lab, net, place):
    """The victim's own firewall answers exactly as a host without the process would, but only to one of us."""
    watches = [agent.watch("member-failed") for agent in lab.agents.values()]
    if place == "at the one that asks":
        firewall, rule = net["one"], ["OUTPUT", "-d", net["two"].host]
    else:
        firewall, rule = net["two"], ["INPUT", "-s", net["one"].host]
    for protocol in (TCP, UDP):
        firewall.run("iptables", "-A", *rule, *protocol)

    def rejected() -> int:
        (count,) = re.findall(r"-p udp .*-c (\d+)", firewall.run("iptables", "-vS", rule[0]))
        return int(count)

    wait_until(lambda: rejected() >= REJECTED, "one cannot reach two")
    assert [watch.told() for watch in watches] == [[], [], [], []]
    for agent in lab.agents.values():
        wait_until(lambda agent=agent: set(agent.states().values()) == {"alive"}, f"{agent} suspects nobody")


@pytest.mark.parametrize("crash", [False, True], ids=["rejected for all", "killed"])
def test_a_member_that_all_hosts_see_refused_has_crashed(lab, net, crash):
    """This is the control for the previous test: the same firewall rule is enough when it applies to all hosts."""
    one, two, *others = lab.agents.values()
    if crash:
        two.kill()
    else:
        for protocol in (TCP, UDP):
            net["two"].run("iptables", "-A", "INPUT", "-i", "eth0", *protocol)
    wait_until_all_see([one, *others], SEEN_BY_ALL)
    assert "port refused, seen by" in (one.members()["two"].reason or "")
