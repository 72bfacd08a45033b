"""Hosts on a bridge, for tests in which agents find each other by multicast DNS."""

from __future__ import annotations

import json
from collections.abc import Iterable

from tests.support.netns import Network
from tests.support.processes import Agent, Gossipd, Lab, Serf

# The deadline for discovery. It is shorter than the minute after which agents repeat their question anyway.
FIND_S = 45.0
GROUP = ("224.0.0.251", 5353)
GROUP_V6 = "ff02::fb"


class Bridge(Network):
    """Hosts that can send multicast packets as soon as they are created.

    They have default routes, without which Serf's agent crashes. `ipv4` and `ipv6` select their address families.
    `gossip` is the IP version that the agents gossip over, 4 or 6.
    """

    def __init__(self, lab: Lab, names: Iterable[str], ipv4: bool = True, ipv6: bool = True, gossip: int = 4) -> None:
        super().__init__(names)
        self.lab = lab
        lab.keep(self)
        # With only one family, Serf's agent crashes if -iface is given.
        self._serf_options = ["-discover=app", *(["-iface=eth0"] if ipv4 and ipv6 else [])]
        for number, name in enumerate(names, 1):
            host = self[name]
            host.run("sh", "-c", f"echo {int(not ipv6)} >/proc/sys/net/ipv6/conf/all/disable_ipv6")
            host.run("ip", "route", "add", "default", "dev", "eth0")
            if not ipv4:
                host.run("ip", "-4", "addr", "flush", "dev", "eth0")
            if gossip == 6:
                host.host = f"[2001:db8::{number}]"
                host.run("ip", "addr", "add", f"2001:db8::{number}/64", "dev", "eth0", "nodad")
                host.run("ip", "-6", "route", "add", "default", "dev", "eth0")

    def gossipd(self, name: str, at: str, host: str = "", options: Iterable[str] = (), **discovery: object) -> Gossipd:
        """Add a daemon on the host named `at`. The keyword arguments go into its [discovery] section."""
        settings = {"discovery": {"cluster": "app"} | discovery}
        return self.lab.gossipd(name, host or self[at].host, self[at].inside, settings=settings, options=options)

    def serf(self, name: str, at: str) -> Serf:
        """Add a Serf agent with discovery on the host named `at`."""
        return self.lab.serf(name, self[at].host, self[at].inside, options=self._serf_options)


def discovered(agent: Agent, *options: str) -> dict[str, list[dict]]:
    """Return the JSON output of `gossipctl discover`."""
    return json.loads(agent.ctl("discover", "-o", "json", *options)[1])


def seen(agent: Agent, *options: str) -> dict[str, dict]:
    """Return the nodes that `gossipctl discover` lists, by name."""
    return {node["name"]: node for node in discovered(agent, *options)["seen"]}
