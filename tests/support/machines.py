"""Machines on one network, each with an agent that is set up as usual: any address, a snapshot, perhaps seeds.

machines = Machines(lab, "g1", "g2", "s1")      # s1 runs Serf; gone with the lab
machines.gather()
machines.lab.agents["g1"].kill()
machines.move("g1", "10.47.0.99")
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any

from gossipd.client.blocking import ClientError
from tests.support.netns import Network
from tests.support.processes import Agent, Lab, wait_until
from tests.support.serf import replay

WRITTEN_S = 5.0
SHOWN = 4


class Machines(Network):
    """A network with one agent on each machine. Machines whose names start with "s" run Serf."""

    def __init__(
        self, lab: Lab, *names: str, seeds: Iterable[str] = (), settings: Mapping[str, Mapping[str, Any]] | None = None
    ) -> None:
        """Create the agents. `seeds` names the machines that every agent joins, and `settings` apply to gossipd."""
        super().__init__(names)
        self.lab = lab
        lab.keep(self)
        addresses = [self[name].host for name in seeds]
        self.agents = [self._agent(name, addresses, settings or {}) for name in names]

    def _agent(self, name: str, seeds: list[str], settings: Mapping[str, Mapping[str, Any]]) -> Agent:
        host, snapshot = self[name], str(self.lab.directory / f"{name}.snapshot")
        if name.startswith("s"):
            options = ["-bind=0.0.0.0:7946", f"-snapshot={snapshot}", *(f"-retry-join={seed}" for seed in seeds)]
            return self.lab.serf(name, host.host, host.inside, options=options)
        all_settings = {"snapshot": {"path": snapshot}, "join": {"seeds": seeds}, **settings}
        return self.lab.gossipd(name, host.host, host.inside, options=["--bind", "0.0.0.0"], settings=all_settings)

    def gather(self) -> None:
        """Start all agents, and wait until they see each other and gossipd's snapshots list every member."""
        self.lab.start_cluster(*self.agents)
        for agent in self.agents:
            if agent.kind == "gossipd":
                snapshot = self.lab.directory / f"{agent.name}.snapshot"
                wait_until(
                    lambda snapshot=snapshot: len(replay(snapshot.read_bytes()).alive) >= len(self.agents),
                    f"{agent} has all in its snapshot",
                    WRITTEN_S,
                )

    def move(self, name: str, host: str) -> None:
        """Give the machine `name` the new address `host`."""
        self[name].move(host)
        self.lab.agents[name].host = host

    def wait_until_whole(self, within_s: float) -> None:
        wait_until(self.is_whole, lambda: f"all see each other: {self.differences()}", within_s)

    def is_whole(self) -> bool:
        """Return True if every agent lists exactly these agents, as alive and at their current addresses."""
        return not any(self._differences(agent) for agent in self.agents)

    def differences(self) -> str:
        """Describe how the agents' member lists are wrong, as in "g1: g2 failed 10.47.0.2, g3 unknown"."""
        found = [
            f"{agent.name}: {', '.join(differences)}"
            for agent in self.agents
            if (differences := self._differences(agent))
        ]
        return "; ".join(found[:SHOWN]) + (f"; and {len(found) - SHOWN} more" if len(found) > SHOWN else "")

    def _differences(self, agent: Agent) -> list[str]:
        if not agent.running:
            return ["ended"]
        try:
            seen = {member.name: f"{member.status} {member.host}" for member in agent.members().values()}
        except ClientError:
            return ["does not respond"]
        expected = {other.name: f"alive {other.host}" for other in self.agents}
        return [
            f"{name} {seen.get(name, 'unknown')}"
            for name in {**expected, **seen}
            if seen.get(name) != expected.get(name)
        ]
