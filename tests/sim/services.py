"""Scenarios in which a dependency of all services of all members fails, and the traffic that this causes."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from math import inf
from random import Random
from types import SimpleNamespace

from gossipd.config.services import CHECK_INTERVAL_S
from gossipd.core.effects import Effect
from gossipd.core.serf.update_rate import UPDATES_PER_S
from gossipd.core.services.announcer import Announcer
from gossipd.core.services.service_health import HOLD_MAX_S
from gossipd.core.swim.push_pull import periodic_interval_s
from gossipd.model.services.tags import SERVICE_PREFIX
from tests.sim.host import Host
from tests.sim.run import Run
from tests.sim.world import World

SERVICES = ("api", "cache", "queue", "search", "web")
ALL_UP = {SERVICE_PREFIX + name: str(8080 + number) for number, name in enumerate(SERVICES)}
FAILURE = "http-503"
RESPONSE_MAX_S = 0.05  # The checks of a host start together, and their results arrive within this time.
SPREAD_S = 10.0  # All members must know of a change this long after the last member's turn.
# Each member sends an update to a few random ones, so gossip misses a member now and then, until a push/pull.
MISSED_SHARE = 0.01
PUSH_PULL_INTERVAL_S = 30.0
FLAP_MIN_S = 2.0  # A flapping dependency keeps each state for a random time between these two.
FLAP_MAX_S = 6.0
UPDATES_PER_S_MAX = 2 * UPDATES_PER_S  # On average, a member waits half of the time that all members' turns take.


class Dependency:
    """Checks five services on every host as the daemon does, and counts the updates and packets."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.works = True
        self.updates: Counter[str] = Counter()  # by host
        self._packets: Counter[int] = Counter()  # by second
        self._bytes: Counter[int] = Counter()
        world.taps.append(self._count_packet)
        for host in world.hosts.values():
            rng = Random(f"{world.seed}/{host.name}/services")
            is_busy = host.core.serf.update_rate.is_busy
            announcer = Announcer(self._publisher(host), host.core.member_count, is_busy, rng)
            announcer.replace(ALL_UP)
            first_at = world.now + CHECK_INTERVAL_S * rng.random()
            for service in SERVICES:
                world.at(first_at + RESPONSE_MAX_S * rng.random(), self._check_regularly, host, announcer, service)

    def _publisher(self, host: Host) -> SimpleNamespace:
        """Return a publisher that counts the host's updates. No stop is planned here, so none is repeated."""

        def publish(tags: Mapping[str, str], now: float, out: list[Effect]) -> None:
            self.updates[host.name] += 1
            host.core.serf.local_node.set_service_states(tags, now, out)

        return SimpleNamespace(set_service_states=publish)

    def _check_regularly(self, host: Host, announcer: Announcer, service: str) -> None:
        self._check(host, announcer, service)
        self.world.at(self.world.now + CHECK_INTERVAL_S, self._check_regularly, host, announcer, service)

    def _check(self, host: Host, announcer: Announcer, service: str) -> None:
        """Check one service, and schedule the update and the extra check that the result calls for."""
        world = self.world
        deadline = announcer.next_deadline()
        announcer.record(service, "" if self.works else FAILURE, world.now)
        if announcer.next_deadline() < deadline:
            world.at(announcer.next_deadline(), self._advance, host, announcer)
        if (recheck_at := announcer.health(service).recheck_at) < world.now + CHECK_INTERVAL_S:
            world.at(recheck_at, self._check, host, announcer, service)

    def _advance(self, host: Host, announcer: Announcer) -> None:
        self.world.run_in_core(host, announcer.advance)
        if announcer.next_deadline() < inf:
            self.world.at(announcer.next_deadline(), self._advance, host, announcer)

    def _count_packet(self, host: Host, data: bytes, to: object) -> None:
        self._packets[int(self.world.now)] += 1
        self._bytes[int(self.world.now)] += len(data)

    def outdated_records(self) -> float:
        """Return how many records in all member lists lack the dependency's state, or inf until all announce it."""
        nodes = [host.core for host in self.world.hosts.values()]
        metas = {node.name: node.serf.local_node.meta for node in nodes}
        failures = 0 if self.works else len(SERVICES)
        if any(meta.count(b":down:") != failures for meta in metas.values()):
            return inf
        return sum(member.meta != metas[member.name] for node in nodes for member in node.members())

    def change(self, run: Run, *, works: bool, hold_s: float = 0.0) -> float:
        """Break or repair the dependency, and return the time until 99 % of all records show that."""
        within_s = hold_s + run.nodes / UPDATES_PER_S + SPREAD_S
        self.works = works
        took = self.world.wait_for(lambda: self.outdated_records() <= MISSED_SHARE * run.nodes**2, within_s, 0.25)
        run.expect(took is not None, f"the members do not agree on the services after {within_s:g} s")
        return inf if took is None else round(took, 2)

    def expect_agreement(self, run: Run) -> None:
        """Run until push/pulls have repaired the records that gossip has missed."""
        self.world.run_for(SPREAD_S)
        run.facts["records_missed_by_gossip"] = self.outdated_records()
        within_s = periodic_interval_s(PUSH_PULL_INTERVAL_S, run.nodes) + SPREAD_S
        took = self.world.wait_for(lambda: not self.outdated_records(), within_s, SPREAD_S)
        run.expect(took is not None, f"some records are still outdated after {within_s:g} s")
        run.agree(1.0)

    def report_traffic(self, run: Run) -> None:
        """Record what the average node has sent in the busiest second, and in all."""
        run.facts["peak_packets_per_node_s"] = round(max(self._packets.values()) / run.nodes, 1)
        run.facts["peak_kb_per_node_s"] = round(max(self._bytes.values()) / run.nodes / 1000, 1)
        run.facts["kb_per_node"] = round(self._bytes.total() / run.nodes / 1000)


