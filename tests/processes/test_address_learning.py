"""Nodes that must learn their address from their peers, as under Vagrant, and nodes that must keep theirs."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import closing, contextmanager
from typing import Any

import pytest

from tests.support.netns import Namespace, Network
from tests.support.processes import Agent, Gossipd, Lab, wait_until

pytestmark = pytest.mark.slow

SHARED = "10.0.2.15"
SETTLED_S = 25.0  # This is below the 30 s between periodic push/pulls.
NAT_ROUTER = """
ip link add lan type veth peer name eth0 netns {}
ip link set lan up
ip addr add 192.168.77.1/24 dev lan
echo 1 > /proc/sys/net/ipv4/ip_forward
iptables -t nat -A POSTROUTING -o eth0 -j MASQUERADE
"""


@contextmanager
def vagrant(names: str) -> Iterator[Network]:
    """Yield machines that share the network of eth0, and all have SHARED and a default route that leads nowhere."""
    with Network(names) as net:
        for name in names:
            commands = (
                "link add nat0 type veth peer name far-nat0; link set nat0 up; link set far-nat0 up;"
                f"addr add {SHARED}/24 dev nat0; route add default via 10.0.2.2"
            )
            net[name].run("sh", "-c", f"echo '{commands}' | tr ';' '\\n' | ip -batch -")
        yield net


def gossipd(lab: Lab, name: str, host: Namespace, **settings: dict[str, Any]) -> Gossipd:
    """Add a daemon that listens on all addresses and keeps its snapshot and keys."""
    state = lab.directory / f"{name}.state"
    state.mkdir()

    @contextmanager
    def place() -> Iterator[None]:
        with host.inside(), pytest.MonkeyPatch.context() as patch:
            patch.setenv("STATE_DIRECTORY", str(state))
            yield

    return lab.gossipd(name, "", place, settings=settings, options=["--bind", ":7946", "--rpc-addr", "127.0.0.1:7373"])


def wait_until_listed(agents: list[Agent], **hosts: str) -> None:
    """Wait until each agent lists exactly these members, alive and at these addresses."""
    expected = {name: (host, "alive") for name, host in hosts.items()}
    for agent in agents:

        def view(agent: Agent = agent) -> dict[str, tuple[str, str]]:
            return {name: (member.host, member.status) for name, member in agent.members().items()}

        wait_until(lambda: view() == expected, lambda agent=agent: f"{agent} lists {expected}, not {view()}", SETTLED_S)


def moves(agent: Agent) -> int:
    return agent.log_text().count("this node's address changed")


def invite(agent: Agent, *options: str) -> str:
    status, output, errors = agent.ctl("invite", *options)
    assert status == 0, errors
    return output.split()[-1]


def test_three_commands_make_a_cluster_that_survives_reboots(lab: Lab) -> None:
    with vagrant("abc") as net:
        ann, bea, cal = agents = [gossipd(lab, name, net[name[0]]) for name in ("ann", "bea", "cal")]
        hosts = {"ann": "10.47.0.1", "bea": "10.47.0.2", "cal": "10.47.0.3"}
        lab.start(*agents)
        line = invite(ann, "--uses", "2")
        assert line.startswith(f"10.47.0.1,{SHARED}/")
        assert bea.ctl("accept", line) == (0, "joined: 2 members, encrypted\n", "")
        assert cal.ctl("accept", line) == (0, "joined: 3 members, encrypted\n", "")
        wait_until_listed(agents, **hosts)
        assert invite(ann).startswith("10.47.0.1/")
        info = bea.ctl("info")[1]
        assert "10.47.0.2:7946" in info and f"the inviting machine has {SHARED} too" in info

        bea.kill()
        bea.start()
        assert bea.stats()["gossipd"]["advertise"] == "10.47.0.2:7946"
        cal.kill()
        net["c"].run("ip", "addr", "flush", "dev", "eth0")  # This interface is configured late in the boot.
        cal.start()
        net["c"].add_address(hosts["cal"])
        wait_until_listed(agents, **hosts)
        assert [moves(agent) for agent in agents] == [1, 1, 2]
        assert not any("name conflicts" in agent.log_text() for agent in agents)


def test_an_invitation_with_an_address_moves_both_machines(lab: Lab) -> None:
    with vagrant("ab") as net:
        ann, bea = agents = [gossipd(lab, name, net[name[0]]) for name in ("ann", "bea")]
        lab.start(*agents)
        assert bea.ctl("accept", invite(ann, "--address", "10.47.0.1")) == (0, "joined: 2 members, encrypted\n", "")
        wait_until_listed(agents, ann="10.47.0.1", bea="10.47.0.2")


@pytest.mark.parametrize("way", ["join", "seeds", "mdns"])
def test_machines_with_the_same_address_find_their_own(lab: Lab, way: str) -> None:
    settings = {"join": {}, "seeds": {"join": {"seeds": ["10.47.0.1"]}}, "mdns": {"discovery": {"cluster": "shop"}}}[
        way
    ]
    with vagrant("abc") as net:
        ann, bea, cal = agents = [gossipd(lab, name, net[name[0]], **settings) for name in ("ann", "bea", "cal")]
        lab.start(*agents)
        if way == "join":
            assert [agent.ctl("join", "10.47.0.1") for agent in (bea, cal)] == [(0, "joined\n", "")] * 2
        wait_until_listed(agents, ann="10.47.0.1", bea="10.47.0.2", cal="10.47.0.3")
        assert [moves(agent) for agent in agents] == [1, 1, 1]


def test_a_node_learns_its_address_among_serfs_agents(lab: Lab) -> None:
    with vagrant("ab") as net:
        agents = [lab.serf("ann", net["a"].host, net["a"].inside), gossipd(lab, "bea", net["b"])]
        lab.start(*agents)
        assert agents[1].ctl("join", "10.47.0.1") == (0, "joined\n", "")
        wait_until_listed(agents, ann="10.47.0.1", bea="10.47.0.2")


def test_an_address_that_works_is_kept_although_the_join_uses_another_network(lab: Lab) -> None:
    with Network("abc") as net:
        net.second_network("eth1", "10.48.0")
        ann, bea, cal = agents = [gossipd(lab, name, net[name[0]]) for name in ("ann", "bea", "cal")]
        lab.start(*agents)
        line = invite(ann)
        assert bea.ctl("accept", line)[0] == 0
        assert cal.ctl("accept", invite(ann, "--address", "10.48.0.1"))[0] == 0
        assert bea.ctl("join", "10.48.0.3")[0] == 0
        wait_until_listed(agents, ann="10.47.0.1", bea="10.47.0.2", cal="10.47.0.3")
        assert [moves(agent) for agent in agents] == [0, 0, 0]


def test_a_node_restarts_at_another_address_of_the_same_machine_without_a_name_conflict(lab: Lab) -> None:
    with Network("ab") as net:
        net.second_network("eth1", "10.48.0")
        ann, bea = agents = [gossipd(lab, name, net[name[0]]) for name in ("ann", "bea")]
        lab.start(*agents)
        assert bea.ctl("accept", invite(ann))[0] == 0
        bea.kill()
        bea.options += ["--advertise", "10.48.0.2"]
        bea.start()
        wait_until_listed(agents, ann="10.47.0.1", bea="10.48.0.2")
        assert "name conflicts" not in bea.log_text()


def test_a_machine_behind_nat_fails_to_join_and_keeps_its_address(lab: Lab) -> None:
    with Network("ar") as net:
        router = net["r"]
        inner = Namespace()
        lab.keep(closing(inner))
        inner_path = f"/proc/{os.getpid()}/fd/{inner.fd}"
        router.run("sh", "-ec", NAT_ROUTER.format(inner_path))
        inner.run("sh", "-ec", "ip link set eth0 up; ip addr add 192.168.77.2/24 dev eth0")
        inner.run("ip", "route", "add", "default", "via", "192.168.77.1")
        ann, bea = gossipd(lab, "ann", net["a"]), gossipd(lab, "bea", inner)
        lab.start(ann, bea)
        status, output, errors = bea.ctl("join", "10.47.0.1")
        assert (status, output) == (1, "")
        assert "ann has not reached this node at its advertised address 192.168.77.2:7946" in errors
        assert "sees its packets come from 10.47.0.2" in errors and "set network.advertise" in errors
        assert moves(bea) == 0 and ann.statuses() == {"ann": "alive"}
