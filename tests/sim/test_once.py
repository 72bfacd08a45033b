"""Which members run a handler with `once`, in clusters of real nodes with the default coalescing of events."""

from __future__ import annotations

from functools import partial
from math import inf
from typing import Any

import pytest

from gossipd.core.commands import SendEvent, SetTags
from gossipd.core.events import MEMBER_FAILED, MEMBER_JOIN, MEMBER_LEAVE, MEMBER_UPDATE, Event, MemberEvent, UserEvent
from gossipd.core.once import HOLD_S, JOINING_MAX_S, DecidedEvent, Once, OnceDecision
from gossipd.core.serf.members.missed_departures import ALONE_MAX_S
from tests.sim.host import Host, HostState
from tests.sim.real import MEMBERLIST_RULES, acquaint
from tests.sim.recorders import write_snapshot
from tests.sim.world import World

pytestmark = pytest.mark.slow

TAG = {"once:alert": "yes"}
SEEDS = pytest.mark.parametrize("seed", [1, 2])
QUIET_S = HOLD_S + 10.0  # After this time, no earlier event is held any more.


class Cluster:
    """A world in which the nodes that have the tag run a handler for all events, as the daemon would."""

    def __init__(self, seed: int, names: str | list[str] = "", plain: str = "", **settings: Any) -> None:
        """Start a settled cluster. The members in `plain` lack the handler, and have the timing of Serf's agents."""
        self.world = World(seed, **settings)
        self.runs: list[tuple[str, str, str]] = []  # (host, kind of event, name of the member or user event)
        self._machines: dict[str, Once] = {}
        self.world.listeners.append(self._on_event)
        for name in names:
            self.world.add(name, **(MEMBERLIST_RULES if name in plain else {"managed_tags": TAG}))
        acquaint(self.world)
        for name in names:
            if name not in plain:
                self._attach(name)
        self._poll()
        self.world.run_for(1.0)

    def _attach(self, name: str, expects_cluster: bool = True) -> None:
        node = self.world.hosts[name].core
        once = Once(node, lambda: expects_cluster or node.knows_others, self.world.now)
        node.serf.observer = self._machines[name] = once
        once.set_names(["alert"])

    def _poll(self) -> None:
        for name, once in self._machines.items():
            if once.next_deadline() < inf and self.world.hosts[name].state is HostState.RUNNING:
                self._record(name, once.advance(self.world.now))
        self.world.at(self.world.now + 0.1, self._poll)

    def _on_event(self, host: Host, event: Event) -> None:
        once = self._machines.get(host.name)
        is_shared = isinstance(event, UserEvent) or (isinstance(event, MemberEvent) and event.kind.startswith("member"))
        if once and is_shared:
            self._record(host.name, once.advance(self.world.now))
            self._record(host.name, once.on_event("alert", event, self.world.now))  # type: ignore[arg-type]

    def _record(self, host: str, decisions: list[DecidedEvent]) -> None:
        for decided in decisions:
            if decided.decision in (OnceDecision.RUN, OnceDecision.TAKE_OVER):
                event = decided.event
                if isinstance(event, UserEvent):
                    self.runs.append((host, "user", event.name))
                else:
                    self.runs += [(host, event.kind, member.name) for member in event.members]

    def start(self, name: str, seed: str = "") -> None:
        """Start a new member that has the handler."""
        host = self.world.add(name, start=False, managed_tags=TAG)
        self._attach(name, expects_cluster=bool(seed))
        self.world.start(host)
        if seed:
            self.world.join(name, seed)

    def stop(self, name: str) -> None:
        """Stop a member as SIGTERM does."""
        host = self.world.hosts[name]
        self.world.apply_effects(host, host.core.stop())
        self._record(name, self._machines[name].stop(self.world.now))
        self.world.crash(name)

    def restart(self, name: str) -> None:
        """Start a member again from a snapshot that lists the members that it knew."""
        host = self.world.hosts[name]
        for member in host.core.members():
            if member.is_up:
                host.core.serf.snapshot.record_member(MEMBER_JOIN, member.name, member.address, member.meta)
        start = self.world.start

        def attach_and_start(host: Host) -> None:
            self._attach(name)
            start(host)

        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(self.world, "start", attach_and_start)
            self.world.restart(name, snapshot=write_snapshot(host))

    def remove_handler(self, name: str) -> None:
        host = self.world.hosts[name]
        self.world.run_in_core(host, partial(host.core.serf.local_node.replace_managed_tags, {}))
        self._machines.pop(name).set_names([])

    def send(self, sender: str, name: str = "deploy") -> None:
        self.world.command(sender, SendEvent(name, b"", False))

    def wait_until_failed(self, name: str, seen_by: str) -> None:
        assert self.world.wait_for(lambda: name in self.world.hosts[seen_by].core.failed(), 120.0) is not None

    def runners(self, kind: str, name: str) -> list[str]:
        return [host for host, *event in self.runs if event == [kind, name]]


