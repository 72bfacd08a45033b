"""Agents without a key on public addresses, for which the documentation networks stand in."""

from __future__ import annotations

import socket
import sys
from collections.abc import Iterable, Iterator

import pytest

from gossipd.client.blocking import ClientError
from gossipd.core.mdns.service import ServiceRecords
from tests.support.netns import Network
from tests.support.processes import Agent, Gossipd, Lab, Serf, wait_until, wait_until_all_alive

pytestmark = pytest.mark.slow

SUBNET = "203.0.113"
REMOTE = "198.51.100.2"


class Daemon(Gossipd):
    """A daemon that listens on all addresses, as it does by default. IPv4 sources then arrive as IPv4-mapped ones."""

    def argv(self, join: Iterable[str]) -> list[str]:
        return [*super().argv(join), "--bind", "::", "--advertise", self.gossip]


class SerfAgent(Serf):
    """gossipd's own `serf agent`."""

    def argv(self, join: Iterable[str]) -> list[str]:
        return [sys.executable, "-m", "gossipd.serfcli", *super().argv(join)[1:]]


class Site:
    """The hosts a, b and c on one link, and the host `far` behind a router."""

    def __init__(self, lab: Lab) -> None:
        self.lab = lab
        self.net = lab.keep(Network(["a", "b", "c", "router"]))
        for number, name in enumerate(["a", "b", "c", "router"], 1):
            self.net[name].move(f"{SUBNET}.{number}")
        for name in "abc":
            self.net[name].run("ip", "route", "add", "default", "via", f"{SUBNET}.4")
        self.net.add_private_host("far", self.net["router"], REMOTE, "198.51.100.1")

    def daemon(self, name: str, *options: str) -> Daemon:
        host = self.net[name]
        snapshot = ("--snapshot", str(self.lab.directory / f"{name}.snapshot"))
        daemon = Daemon(name, host.host, self.lab.directory, host.inside, options=[*snapshot, *options])
        self.lab.agents[name] = daemon
        return daemon

    def serf(self, name: str, *options: str) -> Serf:
        return self.lab.serf(name, self.net[name].host, self.net[name].inside, options=options)

    def send_from(self, name: str, host: str) -> None:
        """Give a host a further address, and make it the source of everything that it sends on the link."""
        self.net[name].add_address(host)
        self.net[name].run("ip", "route", "replace", f"{SUBNET}.0/24", "dev", "eth0", "src", host)


@pytest.fixture
def site() -> Iterator[Site]:
    with Lab() as lab:
        yield Site(lab)


def join_error(agent: Agent, target: Agent) -> str:
    with pytest.raises(ClientError) as error:
        agent.join(target.gossip)
    return str(error.value)


def test_a_stranger_is_refused_until_the_setting_of_one_member_names_it(site: Site) -> None:
    a, b, far = site.daemon("a", "--join", f"{SUBNET}.2"), site.daemon("b"), site.daemon("far")
    site.lab.start(a, b, far)
    b.join(a.gossip)
    wait_until_all_alive(a, b)
    status, _, error = far.ctl("join", a.host)
    assert status == 1
    assert f"add {REMOTE} to network.trusted" in " ".join(error.split())
    assert far.statuses() == {"far": "alive"}
    assert a.statuses() == {"a": "alive", "b": "alive"}

    a.config.write_text(f'[network]\ntrusted = ["{REMOTE}"]\n')
    assert a.ctl("reload")[0] == 0
    assert far.ctl("join", a.host)[0] == 0
    wait_until_all_alive(a, b, far)
    assert b.ctl("reachability")[0] == 0


def test_the_status_of_a_stranger_whose_seed_refuses_it_advises_the_setting(site: Site) -> None:
    a, far = site.daemon("a"), site.daemon("far", "--join", f"{SUBNET}.1")
    a.start()
    far.start()
    advice = "add this machine's address to network.trusted"
    wait_until(lambda: advice in " ".join(far.ctl("status")[1].split()), lambda: far.ctl("status")[1])


