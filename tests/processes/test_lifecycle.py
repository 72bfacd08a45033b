"""Restarts, crashes and partitions: the events that other members see, and the recovery of the cluster."""

from __future__ import annotations

import re
import signal
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.machines import Machines
from tests.support.manual import MAN
from tests.support.processes import Agent, Lab, Watch, wait_until, wait_until_all_alive

# The deadline for a cluster to be whole again, which takes 1 to 5 s. It is below the 30 s after which a periodic
# push/pull or reconnect would repair the cluster anyway.
WHOLE_S = 20.0
LEAVE_S = 60.0
CRASH_S = 15.0
# The deadline for all members to declare a silent machine failed. Serf's agents take longest.
POWER_CUT_S = 60.0
# How long to watch for something that must not happen. A busy machine cannot make such a check fail.
OBSERVE_S = 1.5
MEMBER_EVENTS = ("member-join", "member-leave", "member-failed", "member-update", "member-reap")
# Probes are more frequent than by default, but a suspect still has 3 s to refute, so a starved process stays alive.
FAST = {"swim": {"probe_interval": "500ms", "probe_timeout": "250ms", "suspicion_mult": 6}}


# --- the table in gossipd(8), row by row ---


def test_each_row_has_a_test():
    rows = re.findall(r"^\.It ([a-z].*?) Ta ", (MAN / "gossipd.8").read_text().partition(".Ss Restarts")[0], re.M)
    assert re.findall(r'^    """Row "(.*?)"', Path(__file__).read_text(), re.M) == rows


class Cluster(Machines):
    """Four machines with gossipd and one with Serf. The tests act on g4 and watch the events of g1 and s1."""

    victim: Agent
    watches: dict[Watch, int]
    """Maps each watch to the number of events that it had before the current test."""

    def begin(self) -> None:
        """Repair the cluster if an earlier test failed, and ignore all events so far."""
        if not self.is_whole():
            if not self.victim.running:
                self.victim.start()
            self.victim.join(self.agents[0].gossip)
            self.wait_until_whole(WHOLE_S)
            self.catch_up()
        self.watches = {watch: len(watch.told()) for watch in self.watches}

    def catch_up(self) -> None:
        """Wait until both watches have the events that their agents are holding back."""
        for watch in self.watches:
            watch.catch_up(self.lab.agents["g2"])

    def expect(self, *told: str, within_s: float) -> None:
        """Wait until both watches have exactly these events about g4."""
        wanted = [f"{kind} g4" for kind in told]
        wait_until(
            lambda: all(events == wanted for events in self.told()), lambda: f"{wanted}, not {self.told()}", within_s
        )

    def told(self) -> list[list[str]]:
        """Return each watch's events about g4 since `begin`. Other members may fail briefly on a busy machine."""
        return [
            [event for event in watch.told()[before:] if event.endswith(" g4")]
            for watch, before in self.watches.items()
        ]


@pytest.fixture(scope="module")
def whole_cluster() -> Iterator[Cluster]:
    with Lab() as lab:
        cluster = Cluster(lab, "g1", "g2", "g3", "g4", "s1", settings=FAST)
        cluster.gather()
        cluster.victim = lab.agents["g4"]
        cluster.watches = {lab.agents[name].watch(*MEMBER_EVENTS): 0 for name in ("g1", "s1")}
        cluster.catch_up()
        yield cluster


@pytest.fixture
def cluster(whole_cluster: Cluster) -> Cluster:
    whole_cluster.begin()
    return whole_cluster


@pytest.mark.slow
def test_a_restart_causes_no_event(lab):
    """Row "restart"."""
    watch, victim, machines = watched(lab)
    victim.signal(signal.SIGTERM)
    victim.wait_for_exit(LEAVE_S)
    victim.start()
    machines.wait_until_whole(WHOLE_S)
    watch.catch_up(machines.agents[1])
    assert watch.told() == []


def watched(lab: Lab) -> tuple[Watch, Agent, Machines]:
    """Start three nodes, and return a watch on g1 that is past their joins, g3, and the machines.

    The settings give g3 a minute to restart, as that can be slow on a busy machine.
    """
    machines = Machines(lab, "g1", "g2", "g3", settings={"swim": {"suspicion_mult": 100, "refusal_grace": "1m"}})
    machines.gather()
    observer, bystander, victim = machines.agents
    watch = observer.watch(*MEMBER_EVENTS)
    watch.catch_up(bystander)
    watch.events.clear()
    return watch, victim, machines


@pytest.mark.slow
def test_stop_is_a_leave_and_start_a_join(cluster):
    """Row "stop, reboot"."""
    cluster.victim.signal(signal.SIGINT)
    cluster.expect("member-leave", within_s=LEAVE_S)
    assert cluster.victim.wait_for_exit(LEAVE_S) == 0
    cluster.victim.start()
    cluster.expect("member-leave", "member-join", within_s=WHOLE_S)


