"""`gossipctl status` names the cause of real faults, and clears it after the repair.

Each encrypted cluster has three gossipd and one Serf agent, each on its own machine. The tests mostly wait, so the
faults of a round run in parallel, each in its own cluster.
"""

from __future__ import annotations

import json
import signal
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from dataclasses import dataclass

import pytest

from tests.support.netns import Network
from tests.support.processes import TOGETHER_S, Agent, Gossipd, Lab, wait_until_all_alive
from tests.support.require import need_iptables

KEY, OTHER_KEY = "MDEyMzQ1Njc4OWFiY2RlZg==", "ZmVkY2JhOTg3NjU0MzIxMA=="
OBSERVERS = ("g1", "g2", "g3")
SPARE = "spare"  # a machine without an agent
KNOWN_S = 90.0  # A cause is usually known after 2 to 18 s.
MENDED_S = 50.0  # A trouble usually ends 1 to 12 s after the repair.
POLL_S = 0.5
OF_THIS_MACHINE = "own overload"  # troubles that the test machine may really have


class Cluster(Network):
    def __init__(self, lab: Lab) -> None:
        super().__init__((*OBSERVERS, "s1", SPARE))
        self.lab, self.agents = lab, lab.agents
        lab.keep(self)
        for name in OBSERVERS:
            self.gossipd(name)
        lab.serf("s1", self["s1"].host, self["s1"].inside, key=KEY)

    def gossipd(self, name: str, key: str = KEY, machine: str = "") -> Gossipd:
        """Add a daemon without starting it. It replaces the agent on `machine`, which defaults to `name`."""
        machine = machine or name
        directory = self.lab.directory / machine
        directory.mkdir(exist_ok=True)
        settings = {"snapshot": {"path": str(directory / "snapshot")}, "join": {"seeds": [self["g1"].host]}}
        agent = Gossipd(name, self[machine].host, directory, self[machine].inside, key=key, settings=settings)
        self.agents[machine] = agent
        return agent

    def stop(self, name: str) -> None:
        self.agents[name].signal(signal.SIGTERM)
        self.agents[name].wait_for_exit()

    def restart(self, name: str, key: str = KEY) -> None:
        self.stop(name)
        self.gossipd(name, key).launch()

    def rename_clone(self) -> None:
        """Wait until the clone has exited, and start it under a new name, as its log advises."""
        self.agents[SPARE].wait_for_exit(TOGETHER_S)
        self.gossipd("g4", machine=SPARE).launch()

    def close_udp(self, name: str, *rule: str) -> None:
        self[name].run("iptables", "-A", *rule, "-p", "udp", "-j", "DROP")

    def open_udp(self, *names: str) -> None:
        for name in names:
            self[name].run("iptables", "-F")

    def status(self, name: str) -> list[str]:
        """Return the troubles that a member reports, such as "crash g3". A local trouble has no member name."""
        code, document, error = self.agents[name].ctl("status", "-o", "json")
        if code not in (0, 4):
            return [error]  # it may have just been started
        troubles = json.loads(document)["troubles"]
        return [" ".join((one["cause"], *one["members"])) for one in troubles if one["cause"] != OF_THIS_MACHINE]


@dataclass(frozen=True)
class Case:
    begin: Callable[[Cluster], None]
    end: Callable[[Cluster], None]
    known: dict[str, str]  # by observer


def cut_link(cluster: Cluster) -> None:
    for one, other in (("g2", "g3"), ("g3", "g2")):
        cluster.close_udp(one, "INPUT", "-s", cluster[other].host)


