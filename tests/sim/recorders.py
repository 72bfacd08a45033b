"""Attachments for a world that record and check user events, respond to queries, and keep snapshots."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field

from gossipd.core.commands import (
    Command,
    QueryAnswer,
    QueryOutcome,
    Report,
    Respond,
    ScriptResult,
    SendEvent,
    StartQuery,
)
from gossipd.core.events import Event, QueryEvent, UserEvent
from gossipd.errors import CommandError
from tests.sim.host import WALL_OFFSET, Host, HostState
from tests.sim.world import World

NAMED_MAX = 5  # The limit on cases in one message.
FLUSH_S = 0.5  # The interval at which the daemon writes its snapshot.


@dataclass(slots=True)
class Delivery:
    """The delivery of a user event to one process."""

    at: float
    boot: int
    name: str
    ltime: int
    payload: bytes | None


@dataclass(slots=True)
class SentEvent:
    """The sending of a user event."""

    at: float
    sender: str
    ltime: int
    known: int  # The highest Lamport time among the events that the sender had received.


@dataclass(slots=True)
class EventRecorder:
    """Records the user events that each host delivers. Events are identified by name, so `send` each name once."""

    world: World
    deliveries: dict[str, list[Delivery]] = field(default_factory=dict)  # Indexed by host name.
    sent: dict[str, SentEvent] = field(default_factory=dict)  # Indexed by event name.

    def __post_init__(self) -> None:
        self.world.listeners.append(self._listen)

    def _listen(self, host: Host, event: Event) -> None:
        if isinstance(event, UserEvent):
            delivery = Delivery(self.world.now, host.boot, event.name, event.ltime, event.payload)
            self.deliveries.setdefault(host.name, []).append(delivery)

    def send(self, sender: str, name: str, payload: bytes | None = None) -> None:
        """Send a user event from the host `sender`, and record it."""
        known = max((delivery.ltime for delivery in self.deliveries.get(sender, ())), default=0)
        self.world.command(sender, SendEvent(name, payload, coalesce=False))
        self.sent[name] = SentEvent(self.world.now, sender, self.deliveries[sender][-1].ltime, known)

    def count(self, host: str, boot: int | None = None) -> Counter[str]:
        """Count the deliveries of each event at a host: by the process with this `boot`, or by all its processes."""
        return Counter(
            delivery.name for delivery in self.deliveries.get(host, ()) if boot is None or delivery.boot == boot
        )

    def missing(self) -> list[str]:
        """Return "EVENT at HOST" for each event that a running host has not delivered."""
        return [
            f"{name} at {host.name}"
            for host in self.world.running()
            for name in self.sent
            if not self.count(host.name)[name]
        ]

    def problems(self) -> list[str]:
        """Check that every running host delivered exactly the sent events, once each and with the right Lamport
        time.
        """
        twice = [
            f"{name} at {host.name} {times} times"
            for host in self.world.running()
            for name, times in self.count(host.name).items()
            if times > 1
        ]
        unsent = [
            f"{delivery.name} at {name}"
            for name, deliveries_at_host in self.deliveries.items()
            for delivery in deliveries_at_host
            if delivery.name not in self.sent
        ]
        return [
            *_summarize("never heard", self.missing()),
            *_summarize("heard again", twice),
            *_summarize("heard but never sent", unsent),
            *self.lamport_problems(),
        ]

    def lamport_problems(self) -> list[str]:
        """Check that each event's Lamport time exceeds all that its sender had seen, and is the same on all hosts."""
        early = [
            f"{name} of {sent.ltime} after {sent.known}" for name, sent in self.sent.items() if sent.ltime <= sent.known
        ]
        changed = [
            f"{delivery.name} at {host}: {delivery.ltime}"
            for host, deliveries_at_host in self.deliveries.items()
            for delivery in deliveries_at_host
            if delivery.name in self.sent and delivery.ltime != self.sent[delivery.name].ltime
        ]
        return [*_summarize("sent with too early a time", early), *_summarize("heard with another time", changed)]

    def overtakings(self) -> int:
        """Return how often a host delivered an event right after one with a later Lamport time."""
        return sum(
            later.ltime < former.ltime
            for deliveries_at_host in self.deliveries.values()
            for former, later in zip(deliveries_at_host, deliveries_at_host[1:], strict=False)
        )

    def delays(self) -> list[float]:
        """Return the delay of every delivery in seconds, sorted."""
        return sorted(
            delivery.at - self.sent[delivery.name].at
            for deliveries_at_host in self.deliveries.values()
            for delivery in deliveries_at_host
            if delivery.name in self.sent
        )

    def last_delays(self) -> list[float]:
        """Return, for each event, the seconds until its last delivery."""
        last: dict[str, float] = {}
        for delivery in (
            delivery
            for deliveries_at_host in self.deliveries.values()
            for delivery in deliveries_at_host
            if delivery.name in self.sent
        ):
            last[delivery.name] = max(last.get(delivery.name, 0.0), delivery.at - self.sent[delivery.name].at)
        return list(last.values())