@pytest.mark.slow
def test_a_member_that_left_does_not_rejoin_by_itself(cluster):
    """Row "gossipctl leave"."""
    with cluster.victim.client() as client:
        client.leave()
    cluster.expect("member-leave", within_s=LEAVE_S)
    assert cluster.victim.wait_for_exit(LEAVE_S) == 0
    cluster.victim.start()
    time.sleep(OBSERVE_S)
    assert cluster.victim.statuses() == {"g4": "alive"}
    cluster.victim.join(cluster.agents[0].gossip)
    cluster.expect("member-leave", "member-join", within_s=WHOLE_S)


@pytest.mark.slow
def test_a_crash_is_reported_as_a_failure(cluster):
    """Row "crash"."""
    cluster.victim.kill()
    cluster.expect("member-failed", within_s=CRASH_S)
    cluster.victim.start()
    cluster.expect("member-failed", "member-join", within_s=WHOLE_S)


@pytest.mark.slow
def test_a_power_cut_is_reported_as_a_failure(cluster):
    """Row "power cut": no host responds that the port is closed."""
    cluster.unplug("g4")
    cluster.victim.kill()
    cluster.expect("member-failed", within_s=POWER_CUT_S)
    cluster.plug("g4")
    cluster.victim.start()
    cluster.expect("member-failed", "member-join", within_s=WHOLE_S)


@pytest.mark.slow
def test_partition_is_a_failure_until_it_ends(cluster):
    """Row "partition"."""
    cluster.split("g4")
    cluster.expect("member-failed", within_s=POWER_CUT_S)
    cluster.unite()
    cluster.expect("member-failed", "member-join", within_s=WHOLE_S)


@pytest.mark.slow
def test_sites_that_have_forgotten_each_other_find_each_other_by_their_seeds(lab):
    """Row "long partition"."""
    settings = {**FAST, "serf": {"reconnect_timeout": "1s", "reap_interval": "200ms"}}
    machines = Machines(lab, "g1", "g2", "g3", "g4", seeds=("g1", "g3"), settings=settings)
    machines.gather()
    watch = machines.agents[0].watch("member-reap")
    machines.split("g3", "g4")
    west, east = machines.agents[:2], machines.agents[2:]
    for site in (west, east):
        wait_until_all_alive(*site)
    wait_until(lambda: sorted(watch.told()) == ["member-reap g3", "member-reap g4"], "both are reaped", WHOLE_S)
    machines.unite()
    machines.wait_until_whole(WHOLE_S)


@pytest.mark.slow
def test_new_address_is_no_failure(lab):
    """Row "new address"."""
    watch, victim, machines = watched(lab)
    victim.kill()
    machines.move("g3", "10.47.0.33")
    victim.start()
    machines.wait_until_whole(WHOLE_S)
    wait_until(lambda: watch.told() == ["member-leave g3", "member-join g3"], lambda: f"not {watch.told()}", WHOLE_S)


# --- outages after which clusters were not whole: see also test_address.py ---


@pytest.mark.slow
def test_seeds_are_joined_when_the_network_comes_up_late(lab):
    names = "g1", "g2", "s1"
    machines = Machines(lab, *names, seeds=names)
    machines.unplug()
    lab.start(*machines.agents)
    # Let the first attempts to join fail.
    time.sleep(2.0)
    machines.plug()
    machines.wait_until_whole(WHOLE_S)


@pytest.mark.slow
def test_changing_the_bind_address_to_the_wildcard_is_no_name_conflict(lab):
    machines = Machines(lab, "g1", "g2", "s1")
    g2 = lab.agents["g2"]
    g2.options = ["--bind", g2.host]
    machines.gather()
    g2.kill()
    g2.options = ["--bind", "0.0.0.0"]
    g2.start()
    machines.wait_until_whole(WHOLE_S)
    time.sleep(OBSERVE_S)
    assert "conflict" not in g2.log_text() + machines.agents[0].log_text()


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["gossipd", "serf"])
def test_a_query_that_ended_while_a_member_was_frozen_does_not_run_there(lab, kind):
    ran = lab.directory / "ran"
    sender = lab.agent(kind, "a")
    frozen = lab.gossipd("b", options=["--event-handler", f"query=echo $SERF_QUERY_NAME >>{ran}"])
    lab.start_cluster(sender, frozen)
    frozen.pause()
    for name in "ended", "pause":  # The second one lets the timeout of the first one's packets pass.
        assert sender.ctl("query", "--timeout", "400ms", name)[0] == 4
    frozen.resume()
    frozen.wait_for_log("it ended before it was read name='ended'")
    frozen.ctl("query", "--node", "b", "marker")
    wait_until(lambda: ran.exists() and "marker" in ran.read_text(), "the marker has run")
    assert "ended" not in ran.read_text()
