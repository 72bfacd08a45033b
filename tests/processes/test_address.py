"""Machines whose address comes late or changes, with default settings for addresses."""

from __future__ import annotations

from collections.abc import Sequence

import pytest

from tests.support.netns import Namespace, Network
from tests.support.processes import Agent, Gossipd, Lab, wait_until, wait_until_all_alive

pytestmark = pytest.mark.slow

# A new address is known everywhere after 2 s. The deadline is below the 30 s between periodic push/pulls.
MOVED_S = 25.0
EVERYWHERE = "[::]"


def gossipd(lab: Lab, name: str, host: Namespace) -> Gossipd:
    settings = {"snapshot": {"path": str(lab.directory / f"{name}.snapshot")}}
    return lab.gossipd(name, EVERYWHERE, host.inside, settings=settings)


def wait_until_known_at(agents: Sequence[Agent], name: str, host: str) -> None:
    for agent in agents:
        wait_until(
            lambda agent=agent: host in [member.host for member in agent.members().values()],
            f"{agent} knows {name} at {host}",
            MOVED_S,
        )
    wait_until_all_alive(*agents, within_s=MOVED_S)


def test_a_node_keeps_its_name_when_its_address_changes(lab: Lab) -> None:
    with Network("abc") as net:
        ann, bea = gossipd(lab, "ann", net["a"]), gossipd(lab, "bea", net["b"])
        cal = lab.serf("cal", net["c"].host, net["c"].inside)
        agents: list[Agent] = [ann, bea, cal]
        lab.start(*agents)
        ann.join(net["b"].host, net["c"].host)
        wait_until_all_alive(*agents)
        snapshot = lab.directory / "ann.snapshot"
        wait_until(lambda: snapshot.exists() and b"cal" in snapshot.read_bytes(), "ann has a snapshot", MOVED_S)
        watch = bea.watch("*")

        net["a"].move("10.47.0.101")  # while it runs
        wait_until_known_at(agents, "ann", "10.47.0.101")
        wait_until(lambda: b"101" in snapshot.read_bytes(), "ann's snapshot has its new address", MOVED_S)

        with ann.quick_restart():  # while it is down
            ann.kill()
            net["a"].move("10.47.0.102")
        wait_until_known_at(agents, "ann", "10.47.0.102")
        wait_until(
            lambda: "10.47.0.102" in [member.host for _, event in watch.events for member in event.members],
            "bea's users see the new address",
            MOVED_S,
        )
        assert "member-failed ann" not in watch.told()
        cal.wait_for_log("EventMemberJoin: ann 10.47.0.102")
        assert "EventMemberFailed" not in cal.log_text()


def test_machines_with_only_link_local_addresses_form_a_cluster(lab: Lab) -> None:
    """Also by TCP, where the addresses in the member list need the scope of our own."""

    def link_local(host: Namespace) -> str:
        shown = host.run("ip", "-6", "-o", "addr", "show", "dev", "eth0", "scope", "link", "-tentative")
        return f"[{shown.split()[3].partition('/')[0]}%eth0]" if shown else ""

    with Network("ab") as net:
        hosts = [wait_until(lambda name=name: link_local(net[name]), "the address is usable", MOVED_S) for name in "ab"]
        often = {"swim": {"push_pull_interval": "1s"}, "log": {"level": "debug"}}
        ann, bea = [
            lab.gossipd(name, host, net[at].inside, settings=often)
            for name, host, at in zip(("ann", "bea"), hosts, "ab", strict=True)
        ]
        lab.start(ann, bea)
        ann.join(hosts[1])
        wait_until_all_alive(ann, bea)
        wait_until(lambda: "purpose=sync" in ann.log_text().partition("joined")[2], "a push/pull followed", MOVED_S)
        assert "invalid argument" not in ann.log_text() + bea.log_text()


@pytest.mark.parametrize("interface", ["", "eth0"], ids=["all interfaces", "one interface"])
def test_a_node_without_an_address_waits_for_one(lab: Lab, interface: str) -> None:
    with Network("ab") as net:
        host = net["a"].host
        net["a"].run("ip", "addr", "flush", "dev", "eth0")
        ann, bea = gossipd(lab, "ann", net["a"]), gossipd(lab, "bea", net["b"])
        if interface:
            ann.config.write_text(ann.config.read_text() + f'[network]\ninterface = "{interface}"\n')
        ann.launch([net["b"].host])
        bea.start()
        ann.ready()
        assert ann.stats()["gossipd"]["waiting_for"] == "a network address"
        assert bea.statuses() == {"bea": "alive"}
        net["a"].run("ip", "addr", "add", f"{host}/24", "dev", "eth0")
        wait_until_known_at([ann, bea], "ann", host)
        if interface:
            net["a"].move("10.47.0.101")
            wait_until_known_at([ann, bea], "ann", "10.47.0.101")
