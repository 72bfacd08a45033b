"""Scenarios about queries: their recipients, their responses and their deadlines."""

from __future__ import annotations

from gossipd.core.commands import QueryAnswer
from tests.sim.recorders import QueryResponders, SentQuery, ask_and_wait
from tests.sim.run import Run
from tests.sim.world import World

TIMEOUT_S = 2.0


def query(run: Run) -> None:
    """A query as Serf's clients send it. Every node acknowledges and responds once, and it ends at its deadline."""
    world = run.new_world()
    QueryResponders(world, lambda host, event: 0.5 * world.rng.random())
    world.run_until(5.0)
    asked, took = ask_and_wait(world, "n0", timeout_s=TIMEOUT_S)
    run.facts["took_s"] = round(took, 3)
    _expect_all(run, asked)
    run.expect(TIMEOUT_S <= took < TIMEOUT_S + 0.01, f"it took {took} s")
    run.expect(len(asked.host.parts[asked.id]) == 2 * run.nodes, "a node was counted twice")


def query_relays(run: Run) -> None:
    """Three packets in ten are lost. Responses that are also sent through relays arrive far more often."""
    answered = {}
    for relay_factor in (0, 3):
        world = run.new_world()
        QueryResponders(world, lambda host, event: 0.01)
        world.run_until(5.0)
        asked = _lossy_queries(world, 0.3, relay_factor)
        answered[relay_factor] = share = sum(len(sent_query.answers) for sent_query in asked) / len(asked) / run.nodes
        run.facts["with_relays" if relay_factor else "without"] = round(share, 3)
        run.expect(
            not any(_has_duplicates(sent_query) for sent_query in asked), "a duplicate response was reported twice"
        )
        run.agree(30.0)
    run.expect(answered[0] < 0.85, "hardly anything was lost, so this run proves nothing")
    run.expect(answered[3] > 0.93, "relays did not help")


def _lossy_queries(world: World, loss: float, relay_factor: int) -> list[SentQuery]:
    """Run four queries while the network loses this fraction of packets, and return them."""
    world.network.quality.loss = loss
    asked = [ask_and_wait(world, f"n{number}", timeout_s=1.0, relay_factor=relay_factor)[0] for number in range(4)]
    world.network.quality.loss = 0.0
    return asked


def _has_duplicates(asked: SentQuery) -> bool:
    """Return True if the query reported any node's ack or response more than once."""
    parts = [(value.source, value.ack) for _, value in asked.host.parts[asked.id] if isinstance(value, QueryAnswer)]
    return len(set(parts)) != len(parts)


def _expect_all(run: Run, asked: SentQuery) -> None:
    """Record a problem unless every node acknowledged the query and responded with its name."""
    names = run.world.hosts.keys()
    outcome = asked.outcome
    run.expect(asked.answers == {name: name.encode() for name in names}, f"answers of {sorted(asked.answers)}")
    run.expect(outcome is not None and set(outcome.acked) == set(outcome.answered) == set(names), f"{outcome}")