ROUNDS = {
    "machines and networks": {
        "crash": Case(
            lambda one: one.agents["g3"].kill(),
            lambda one: one.agents["g3"].launch(),
            {"g1": "crash g3", "g2": "crash g3"},
        ),
        "cut cable": Case(
            lambda one: one.unplug("g3"),
            lambda one: one.plug("g3"),
            {"g1": "down g3", "g2": "down g3", "g3": "isolated"},
        ),
        "UDP closed between two": Case(
            cut_link, lambda one: one.open_udp("g2", "g3"), {"g2": "udp here g3", "g3": "udp here g2"}
        ),
        "own firewall": Case(
            lambda one: one.close_udp("g3", "OUTPUT"),
            lambda one: one.open_udp("g3"),
            {"g1": "udp here g3", "g2": "udp here g3", "g3": "own firewall"},
        ),
        "Serf's agent hangs": Case(
            lambda one: one.agents["s1"].signal(signal.SIGSTOP),
            lambda one: one.agents["s1"].signal(signal.SIGCONT),
            dict.fromkeys(OBSERVERS, "overload s1"),
        ),
    },
    "keys, names and processes": {
        "wrong key": Case(
            lambda one: one.restart("g3", OTHER_KEY),
            lambda one: one.restart("g3"),
            {"g1": "key g3", "g2": "key g3", "g3": "own key"},
        ),
        "no key": Case(
            lambda one: one.restart("g3", ""),
            lambda one: one.restart("g3"),
            {"g1": "key g3", "g2": "key g3", "g3": "own key"},
        ),
        "cloned machine": Case(
            lambda one: one.gossipd("g3", machine=SPARE).launch(),
            Cluster.rename_clone,
            {"g1": "name g3", "g2": "name g3"},
        ),
        "gossipd hangs": Case(
            lambda one: one.agents["g3"].signal(signal.SIGSTOP),
            lambda one: one.agents["g3"].signal(signal.SIGCONT),
            {"g1": "overload g3", "g2": "overload g3"},
        ),
        "Serf's agent crashes": Case(
            lambda one: one.agents["s1"].kill(),
            lambda one: one.agents["s1"].launch([one["g1"].host]),
            dict.fromkeys(OBSERVERS, "crash s1"),
        ),
    },
}


@pytest.fixture(scope="module")
def clusters() -> Iterator[list[Cluster]]:
    need_iptables("the causes of troubles")
    with ExitStack() as stack:
        found = [Cluster(stack.enter_context(Lab())) for _ in range(max(map(len, ROUNDS.values())))]
        agents: list[Agent] = [agent for cluster in found for agent in cluster.agents.values()]
        for agent in agents:
            agent.launch()
        for agent in agents:
            agent.ready()
        for cluster in found:
            cluster.agents["s1"].join(cluster["g1"].host)
        for cluster in found:
            wait_until_all_alive(*cluster.agents.values())
        yield found


def wait_for(expected, within_s):
    """Wait until each observer has reported exactly the troubles in `expected`.

    The keys of `expected` are (case, observer, cluster).
    """
    begun = time.monotonic()
    while True:
        said = {(case, name): cluster.status(name) for case, name, cluster in expected}
        expected = {key: known for key, known in expected.items() if said[key[:2]] != known}
        if not expected:
            return
        assert time.monotonic() < begun + within_s, {(case, name): said[case, name] for case, name, _ in expected}
        time.sleep(POLL_S)


@pytest.mark.parametrize("cases", ROUNDS.values(), ids=ROUNDS)
def test_status_names_each_cause_and_clears_it_after_the_repair(clusters, cases):
    for cluster, case in zip(clusters, cases.values(), strict=True):
        case.begin(cluster)
    wait_for(
        {
            (title, name, cluster): [known]
            for cluster, (title, case) in zip(clusters, cases.items(), strict=True)
            for name, known in case.known.items()
        },
        KNOWN_S,
    )
    for cluster, case in zip(clusters, cases.values(), strict=True):
        case.end(cluster)
    wait_for(
        {(title, name, cluster): [] for cluster, title in zip(clusters, cases, strict=True) for name in OBSERVERS},
        MENDED_S,
    )


def test_a_restart_is_no_trouble(clusters):
    cluster = clusters[0]
    before = {name: len(cluster.agents[name].log_text()) for name in ("g1", "g2")}
    # The others wait only 6 s for a member that has announced its stop.
    with cluster.agents["g3"].quick_restart():
        cluster.stop("g3")
    wait_until_all_alive(*cluster.agents.values())
    wait_for({("restart", name, cluster): [] for name in OBSERVERS}, 0.0)
    for name, length in before.items():
        news = cluster.agents[name].log_text()[length:]
        assert "member-failed" not in news and "trouble name=g3" not in news