def dependency_fails(run: Run) -> None:
    """Five services on every member fail together and later return, which takes few updates and no suspicion."""
    world = run.new_world(managed_tags=ALL_UP)
    dependency = Dependency(world)
    world.run_for(2 * CHECK_INTERVAL_S)
    incarnations = {name: _incarnation(world, name) for name in world.hosts}
    sent: Counter[str] = Counter()
    for phase, works in (("failure", False), ("return", True)):
        began = world.now
        dependency.updates.clear()
        run.facts[f"{phase}_known_after_s"] = dependency.change(run, works=works)
        world.run_until(max(world.now, began + run.seconds))
        run.facts[f"{phase}_updates"] = dependency.updates.total()
        sent.update(dependency.updates)
    dependency.report_traffic(run)
    # Only an update or the refutation of a suspicion raises an incarnation.
    refuted = [name for name, first in incarnations.items() if _incarnation(world, name) > first + sent[name]]
    run.expect(not refuted, f"members were suspected: {refuted[:5]}")
    dependency.expect_agreement(run)


def _incarnation(world: World, name: str) -> int:
    return world.hosts[name].core.member(name).incarnation


def dependency_flaps(run: Run) -> None:
    """A dependency of five services on every member fails and returns every few seconds, and few updates follow."""
    world = run.new_world(managed_tags=ALL_UP)
    dependency = Dependency(world)
    end = world.now + run.seconds
    flaps = 0
    while world.now < end:
        dependency.works = not dependency.works
        flaps += 1
        world.run_until(min(end, world.now + world.rng.uniform(FLAP_MIN_S, FLAP_MAX_S)))
    rate = dependency.updates.total() / run.seconds
    run.facts["changes_of_the_dependency"] = flaps
    run.facts["updates_per_s"] = round(rate, 1)
    run.expect(rate <= UPDATES_PER_S_MAX, f"the members sent {rate:.0f} updates a second")
    dependency.report_traffic(run)
    run.facts["recovered_after_s"] = dependency.change(run, works=True, hold_s=HOLD_MAX_S)
    dependency.expect_agreement(run)
