"""Scenarios about encryption keys."""

from __future__ import annotations

from gossipd.core.commands import ChangeKeys, KeyOutcome
from tests.sim.network import Quality
from tests.sim.recorders import EventRecorder, QueryResponders, ask_and_wait
from tests.sim.run import Run
from tests.sim.world import World

OLD = bytes(range(16))
NEW = bytes(range(100, 132))
PAUSE_S = 10.0  # The pause between steps, in which all traffic under the old key arrives, including slow streams.
TRIES_MAX = 10  # The limit on attempts at one step. An operator would also repeat a step that some nodes missed.


def rotation(run: Run) -> None:
    """A key is rotated under packet loss, repeating each step until all confirm it. No node is ever locked out."""
    world = run.new_world(quality=Quality(loss=0.05, duplicate=0.02, reorder=0.02), keys=(OLD,))
    recorder = EventRecorder(world)
    QueryResponders(world, lambda host, event: 0.01)
    world.run_until(5.0)
    for number, (action, key, asker) in enumerate((("install", NEW, "n0"), ("use", NEW, "n1"), ("remove", OLD, "n2"))):
        run.facts[f"{action}_tries"] = _repeat_until_confirmed(run, action, key, asker)
        recorder.send(f"n{number + 3}", f"after-{action}")
        world.run_for(PAUSE_S)
    rings = {name: host.core.keyring.keys for name, host in world.hosts.items()}
    run.expect(rings == dict.fromkeys(world.hosts, [NEW]), f"rings: {rings}")
    world.run_for(run.seconds)
    shut_out = {host.name: dict(host.rejected) for host in world.hosts.values() if host.rejected}
    run.expect(not shut_out, f"rejected: {shut_out}")
    run.problems += recorder.problems()
    world.network.quality.loss = 0.0
    asked, _ = ask_and_wait(world, "n0", early=True)
    run.expect(len(asked.answers) == run.nodes, f"answers of {sorted(asked.answers)}")
    run.agree(30.0)


def shut_out(run: Run) -> None:
    """A node is down while the key is rotated. With the old key it cannot rejoin, and does not disturb the others."""
    world = run.new_world(keys=(OLD,))
    world.run_until(5.0)
    world.crash("n1")
    world.run_for(20.0)
    for action, key in (("install", NEW), ("use", NEW), ("remove", OLD)):
        _repeat_until_confirmed(run, action, key, "n0")
    world.restart("n1")
    world.join("n1", "n0")
    world.run_for(run.seconds)
    rejected = {reason for host in world.hosts.values() for reason in host.rejected}
    run.facts["rejected"] = sorted(rejected)
    run.expect(rejected == {"decrypt failed"}, f"rejected: {rejected}")
    others = [host for host in world.running() if host.name != "n1"]
    run.expect(
        all(len([m for m in host.core.members() if m.status == "alive"]) == run.nodes - 1 for host in others),
        "the others do not see each other, and only each other",
    )
    world.restart("n1", keys=(NEW,))
    world.join("n1", "n0")
    run.agree(10.0)


def _repeat_until_confirmed(run: Run, action: str, key: bytes, asker: str) -> int:
    """Repeat a key command from the host `asker` until all nodes respond, and return the number of attempts."""
    for attempt in range(1, TRIES_MAX + 1):
        outcome = _change(run.world, action, key, asker, relay_factor=0 if attempt == 1 else 3)
        run.expect(outcome.errors == 0, f"{action}: {outcome.messages}")
        if not outcome.silent:
            return attempt
    run.problems.append(f"{action} was never confirmed by all")
    return TRIES_MAX


def _change(world: World, action: str, key: bytes, asker: str, relay_factor: int) -> KeyOutcome:
    """Run one key command to completion, and return its outcome."""
    id = world.command(asker, ChangeKeys(action, key, relay_factor))
    replies = world.hosts[asker].replies
    assert world.wait_for(lambda: id in replies, 30.0) is not None, f"{action} never ended"
    outcome = replies[id].result
    assert isinstance(outcome, KeyOutcome)
    return outcome