@SEEDS
@pytest.mark.parametrize(("victim", "runner"), [("n17", "n00"), ("n00", "n01")])
def test_fifty_members_send_one_alert_for_one_failure(seed, victim, runner):
    cluster = Cluster(seed, [f"n{number:02}" for number in range(50)])
    cluster.world.silence(victim)
    cluster.world.run_for(QUIET_S + 10.0)
    assert cluster.runs == [(runner, MEMBER_FAILED, victim)]


@SEEDS
def test_each_of_many_failures_is_reported_once_although_the_nodes_group_them_differently(seed):
    names = [f"n{number:02}" for number in range(20)]
    cluster = Cluster(seed, names)
    for number, name in enumerate(names[10:]):
        cluster.world.at(2.0 + 0.4 * number, cluster.world.crash, name)
    cluster.world.run_for(2 * QUIET_S)
    assert sorted(cluster.runs) == [("n00", MEMBER_FAILED, name) for name in names[10:]]


@SEEDS
@pytest.mark.parametrize("fault", ["crash", "silence", "pause"])
@pytest.mark.parametrize("dead", ["a", "ab"])
def test_the_next_member_runs_the_handler_if_the_first_ones_were_dead_already(seed, fault, dead):
    cluster = Cluster(seed, "abcde")
    for name in dead:
        getattr(cluster.world, fault)(name)
    cluster.send("e")
    cluster.world.run_for(3 * QUIET_S)
    heir = "abc"[len(dead)]
    assert cluster.runners("user", "deploy") == [heir]
    assert cluster.runners(MEMBER_FAILED, "a") == [heir]


@SEEDS
def test_an_event_is_held_for_as_long_as_slow_timing_needs(seed):
    cluster = Cluster(seed, "abcde", probe_interval_s=5.0, probe_timeout_s=3.0, suspicion_mult=12, silence_checks=0)
    cluster.world.silence("a")
    cluster.send("e")
    cluster.world.run_for(60.0)
    assert cluster.runs == []
    cluster.world.run_for(400.0)
    assert cluster.runners("user", "deploy") == ["b"]


@SEEDS
def test_the_time_starts_again_for_each_runner(seed):
    cluster = Cluster(seed, "abcd")
    cluster.send("d")
    cluster.world.run_for(HOLD_S - 8.0)
    cluster.world.crash("a")
    cluster.wait_until_failed("a", seen_by="c")
    cluster.world.run_for(10.0)
    cluster.world.crash("b")
    cluster.world.run_for(QUIET_S)
    assert cluster.runners("user", "deploy") == ["a", "b", "c"]


