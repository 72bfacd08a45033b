"""Two gossipd and two Serf agents in one cluster, plain and encrypted, both at the same time."""

from __future__ import annotations

import signal
from collections.abc import Iterator
from contextlib import ExitStack

import pytest

from tests.support.processes import (
    GOSSIPCTL,
    Agent,
    Lab,
    Serf,
    Watch,
    alive,
    wait_until,
    wait_until_all_see,
    wait_until_gossip_ends,
)
from tests.support.rpc import Connection, ask

KEY = "AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8="
TAGS = {"role": "web", "état": "prêt", "empty": ""}
# Serf detects a crash in 5 to 8 s, or in 24 s if no other member confirms the suspicion.
FAIL_S = 90.0
LEAVE_S = 60.0
EVENT_S = 60.0
# How long `force_leave` waits before its second call.
FIRST_CALL_S = 10.0


class Mixed:
    """A cluster of gossipd g1, g2 and Serf s1, s2. All compress packets, except Serf in the encrypted cluster."""

    def __init__(self, lab: Lab, key: str) -> None:
        self.lab = lab
        compressing = {"network": {"compression": True}}
        self.g1, self.g2 = (lab.gossipd(name, key=key, tags=TAGS, settings=compressing) for name in ("g1", "g2"))
        options = ["-disable-compression"] if key else []
        self.s1, self.s2 = (lab.serf(name, key=key, tags=TAGS, options=options) for name in ("s1", "s2"))
        self.agents: list[Agent] = [self.g1, self.g2, self.s1, self.s2]
        lab.start(*self.agents)
        self._watches = [agent.watch("*") for agent in (self.g1, self.s1)]

    def restore(self) -> None:
        """Restart the agents that an earlier test ended, and wait until all four list each other.

        Also wait until g1 and s1 have reported the joins, which they would otherwise coalesce with the next event.
        """
        # A Serf agent erases a member that has returned if it then receives a late copy of that member's prune.
        wait_until_gossip_ends(*self.agents)
        for agent in self.agents:
            if not agent.running:
                agent.start()
        for agent in self.agents[1:]:
            agent.join(*(seed.gossip for seed in (self.g1, self.s1) if seed is not agent))
        self.wait_until_all_see(LEAVE_S)
        wait_until(lambda: all(map(self._has_reported_all_joins, self._watches)), "the joins are told", EVENT_S)

    def _has_reported_all_joins(self, watch: Watch) -> bool:
        last = {name: kind for kind, name in map(str.split, watch.told())}
        others = [agent.name for agent in self.agents if agent is not watch.agent]
        return all(last.get(name) in ("member-join", "member-update") for name in others)

    def wait_until_all_see(self, within_s: float, **others: str) -> None:
        """Wait until the running agents list each other as alive, and the members in `others` with those statuses."""
        running = [agent for agent in self.agents if agent.running]
        wait_until_all_see(running, {**alive(running), **others}, within_s)

    def force_leave(self, through: Agent, name: str, after: dict[str, str], prune: bool = False) -> None:
        """Force `name` out, and wait until the running agents list each other and the members in `after`.

        That may take a second call. An earlier intent that has not reached all members can have the same Lamport time,
        and each member keeps the intent that it receives first.
        """
        for within_s in (FIRST_CALL_S, LEAVE_S):
            with through.client() as client:
                client.force_leave(name, prune=prune)
            try:
                return self.wait_until_all_see(within_s, **after)
            except AssertionError:
                if within_s == LEAVE_S:
                    raise


@pytest.fixture(scope="module")
def both() -> Iterator[list[Mixed]]:
    with ExitStack() as stack:
        yield [Mixed(stack.enter_context(Lab()), key) for key in ("", KEY)]


@pytest.fixture
def clusters(both: list[Mixed]) -> list[Mixed]:
    """Return both clusters with all members alive, whatever the previous test did."""
    for cluster in both:
        cluster.restore()
    return both


def test_all_see_all_with_address_version_and_tags(clusters):
    for cluster in clusters:
        expected = {agent.name: (agent.gossip, (2, 5, 5), TAGS) for agent in cluster.agents}
        for agent in cluster.agents:
            seen = {name: (one.address, one.protocol, one.tags) for name, one in agent.members().items()}
            assert seen == expected, f"{agent} at {agent.host}"


@pytest.mark.slow
def test_a_change_of_tags_is_an_event_for_both_kinds(clusters):
    for cluster in clusters:
        watches = [agent.watch("member-update") for agent in (cluster.g1, cluster.s1)]
        for agent in (cluster.g2, cluster.s2):
            agent.set_tags({"version": "2"}, delete=["role"])
        for watch in watches:
            wait_until(
                lambda watch=watch: set(watch.told()) >= {"member-update g2", "member-update s2"},
                f"{watch} tells of both updates",
                EVENT_S,
            )
            for name in ("g2", "s2"):
                assert watch.agent.members()[name].tags == {"état": "prêt", "empty": "", "version": "2"}


