"""Scenarios about `gossipctl status`: false alarms, the answers in known faults, and the cost of background checks."""

from __future__ import annotations

from collections import Counter

from gossipd.core.diagnosis.paths.rounds import CONNECTION_PACKETS
from gossipd.core.effects import Effect, OpenExchange, SendDatagram
from tests.sim.faults import FAULTS, SICK, answer, new_cluster, status, troubles
from tests.sim.host import Host
from tests.sim.network import LinkFault, Quality
from tests.sim.run import Run
from tests.sim.world import World

POLL_INTERVAL_S = 5.0
STATUS_EVERY = 12  # At one poll in this many, somebody runs `gossipctl status` on a random node.
ASKED_AFTER_S = (15.0, 60.0)
REPAIRED_AFTER_S = 45.0
OBSERVERS = 4
WINDOW_S = 60.0  # The cost of checks is averaged over windows of this length.
PACKETS_PER_S_MAX = 3.0


def well(run: Run) -> None:
    """A loss of 1% raises no alarm. A one-way link is then found unasked, and `status` shows it on every member."""
    world = run.new_world(quality=Quality(loss=0.01))
    world.run_for(POLL_INTERVAL_S)
    alarms = []
    for poll in range(int(run.seconds / POLL_INTERVAL_S)):
        world.run_for(POLL_INTERVAL_S)
        if poll % STATUS_EVERY == 0:
            status(world, world.rng.choice(list(world.hosts)))
        alarms += [(world.now, name, trouble) for name in world.hosts for trouble in troubles(world, name)]
    run.facts["alarms"] = len(alarms)
    run.expect(not alarms, f"false alarms: {alarms[:3]}")
    world.network.cut("n1", "n2")
    took = world.wait_for(lambda: bool(troubles(world, "n1") or troubles(world, "n2")), 240.0, POLL_INTERVAL_S)
    run.expect(took is not None, "neither end of the link reports it")
    run.facts["found_after_s"] = took
    world.run_for(2 * POLL_INTERVAL_S)
    for name, expected in (("n1", "unreachable n2"), ("n2", "unreachable n1"), ("n3", "unreachable n1 n2")):
        found = status(world, name)
        run.expect(answer(found) == [expected], f"{name} reports {found}")
    run.agree(1.0)


def faults(run: Run) -> None:
    """In each fault of faults.py, every observer names the right machine and cause, and nothing after the repair."""
    run.new_world(nodes=1).run_for(1.0)  # A run needs a world for its report. Each fault gets one of its own.
    for title in FAULTS:
        run.problems += _wrong_answers(title, run.settings.seed, run.nodes)


def _wrong_answers(title: str, seed: int, nodes: int) -> list[str]:
    """Inject one fault into a new cluster, repair it, and return the answers that differ from the expected ones."""
    fault = FAULTS[title]
    world = new_cluster(seed, nodes)
    problems = []

    def ask(when: str, here: list[str] | None, elsewhere: list[str]) -> None:
        for name in list(world.hosts)[:OBSERVERS]:
            expected = here if name == SICK else elsewhere
            if expected is not None and answer(found := status(world, name)) != expected:
                problems.append(f"{title}, {when}: {name} reports {found} instead of {expected}")

    fault.begin(world)
    began = world.now
    for after_s in ASKED_AFTER_S:
        world.run_until(began + after_s)
        if after_s >= fault.known_after_s:
            ask(f"after {after_s:g} s", fault.here, fault.elsewhere)
    fault.end(world)
    world.run_for(REPAIRED_AFTER_S)
    ask("after the repair", [], [])
    return problems


class CheckCosts:
    """Counts the packets that each host sends for background checks: its own trials, and its responses to others'."""

    def __init__(self, world: World) -> None:
        self.packets: Counter[tuple[str, int]] = Counter()  # By host and window.
        self._names = {host.address: name for name, host in world.hosts.items()}
        for host in world.hosts.values():
            self._observe(host)

    def _observe(self, host: Host) -> None:
        advance = host.core.diagnosis.advance

        def counting_advance(now: float, out: list[Effect]) -> None:
            before = len(out)
            advance(now, out)
            for effect in out[before:]:
                if isinstance(effect, (SendDatagram, OpenExchange)):
                    packets = 1 if isinstance(effect, SendDatagram) else CONNECTION_PACKETS // 2
                    for name in (host.name, self._names[effect.to]):
                        self.packets[name, int(now / WINDOW_S)] += packets

        host.core.diagnosis.advance = counting_advance


def check_costs(run: Run) -> None:
    """Background checks cost the same at any size, and stay within their limit on every node in any condition."""
    conditions = {
        "idle": (),
        "one lossy machine": (LinkFault(source=SICK, loss=0.1), LinkFault(target=SICK, loss=0.1)),
        "UDP of one machine blocked": (LinkFault(source=SICK, loss=1.0),),
        "5 % loss everywhere": (LinkFault(loss=0.05),),
        "TCP closed everywhere": (LinkFault(blocks_connections=True),),
    }
    for title, link_faults in conditions.items():
        world = run.new_world()
        world.run_for(WINDOW_S)
        costs = CheckCosts(world)
        world.network.impair(*link_faults)
        world.run_for(run.seconds)
        mean = costs.packets.total() / run.nodes / run.seconds
        peak = max(costs.packets.values()) / WINDOW_S
        run.facts[title] = f"mean {mean:.2f}, peak {peak:.2f}"
        run.expect(peak <= PACKETS_PER_S_MAX, f"{title}: a node sent {peak:.1f} packets a second for checks")