def test_serf_agent_has_a_flag_for_a_stranger_that_runs_serf(site: Site) -> None:
    far = site.serf("far")
    a = site.lab.agents["a"] = SerfAgent("a", site.net["a"].host, site.lab.directory, site.net["a"].inside, "")
    site.lab.start(a, far)
    assert "-trusted" in join_error(far, a)
    assert far.statuses() == {"far": "alive"}
    a.kill()
    a.options = ["-trusted=198.51.100.0/24"]
    a.start()
    assert far.join(a.gossip) == 1
    wait_until_all_alive(a, far)


@pytest.mark.parametrize("ipv6", [False, True], ids=["ipv4", "ipv6"])
def test_neighbours_find_each_other_although_they_send_from_other_addresses(site: Site, ipv6: bool) -> None:
    for number, name in enumerate("ab", 1):
        host = site.net[name]
        if ipv6:
            host.host = f"[2001:db8::{number}]"
            host.run("ip", "addr", "add", f"2001:db8::{number}/64", "dev", "eth0", "nodad", "preferred_lft", "0")
            host.add_address(f"2001:db8::10{number}")
        else:
            site.send_from(name, f"{SUBNET}.10{number}")
    a, b, far = (site.daemon(name, "--discover", "app") for name in ("a", "b", "far"))
    site.lab.start(a, b, far)
    wait_until_all_alive(a, b)
    assert (a.ctl("reachability")[0], b.ctl("reachability")[0]) == (0, 0)


def test_a_join_by_mdns_advises_no_setting(site: Site) -> None:
    a, b = (site.daemon(name, "--discover", "app") for name in "ab")
    a.start()
    b.start()
    wait_until_all_alive(a, b)
    assert "network.trusted" not in a.log_text() + b.log_text()


def test_a_serf_agent_that_only_asks_by_mdns_joins_at_its_first_attempt(site: Site) -> None:
    a, b = site.daemon("a", "--discover", "app"), site.serf("b", "-discover=app", "-iface=eth0")
    a.start()
    b.start()
    wait_until_all_alive(a, b)
    wait_until(lambda: "agent.mdns:" in b.log_text(), "Serf reports its first attempt")
    assert "agent.mdns: Joined" in b.log_text()
    assert "untrusted host" not in b.log_text()


def test_an_announcement_from_behind_a_router_makes_no_neighbour(site: Site) -> None:
    a, far = site.daemon("a", "--discover", "app"), site.daemon("far")
    site.lab.start(a, far)
    announcement = ServiceRecords("app", "far", (REMOTE, 7946)).announcement()

    def is_dropped() -> bool:
        listing = site.net["a"].run("ss", "-Hnul", "src", a.host)
        with site.net["far"].inside(), socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
            sock.bind(("", 5353))
            for line in listing.splitlines():
                sock.sendto(announcement, (a.host, int(line.split()[3].rpartition(":")[2])))
        return any("mdns response not from this link" in section for section in a.stats().values())

    wait_until(is_dropped, "the announcement arrives")
    assert "untrusted host" in join_error(far, a)


def test_members_with_several_addresses_rejoin_from_their_snapshots(site: Site) -> None:
    site.send_from("a", f"{SUBNET}.101")
    site.send_from("b", f"{SUBNET}.102")
    a, b = site.daemon("a", "--trusted", f"{SUBNET}.0/24"), site.daemon("b")
    site.lab.start_cluster(a, b)
    for daemon in (a, b):
        daemon.process.terminate()
        daemon.wait_for_exit()
    a.options = a.options[:-2]
    site.lab.start(a, b)
    wait_until_all_alive(a, b)
    assert (a.ctl("reachability")[0], b.ctl("reachability")[0]) == (0, 0)


def test_an_invitation_admits_a_stranger_to_a_cluster_without_a_key(site: Site) -> None:
    a, b, far = site.daemon("a", "--trusted", f"{SUBNET}.2"), site.daemon("b"), site.daemon("far")
    site.lab.start_cluster(a, b)
    far.start()
    with a.client() as inviter, far.client() as invitee:
        assert not invitee.accept(inviter.invite().line).encrypted
    wait_until_all_alive(a, b, far)