@SEEDS
@pytest.mark.parametrize(("after_s", "runners"), [(5.0, ["a", "b"]), (HOLD_S + 2.0, ["a"])])
@pytest.mark.parametrize("how", ["crash", "leave", "stop", "reload"])
def test_an_event_is_repeated_only_if_its_runner_goes_soon_afterwards(seed, how, after_s, runners):
    cluster = Cluster(seed, "abcd")
    cluster.send("d")
    cluster.world.run_for(after_s)
    world = cluster.world
    {"crash": world.crash, "leave": world.leave, "stop": cluster.stop, "reload": cluster.remove_handler}[how]("a")
    world.run_for(QUIET_S)
    assert cluster.runners("user", "deploy") == runners
    kind = {"leave": MEMBER_LEAVE, "reload": MEMBER_UPDATE}.get(how, MEMBER_FAILED)
    assert cluster.runners(kind, "a") == ["b"]


@SEEDS
def test_a_change_during_a_quick_restart_of_the_first_member_is_not_lost(seed):
    cluster = Cluster(seed, "abcd")
    cluster.stop("a")
    cluster.world.command("d", SetTags({"version": "2"}))
    cluster.world.run_for(1.0)
    cluster.restart("a")
    cluster.world.run_for(5.0)
    cluster.send("d")
    cluster.world.run_for(QUIET_S)
    assert cluster.runs == [("b", MEMBER_UPDATE, "d"), ("a", "user", "deploy")]


@SEEDS
@pytest.mark.parametrize("how", ["restart", "reload"])
def test_a_standby_that_has_lost_the_event_is_passed_over(seed, how):
    cluster = Cluster(seed, "abcd")
    cluster.world.silence("a")
    cluster.send("d")
    cluster.world.run_for(0.5)
    if how == "restart":
        cluster.stop("b")
        cluster.restart("b")
    else:
        cluster.remove_handler("b")
    cluster.world.run_for(2 * QUIET_S)
    assert cluster.runners("user", "deploy") == ["c"]


@SEEDS
def test_the_only_standby_runs_the_handler_when_it_stops_while_the_runner_is_suspect(seed):
    cluster = Cluster(seed, "abcd", plain="cd")
    cluster.world.pause("a")
    cluster.send("d")
    assert cluster.world.wait_for(lambda: cluster.world.hosts["b"].core.member("a").state != 0, 20.0)
    assert cluster.runs == []
    cluster.stop("b")
    assert cluster.runs == [("b", "user", "deploy")]


@SEEDS
def test_members_without_the_handler_are_never_chosen(seed):
    cluster = Cluster(seed, "abcde", plain="ab")
    cluster.send("a")
    cluster.world.crash("e")
    cluster.world.run_for(QUIET_S)
    assert cluster.runs == [("c", "user", "deploy"), ("c", MEMBER_FAILED, "e")]


@SEEDS
@pytest.mark.parametrize(("newcomer", "first"), [("a", "a"), ("z", "b")])
def test_a_new_member_is_reported_once_and_does_not_report_the_others(seed, newcomer, first):
    cluster = Cluster(seed, "bcde")
    cluster.start(newcomer, seed="d")
    cluster.world.run_for(1.0)
    cluster.send("e")
    cluster.world.run_for(QUIET_S)
    assert cluster.runs == [("b", MEMBER_JOIN, newcomer), (first, "user", "deploy")]


@SEEDS
@pytest.mark.parametrize(("newcomer", "first"), [("a", "a"), ("z", "b")])
def test_the_same_holds_if_the_cluster_dials_the_new_member(seed, newcomer, first):
    cluster = Cluster(seed, "bcde")
    cluster.start(newcomer)
    cluster.world.run_for(QUIET_S)
    cluster.runs.clear()
    cluster.world.join("d", newcomer)
    cluster.world.run_for(1.0)
    cluster.send("e")
    cluster.world.run_for(QUIET_S)
    assert cluster.runs == [("b", MEMBER_JOIN, newcomer), (first, "user", "deploy")]


@SEEDS
def test_a_new_first_member_is_not_trusted_with_a_failure_that_it_cannot_see(seed):
    cluster = Cluster(seed, "bcde")
    cluster.world.pause("e")
    assert cluster.world.wait_for(lambda: cluster.world.hosts["d"].core.member("e").state != 0, 20.0)
    cluster.world.run_for(0.2)
    cluster.start("a", seed="d")
    cluster.world.run_for(2 * QUIET_S)
    assert cluster.runners(MEMBER_FAILED, "e") == ["b"]


