"""The scenario about queries and outputs that do not fit a packet, and the scripts that its tests use too."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field

from gossipd.core.commands import FetchOutputs, QueryAnswer, Report, ScriptResult, StartQuery
from gossipd.core.events import Event, QueryEvent
from gossipd.core.serf.blobs.outputs import OUTPUTS_MAX
from gossipd.core.serf.queries.responder import TRANSIT_MAX_S
from tests.sim.host import Host
from tests.sim.network import Quality
from tests.sim.recorders import SentQuery, send_query
from tests.sim.run import Run
from tests.sim.world import World

PAYLOAD_BYTES = 50_000
OUTPUT_BYTES = 20_000
LONG_NAME_SUFFIX = ".eu-central-1.compute.internal"

Output = Callable[[Host, QueryEvent], bytes]


@dataclass(slots=True)
class Scripts:
    """Stands in for a handler on every host but those in `without`. It prints `output`, and succeeds at once."""

    world: World
    output: Output = lambda host, event: host.name.encode()
    without: set[str] = field(default_factory=set)
    runs: Counter[str] = field(default_factory=Counter)
    events: dict[str, QueryEvent] = field(default_factory=dict)  # The latest query of each host.
    started: list[float] = field(default_factory=list)

    def __post_init__(self) -> None:
        self.world.listeners.append(self._listen)
        for host in self.world.hosts.values():
            self.install(host)

    def install(self, host: Host) -> None:
        """Give the host's current process the handler."""

        def has_handler(event: QueryEvent) -> bool:
            return host.name not in self.without

        host.core.set_responder_check(has_handler, has_handler)

    def _listen(self, host: Host, event: Event) -> None:
        if isinstance(event, QueryEvent) and event.token and host.name not in self.without:
            self.runs[host.name] += 1
            self.events[host.name] = event
            self.started.append(self.world.now)
            report = Report(event.token, ScriptResult(0, 0.0), self.output(host, event))
            self.world.at(self.world.now, self.world.command, host.name, report)


def with_results(payload: bytes | None = None, **fields: object) -> StartQuery:
    """Return a query as gossipctl sends it."""
    return StartQuery("deploy", payload, **{"ack": True, "early": True, "results": True, **fields})  # type: ignore[arg-type]


def run_query(world: World, sender: str, query: StartQuery) -> SentQuery:
    """Send a query, and run the world until it has ended."""
    asked = send_query(world, sender, query)
    assert world.wait_for(lambda: asked.outcome is not None, 120.0, 0.01) is not None, "a query never ended"
    return asked


def results_of(asked: SentQuery) -> dict[str, QueryAnswer]:
    """Return the answer with the result of each member's scripts."""
    return {answer.source: answer for _, answer in asked.arrivals if answer.result is not None}


def fetch_outputs(world: World, asked: SentQuery) -> dict[str, tuple[bytes | None, str]]:
    """Ask for all long outputs of a query at once, in as many requests as that takes. Return them by member."""
    wanted = [(name, answer.result.reference) for name, answer in results_of(asked).items() if answer.result]
    groups = [wanted[at : at + OUTPUTS_MAX] for at in range(0, len(wanted), OUTPUTS_MAX)]
    ids = [world.command(asked.host.name, FetchOutputs(group)) for group in groups]
    replies = asked.host.replies
    assert world.wait_for(lambda: all(id in replies for id in ids), 60.0, 0.01) is not None, "a fetch never ended"
    outputs = [output for id in ids for output in replies[id].result]  # type: ignore[attr-defined]
    return {name: output for (name, _), output in zip(wanted, outputs, strict=True)}


def query_fetches(run: Run) -> None:
    """A signed query names every member and has a large payload, and each member has a long output of its own.

    One packet in a hundred is lost. Each member runs its script once, and all outputs arrive.
    """
    world = run.new_world(quality=Quality(loss=0.01))
    world.run_until(2 * TRANSIT_MAX_S)  # A younger process must assume that its predecessor may have run the query.
    payload = world.rng.randbytes(PAYLOAD_BYTES)

    def output_of(name: str) -> bytes:
        return name.encode().ljust(OUTPUT_BYTES, b".")

    scripts = Scripts(world, lambda host, event: output_of(host.name))
    # The names of members that do not exist make the query too long for a packet in a small cluster too.
    names = [*world.hosts, *(f"gone{number}{LONG_NAME_SUFFIX}" for number in range(50))]
    asked = run_query(world, "n0", with_results(payload, nodes=names, signature=b"signed"))
    run.facts["took_s"] = round(world.now - asked.at, 3)
    run.facts["body_fetches"] = world.counters["stream fetch"]
    run.expect(scripts.runs == Counter(list(world.hosts)), "a member did not run its script exactly once")
    bodies = {(event.payload, event.signature) for event in scripts.events.values()}
    run.expect(bodies == {(payload, b"signed")}, "a member got another payload or signature")
    run.expect(world.counters["stream fetch"] == run.nodes - 1, "a member fetched the body twice")
    outputs = fetch_outputs(world, asked)
    run.expect(outputs == {name: (output_of(name), "") for name in world.hosts}, "an output is missing or wrong")
    run.agree(30.0)
