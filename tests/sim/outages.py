"""Scenarios in which many machines or links fail together, and about the recovery afterwards."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from gossipd.config.core_settings import PACKET_BYTES_MIN
from gossipd.core.events import MEMBER_FAILED
from gossipd.core.swim.isolation import RETURN_S
from tests.sim.network import Quality
from tests.sim.run import Run
from tests.sim.world import World

WARM_UP_S = 2.0  # All nodes have begun to probe by then.
RECOVERY_S_MAX = 120.0
STEP_S = 0.1


def healing(run: Run) -> None:
    """A partition heals while its dead messages still spread. No member fails on its own side.

    The broadcast queues are at their fullest here, so this also verifies the size of the packets.
    """
    world = _warm(run.new_world(packet_bytes=PACKET_BYTES_MIN))
    sizes = set()
    world.taps.append(lambda _sender, data, _to: sizes.add(len(data)))
    world.split(_pick(world, run.nodes // 2))
    world.run_for(run.seconds)
    run.expect(bool(_failures(world)), "no member failed, so this run proves nothing")
    world.heal()
    run.facts["whole_again_after_s"] = run.agree(RECOVERY_S_MAX, STEP_S)
    world.run_for(5.0)
    run.expect(max(sizes) <= PACKET_BYTES_MIN, f"a packet had {max(sizes)} bytes")


def lost_while_healing(run: Run) -> None:
    """A machine loses its power just as a partition heals, when dead messages are distrusted. All still learn of it."""
    world = _warm(run.new_world())
    world.split(_pick(world, run.nodes // 2))
    world.run_for(15.0)
    world.heal()
    _lose(run, _pick(world, 1))


def lost_after_return(run: Run) -> None:
    """A machine loses its power just after half of the others have returned, whose dead messages are distrusted."""
    world = _warm(run.new_world())
    last, *returning = _pick(world, 1 + run.nodes // 2)
    for name in returning:
        world.silence(name)
    run.agree(RECOVERY_S_MAX, STEP_S)
    for name in returning:
        world.restart(name)
        world.join(name, last)
    run.agree(RECOVERY_S_MAX, STEP_S)
    _lose(run, [last])


def tenth_lost(run: Run) -> None:
    """A tenth of the machines lose their power at once. All others soon know it."""
    _lose(run, _pick(_warm(run.new_world()), run.nodes // 10))


def third_lost(run: Run) -> None:
    """A third of the machines lose their power at once. All others soon know it."""
    _lose(run, _pick(_warm(run.new_world()), run.nodes // 3))


def half_lost(run: Run) -> None:
    """Half of the machines lose their power at once. All others soon know it."""
    _lose(run, _pick(_warm(run.new_world()), run.nodes // 2))


def distant(run: Run) -> None:
    """A machine loses its power in a network with round trips of 150 ms and 1 % loss."""
    world = _warm(run.new_world(quality=Quality(0.065, 0.085, loss=0.01)))
    world.run_for(10.0)
    _lose(run, _pick(world, 1))


def group_outage(run: Run) -> None:
    """A third of the machines are briefly unreachable, as when a switch restarts. No member fails."""
    world = _warm(run.new_world())
    world.split(_pick(world, run.nodes // 3))
    _expect_no_failure(run)


def blackout(run: Run) -> None:
    """No packet gets through anywhere. No member fails."""
    world = _warm(run.new_world())
    world.split(*([name] for name in world.hosts))
    _expect_no_failure(run)


def unplugged(run: Run) -> None:
    """One node is cut off, and then returns. It reports no failure."""
    world = _warm(run.new_world())
    world.split(["n1"])
    _expect_no_failure(run, observer="n1")


def deaf(run: Run) -> None:
    """One node receives nothing for a long time. Afterwards, all soon list all again."""
    world = _warm(run.new_world())
    world.cut_one_way("n1", incoming=True)
    world.run_for(run.seconds)
    world.heal()
    run.facts["whole_again_after_s"] = run.agree(RECOVERY_S_MAX, STEP_S)


def mute(run: Run) -> None:
    """One node's outgoing packets are lost. It soon knows that it is cut off, and doubts every failure that it sees."""
    world = _warm(run.new_world())
    node = world.hosts["n1"].core
    world.cut_one_way("n1", incoming=False)
    _measure(run, "isolated_after_s", lambda: node.isolated_since is not None, 10.0)
    believed = set()

    def note_believed() -> bool:
        believed.update(set(node.failed()) - {member.name for member in node.doubtful_failures(world.now)})
        return False

    world.wait_for(note_believed, run.seconds, STEP_S)
    run.expect(bool(node.failed()), "no member failed, so this run proves nothing")
    world.heal()
    world.wait_for(note_believed, 2 * RETURN_S, STEP_S)
    run.expect(not believed, f"n1 believed the failure of {sorted(believed)}")
    run.agree(1.0)


def missed_news(run: Run) -> None:
    """Two services fail during a blackout, so the broadcasts are lost. All nodes still learn of it soon."""
    world = _warm(run.new_world(managed_tags={"service:web": "80"}))
    world.split(*([name] for name in world.hosts))
    world.run_for(1.0)
    changed = [world.hosts[name] for name in _pick(world, 2)]
    for host in changed:
        world.run_in_core(
            host, partial(host.core.serf.local_node.set_service_states, {"service:web": "80:down:refused"})
        )
    world.run_for(run.seconds - 1.0)
    world.heal()

    def all_know() -> bool:
        return all(b":down:" in host.core.member(one.name).meta for host in world.running() for one in changed)

    _measure(run, "all_know_after_s", all_know, RECOVERY_S_MAX)


def _lose(run: Run, lost: list[str]) -> None:
    """Power machines off, and measure the time until all others list all of them as failed."""
    world = run.world
    for name in lost:
        world.silence(name)

    def all_know() -> bool:
        return all(host.core.departures.failed.keys() >= set(lost) for host in world.running())

    _measure(run, "all_know_after_s", all_know, run.seconds)


def _measure(run: Run, fact: str, condition: Callable[[], bool], within_s: float) -> None:
    took_s = run.world.wait_for(condition, within_s, STEP_S)
    run.expect(took_s is not None, f"{fact}: more than {within_s:g}")
    run.facts[fact] = None if took_s is None else round(took_s, 1)


def _expect_no_failure(run: Run, observer: str = "") -> None:
    """Repair the network after the run's duration, and verify that `observer`, or else any node, reports no failure."""
    world = run.world
    world.run_for(run.seconds)
    world.heal()
    world.run_for(30.0)
    failures = [failure for failure in _failures(world) if observer in ("", failure[0])]
    run.expect(not failures, f"{len(failures)} failures: {failures[:5]}")
    run.agree(RECOVERY_S_MAX, STEP_S)


def _warm(world: World) -> World:
    world.run_for(WARM_UP_S + world.rng.random())
    return world


def _pick(world: World, count: int) -> list[str]:
    return world.rng.sample(list(world.hosts), count)


def _failures(world: World) -> list[tuple[str, str]]:
    """Return the observer and the member of each failure event so far."""
    hosts = world.hosts.values()
    return [(host.name, name) for host in hosts for _, kind, name in host.events if kind == MEMBER_FAILED]