@pytest.mark.parametrize("seed", range(1, 11))
@pytest.mark.parametrize("within_s", [0.01, 3.0])
def test_no_join_is_lost_when_all_nodes_start_together(seed, within_s):
    cluster = Cluster(seed)
    cluster.start("f")
    for name in "abcdeghij":
        cluster.world.at(cluster.world.now + within_s * cluster.world.rng.random(), cluster.start, name, "f")
    cluster.world.run_for(15.0)
    assert {name for _, _, name in cluster.runs} == set("abcdefghij")


@SEEDS
def test_a_standby_that_returns_does_not_repeat_what_it_has_missed(seed):
    cluster = Cluster(seed, "abcde")
    cluster.send("a", "before")
    cluster.world.run_for(1.0)
    cluster.world.crash("c")
    cluster.world.run_for(10.0)
    cluster.world.crash("e")
    cluster.send("a")
    cluster.world.run_for(2 * QUIET_S)
    cluster.runs.clear()
    cluster.restart("c")
    cluster.world.run_for(2 * QUIET_S)
    assert (MEMBER_FAILED, "e") in [event[1:] for event in cluster.world.hosts["c"].events]
    assert cluster.runs == [("a", MEMBER_JOIN, "c")]


@SEEDS
@pytest.mark.parametrize("returning", ["abc", "c"])
def test_a_member_that_is_missing_after_a_power_failure_is_reported_once(seed, returning):
    cluster = Cluster(seed, "abcd")
    for name in "abcd":
        cluster.world.silence(name)
    for name in returning:
        cluster.restart(name)
    cluster.world.run_for(ALONE_MAX_S + QUIET_S)
    assert cluster.runners(MEMBER_FAILED, "d") == [returning[0]]


@SEEDS
def test_a_failed_member_is_forgotten_once_after_a_rolling_restart(seed):
    cluster = Cluster(seed, "abcde")
    cluster.world.crash("e")
    for name in "dcba":
        cluster.world.run_for(15.0)
        cluster.stop(name)
        cluster.restart(name)
    cluster.world.run_for(QUIET_S)
    cluster.world.force_leave("c", "e")
    cluster.world.run_for(QUIET_S)
    assert cluster.runners(MEMBER_LEAVE, "e") == ["a"]


@SEEDS
@pytest.mark.parametrize("minority", ["def", "f"])
def test_each_part_of_a_split_cluster_reports_the_other(seed, minority):
    cluster = Cluster(seed, "abcdef")
    majority = [name for name in "abcdef" if name not in minority]
    cluster.world.split(majority, list(minority))
    cluster.world.run_for(5 * QUIET_S)
    expected = [(minority[0], MEMBER_FAILED, name) for name in majority]
    assert sorted(cluster.runs) == [("a", MEMBER_FAILED, name) for name in minority] + expected


def test_a_node_that_finds_no_member_runs_the_handler_after_a_while():
    cluster = Cluster(1, "a")
    cluster.world.silence("a")
    cluster.start("b", seed="a")
    cluster.send("b")
    cluster.world.run_for(JOINING_MAX_S - 1.0)
    assert cluster.runs == []
    cluster.world.run_for(2.0)
    assert cluster.runs == [("b", MEMBER_JOIN, "b"), ("b", "user", "deploy")]


def test_names_are_ordered_by_their_bytes():
    """As text, the invalid byte 0xff sorts before the emoji, because it is decoded as a surrogate."""
    cluster = Cluster(1, ["x", "y", "z"], plain="xyz")
    for host, name in (("invalid", "\udcff"), ("emoji", "\U0001f600")):
        cluster.world.add(host, name=name, managed_tags=TAG)
        cluster._attach(host)
        cluster.world.join(host, "x")
    cluster.world.run_for(10.0)
    cluster.send("x")
    cluster.world.run_for(QUIET_S)
    assert cluster.runners("user", "deploy") == ["emoji"]