def test_a_client_that_polls_sees_each_change_at_once_with_both_kinds(clusters):
    for agent in (clusters[0].g2, clusters[0].s2):
        with Connection(agent) as connection:
            for version in "34":
                agent.set_tags({"version": version})
                for seq in (1, 200, 70_000, 2**40):
                    connection.send(ask("members", seq=seq))
                    assert connection.read() == {"Error": "", "Seq": seq}
                    tags = {one["Name"]: one["Tags"] for one in connection.read()["Members"]}
                    assert tags[agent.name]["version"] == version


@pytest.mark.slow
@pytest.mark.parametrize("name", ["g2", "s2"])
def test_a_killed_agent_is_seen_as_failed_by_both_kinds_and_comes_back_by_a_restart(clusters, name):
    watches = watch_all(clusters, "member-failed", "member-join")
    for cluster in clusters:
        cluster.lab.agents[name].kill()
    for cluster in clusters:
        cluster.wait_until_all_see(FAIL_S, **{name: "failed"})
    wait_for_events(watches, [f"member-failed {name}"])
    for cluster in clusters:
        cluster.lab.agents[name].start([cluster.g1.gossip, cluster.s1.gossip])
        cluster.wait_until_all_see(LEAVE_S)
    wait_for_events(watches, [f"member-failed {name}", f"member-join {name}"])


def watch_all(clusters: list[Mixed], *kinds: str) -> list[Watch]:
    return [agent.watch(*kinds) for cluster in clusters for agent in (cluster.g1, cluster.s1)]


def wait_for_events(watches: list[Watch], events: list[str]) -> None:
    """Wait until each watch has exactly these events. Serf holds events back for a second or more."""
    for watch in watches:
        wait_until(
            lambda watch=watch: watch.told() == events,
            lambda watch=watch: f"{watch} has {events}, not {watch.told()}",
            EVENT_S,
        )


@pytest.mark.slow
def test_agents_that_leave_are_seen_as_left_by_both_kinds(clusters):
    """By a signal in one cluster, by the command in the other."""
    watches = watch_all(clusters, "member-failed", "member-leave")
    plain, encrypted = clusters
    for agent in (encrypted.g2, encrypted.s2):
        agent.signal(signal.SIGINT)
    for agent in (plain.g2, plain.s2):
        plain.lab.spawn(f"leave-{agent.name}", leave_command(agent))
    for cluster in clusters:
        assert [agent.wait_for_exit(LEAVE_S) for agent in (cluster.g2, cluster.s2)] == [0, 0]
        cluster.wait_until_all_see(LEAVE_S, g2="left", s2="left")
    for watch in watches:
        wait_until(lambda watch=watch: len(watch.told()) == 2, f"{watch} tells of both", EVENT_S)
        assert set(watch.told()) == {"member-leave g2", "member-leave s2"}, f"{watch}"


def leave_command(agent: Agent) -> list[str]:
    if isinstance(agent, Serf):
        return [agent.program, "leave", f"-rpc-addr={agent.rpc}"]
    return [*GOSSIPCTL, "leave", "--rpc-addr", agent.rpc]


@pytest.mark.slow
def test_a_failed_member_is_forgotten_by_both_kinds_and_verified(clusters):
    for cluster in clusters:
        cluster.s2.kill()
    for cluster in clusters:
        cluster.wait_until_all_see(FAIL_S, s2="failed")
        with cluster.g1.client() as client:
            nodes = client.forget("s2")
        assert (sorted(nodes.confirmed), nodes.unconfirmed, nodes.silent) == (["g1", "g2", "s1"], [], [])
        cluster.wait_until_all_see(EVENT_S)
        assert not [line for line in cluster.s1.complaints() if "serf: " in line or "agent: " in line]


@pytest.mark.slow
def test_a_live_member_refutes_a_force_leave(clusters):
    """A member of each kind is forced out through an agent of the other kind."""
    for cluster in clusters:
        cluster.force_leave(cluster.g1, "s2", after={})
        cluster.force_leave(cluster.s1, "g2", after={})


@pytest.mark.slow
def test_force_leave_and_prune_work_between_the_kinds(clusters):
    """gossipd forces a Serf agent out in one cluster, Serf's agent a gossipd in the other; the other kind prunes."""
    plain, encrypted = clusters
    plans = (plain, plain.g1, plain.s1, "s2"), (encrypted, encrypted.s1, encrypted.g1, "g2")
    for cluster, _, _, lost in plans:
        cluster.lab.agents[lost].kill()
    for cluster, one, _, lost in plans:
        cluster.wait_until_all_see(FAIL_S, **{lost: "failed"})
        cluster.force_leave(one, lost, after={lost: "left"})
    for cluster, _, other, lost in plans:
        cluster.force_leave(other, lost, prune=True, after={})
