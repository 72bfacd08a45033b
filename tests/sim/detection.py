"""Scenarios about the limits of failure detection: machines that are off, and faults that only look like it."""

from __future__ import annotations

from statistics import mean

from gossipd.core.addresses import Address
from gossipd.core.events import MEMBER_FAILED
from gossipd.core.swim.probe_history import REFUTATION_MEMORY_S
from gossipd.core.swim.state import MemberStates
from gossipd.core.swim.suspicion import min_timeout_s
from gossipd.core.swim.table import SUSPECT
from gossipd.core.wire.messages import Alive
from tests.sim.checkers import crashes_missed, everyone_sees, first_event_times
from tests.sim.run import Run
from tests.sim.world import World

TRIALS = 20
OUTAGE_S = 3.0  # gossipd(8) promises that a link may be down for this long.
VERDICT_S = 2.6  # The limit from the first suspicion until all know: four checks of 0.55 s, and gossip.


def silence(run: Run) -> None:
    """Machines are powered off, one at a time. All others know it soon after the first failed probe.

    Members are probed at random, so the wait for that probe varies widely around its mean of one second. Only the mean
    of many trials therefore has a target, and each single trial is measured from the first suspicion.
    """
    world = run.new_world()
    durations = []
    for trial in range(TRIALS):
        name = f"n{trial % run.nodes}"
        if trial and name == "n0":
            world.run_for(REFUTATION_MEMORY_S)  # A member that has just returned gets the whole suspicion timeout.
        world.run_for(1.0 + world.rng.random())
        began = world.now
        world.silence(name)
        world.wait_for(lambda name=name: everyone_sees(world, name, "failed"), run.seconds, 0.25)
        if missed := crashes_missed(world, name, began):
            run.problems += missed
            return
        took = max(first_event_times(world, name, MEMBER_FAILED, began).values())
        durations.append(took)
        after_suspicion = began + took - _first_suspicion(world, name, began)
        run.expect(after_suspicion < VERDICT_S, f"trial {trial}: all knew {after_suspicion:.2f} s after the suspicion")
        world.restart(name)
        world.join(name, f"n{(trial + 1) % run.nodes}")
        world.wait_for(lambda name=name: everyone_sees(world, name, "alive"), run.seconds, 0.25)
        # The verdicts of a member that has just returned do not count, so the next trial would not be independent.
        swim = world.hosts[name].core.config.swim
        world.run_for(min_timeout_s(swim.suspicion_mult, run.nodes, swim.probe_interval_s))
    run.facts["first_s"] = round(min(durations), 3)
    run.facts["mean_s"] = round(mean(durations), 3)
    run.facts["last_s"] = round(max(durations), 3)


def short_outages(run: Run) -> None:
    """The link of one machine after another is down for 3 s, from just before a probe. No member fails."""
    world = run.new_world()
    world.run_until(2.0)
    for name in list(world.hosts)[:TRIALS]:
        _cut_link_at_next_probe(world, name)
        world.run_for(run.seconds)
    failed = [event for host in world.hosts.values() for event in host.events if event[1] == MEMBER_FAILED]
    run.expect(not failed, f"failures: {failed[:5]}")
    run.expect(bool(world.splits), "no link was cut, so this run proves nothing")
    run.agree(1.0)


def _cut_link_at_next_probe(world: World, name: str) -> None:
    """Run until a probe of the host begins, and drop its traffic for `OUTAGE_S`, beginning with that ping."""
    target = world.hosts[name].address

    def cut(sender: object, _data: bytes, to: Address) -> None:
        probes = sender.core.prober._probes.values()  # type: ignore[attr-defined]
        if to == target and any(probe.address == target and probe.started == world.now for probe in probes):
            world.taps.remove(cut)
            world.split([name])
            world.at(world.now + OUTAGE_S, world.heal)

    world.taps.append(cut)
    world.wait_for(lambda: cut not in world.taps, 60.0)


def udp_firewall(run: Run) -> None:
    """A firewall rejects all UDP packets to one node. It stays alive, and its crash is still detected quickly."""
    world = run.new_world()
    name = "n1"
    world.run_until(5.0)
    world.network.reject_udp(name)
    world.run_for(run.seconds)
    run.facts["tcp_pings_per_s"] = round(world.counters["stream ping"] / run.seconds, 2)
    run.expect(_first_suspicion(world, name) == float("inf"), f"{name} was suspected")
    run.agree(0.1)
    world.crash(name)
    crashed = world.now
    world.run_for(30.0)
    run.problems += crashes_missed(world, name, crashed)
    after_suspicion = max(first_event_times(world, name, MEMBER_FAILED).values()) - _first_suspicion(world, name)
    run.expect(after_suspicion < 1.5, f"all knew of the crash {after_suspicion:.2f} s after the suspicion")


def missed_refutation(run: Run) -> None:
    """Gossip never brings one node a member's refutation. That node finds out by itself that the member is alive."""
    world = run.new_world()
    name = "n1"
    states = world.hosts["n2"].core._swim
    _ignore_gossiped_alive(states, name)
    world.run_until(5.0)
    world.pause(name)
    suspected = world.wait_for(lambda: name in states.suspicions, 30.0)
    world.resume(name)
    run.expect(suspected is not None, f"{name} was never suspected, so this run proves nothing")
    run.facts["cleared_after_s"] = world.wait_for(lambda: name not in states.suspicions, run.seconds, 0.25)
    member = states.members.get(name)
    run.expect(member is not None and member.state < SUSPECT, f"n2 lists {member}")
    failed = first_event_times(world, name, MEMBER_FAILED)
    run.expect(not failed, f"{len(failed)} saw it fail: {failed}")


def _ignore_gossiped_alive(states: MemberStates, name: str) -> None:
    """Make a node drop the alive messages about `name`, except those from push/pulls that it started itself."""
    on_alive = states.on_alive

    def filtered(alive: Alive, source: Address | None, now: float, out: list) -> None:
        if alive.node != name or source is None:
            on_alive(alive, source, now, out)

    states.on_alive = filtered  # type: ignore[method-assign]


def _first_suspicion(world: World, name: str, since: float = 0.0) -> float:
    """Return the first time from `since` on at which any node suspected the member `name`, or inf."""
    line = f"member suspected name={name!r}"
    times = [at for host in world.hosts.values() for at, _, text in host.notices if text.startswith(line)]
    return min((at for at in times if at >= since), default=float("inf"))