ResponseDelay = Callable[[Host, QueryEvent], float | None]
"""A function that returns the seconds after which a host responds to a query, or None if it does not respond."""


@dataclass(slots=True)
class QueryResponders:
    """Stands in for a script on every host, which prints the host's name after the delay from `response_delay`.

    As in the daemon, the script is reported if the query asks for results, and otherwise its output is the response.
    """

    world: World
    response_delay: ResponseDelay
    padding: bytes = b""  # What the script prints after the name.
    asked: Counter[str] = field(default_factory=Counter)  # The number of queries that each host has received.

    def __post_init__(self) -> None:
        self.world.listeners.append(self._listen)

    def _listen(self, host: Host, event: Event) -> None:
        if isinstance(event, QueryEvent):
            self.asked[host.name] += 1
            after = self.response_delay(host, event)
            if after is None:
                return
            output = host.name.encode() + self.padding
            end: Command = Respond(event.id, output)
            if event.token:
                self.world.at(self.world.now, self._submit, host, host.boot, Report(event.token))
                end = Report(event.token, ScriptResult(0, after), output)
            self.world.at(self.world.now + after, self._submit, host, host.boot, end)

    def _submit(self, host: Host, boot: int, command: Command) -> None:
        if host.boot != boot or host.state is not HostState.RUNNING:
            return
        with suppress(CommandError):  # The query's deadline has passed.
            self.world.command(host.name, command)


@dataclass(slots=True)
class SentQuery:
    """A query that a scenario has sent, and that may still be running."""

    host: Host
    id: int
    at: float

    @property
    def outcome(self) -> QueryOutcome | None:
        """The query's outcome, or None while it is running."""
        reply = self.host.replies.get(self.id)
        return reply.result if reply is not None and isinstance(reply.result, QueryOutcome) else None

    @property
    def answers(self) -> dict[str, bytes | None]:
        """The payload of each response or result so far, by member name."""
        return {answer.source: answer.payload for _, answer in self.arrivals if not (answer.ack or answer.running)}

    @property
    def arrivals(self) -> list[tuple[float, QueryAnswer]]:
        """All that the query has reported so far, each with the seconds since the query was sent."""
        parts = self.host.parts.get(self.id, ())
        return [(at - self.at, value) for at, value in parts if isinstance(value, QueryAnswer)]


def send_query(world: World, name: str, query: StartQuery) -> SentQuery:
    """Send a query from the host `name`."""
    return SentQuery(world.hosts[name], world.command(name, query), world.now)


def ask(world: World, name: str, *, early: bool = False, timeout_s: float = 0.0, relay_factor: int = 0) -> SentQuery:
    """Send a query with acks from the host `name` to all members."""
    query = StartQuery("load", ack=True, early=early, timeout_s=timeout_s, relay_factor=relay_factor)
    return send_query(world, name, query)


def ask_and_wait(
    world: World, name: str, *, early: bool = False, timeout_s: float = 0.0, relay_factor: int = 0
) -> tuple[SentQuery, float]:
    """Send a query as `ask` does, and run until it ends. Return the query and its duration in seconds."""
    asked = ask(world, name, early=early, timeout_s=timeout_s, relay_factor=relay_factor)
    took = world.wait_for(lambda: asked.outcome is not None, 30.0, 0.005)
    assert took is not None, f"a query of {name} never ended"
    return asked, took


# Snapshots


def write_snapshot(host: Host) -> bytes:
    """Write the node's current snapshot to `host.disk` and return it. This also works after the process has died."""
    host.core.serf.snapshot.record_member_clock(host.core.serf.clocks.member.time)
    host.disk = host.core.serf.snapshot.serializer(host.settings.get(WALL_OFFSET, 0.0) + host.lag_s)()
    return host.disk


def keep_snapshots(world: World) -> None:
    """Make every running node write its snapshot periodically from now on, as the daemon does."""
    for host in world.running():
        write_snapshot(host)
    world.at(world.now + FLUSH_S, keep_snapshots, world)


def restart_from_disk(world: World, name: str) -> None:
    """Restart the process from an up-to-date snapshot."""
    world.restart(name, snapshot=write_snapshot(world.hosts[name]))


def restart_from_last_write(world: World, name: str) -> None:
    """Restart the process from the last snapshot written, which may lack its latest changes."""
    world.restart(name, snapshot=world.hosts[name].disk)


def _summarize(what: str, cases: list[str]) -> list[str]:
    """Return one problem that counts and lists these cases, or [] if there are none."""
    return [f"{what}: {len(cases)}: {'; '.join(cases[:NAMED_MAX])}"] if cases else []
