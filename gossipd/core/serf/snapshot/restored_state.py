"""The content of a snapshot, and what a starting node concludes from it."""

from __future__ import annotations

from dataclasses import dataclass, field, replace
from math import inf

from gossipd.core.addresses import Address, parse_address
from gossipd.core.serf.events.history import EventHistory
from gossipd.core.serf.lamport import ADOPTED_MAX
from gossipd.core.serf.members.departures import Departure, Prune, Stage
from gossipd.model.health.silences import Silence
from gossipd.model.members.stops import NO_STOP, Stop

WARNINGS_MAX = 10  # The number of warnings that are kept for the log. Further ones are only counted.


@dataclass(frozen=True, slots=True)
class DepartureTime:
    """When a member failed or left, in monotonic seconds. Its incarnation is 0 if this node did not see that happen."""

    since: float
    incarnation: int
    is_secondhand: bool = False
    is_lost: bool = False  # See members/lost_machines.py.
    is_silent: bool = False  # Its machine will be lost unless the member returns.


@dataclass(slots=True)
class RestoredState:
    """The content of a snapshot. The dictionaries are keyed by member name."""

    alive: dict[str, str] = field(default_factory=dict)  # Addresses, as "host:port".
    failed: dict[str, str] = field(default_factory=dict)  # Addresses, also of members that stopped for a while.
    tags: dict[str, bytes] = field(default_factory=dict)  # Metadata, except that in `stopped` and `missing`.
    clock: int = 0
    event_clock: int = 0
    query_clock: int = 0
    cluster: str = ""
    invited: bool = False  # True if the cluster's name came with an invitation.
    warnings: list[str] = field(default_factory=list)  # The first WARNINGS_MAX warnings of the parser.
    warnings_count: int = 0  # The number of all its warnings.
    ends_in_newline: bool = True  # If False, the last line was incomplete and was ignored.
    node: str | None = None  # The owner's name. Snapshots of Serf and of earlier gossipd versions have none.
    stopped: dict[str, bytes] = field(default_factory=dict)  # Metadata of members that stopped for a while.
    missing: dict[str, bytes] = field(default_factory=dict)  # Metadata of failed members that have been reaped.
    is_damaged: bool = False  # If True, the file may have listed further members.
    left: dict[str, str] = field(default_factory=dict)  # Addresses of members that left for good.
    times: dict[str, DepartureTime] = field(default_factory=dict)  # Earlier versions of gossipd stored none.
    events: EventHistory | None = None  # Without it, all events up to `event_clock` count as run.
    status_ltimes: dict[str, int] = field(default_factory=dict)
    pruned: dict[str, Prune] = field(default_factory=dict)
    key_fingerprint: str = ""  # The key with which the node encrypted, if it had one and recorded it.
    silences: dict[str, Silence] = field(default_factory=dict)  # By ID.
    stops: dict[str, Stop] = field(default_factory=dict)
    horizon: int = 0  # See members/stale_departures.py.
    withheld: frozenset[str] = frozenset()  # The same.
    is_rekeyed: bool = False  # The node has started with another key, and has had no push/pull since.
    leave_incarnation: int = 0  # The incarnation in this node's last leave message.
    mdns_names: tuple[str, ...] = ()  # Those of the members; see swim/admission.py.
    named: tuple[Address, ...] = ()  # The addresses of the members that have shown an mDNS name.
    wall_offset_s: float = field(default=0.0, compare=False)  # With this, the parser has converted the Unix times.
    booted_at: float = field(default=inf, compare=False)  # The machine's last boot, if it is known.

    def with_plausible_clocks(self) -> RestoredState:
        """Return a shallow copy in which each clock that no cluster can have reached is reset to 0."""
        clock, event_clock, query_clock = (
            time if time <= ADOPTED_MAX else 0 for time in (self.clock, self.event_clock, self.query_clock)
        )
        events = self.events if event_clock == self.event_clock else None
        return replace(
            self,
            clock=clock,
            event_clock=event_clock,
            query_clock=query_clock,
            events=events,
            horizon=min(self.horizon, clock + 1),
            status_ltimes={name: min(ltime, clock) for name, ltime in self.status_ltimes.items()},
            stops={name: stop._replace(ltime=min(stop.ltime, clock)) for name, stop in self.stops.items()},
            pruned={name: replace(prune, ltime=min(prune.ltime, clock)) for name, prune in self.pruned.items()},
        )

    def copy(self) -> RestoredState:
        """Return a copy with dictionaries of its own."""
        return replace(
            self,
            alive=dict(self.alive),
            failed=dict(self.failed),
            left=dict(self.left),
            tags=dict(self.tags),
            stopped=dict(self.stopped),
            missing=dict(self.missing),
            times=dict(self.times),
            status_ltimes=dict(self.status_ltimes),
            stops=dict(self.stops),
            pruned=dict(self.pruned),
            silences=dict(self.silences),
        )

    def lists(self, name: str) -> bool:
        """Return True if the snapshot has an address for this member."""
        return name in self.alive or name in self.failed or name in self.left

    def drop_departure(self, name: str) -> None:
        """Discard that a member has left for good, and the times and the kind of its departure."""
        for entries in (self.left, self.times, self.status_ltimes, self.stops):
            entries.pop(name, None)

    def drop(self, name: str) -> None:
        """Discard all about a member, except a prune."""
        self.drop_departure(name)
        for entries in (self.alive, self.failed, self.tags, self.stopped, self.missing):
            entries.pop(name, None)

    def is_from_other_cluster(self, cluster: str) -> bool:
        """Return True if the snapshot's cluster and `cluster` both have a name, and the names differ."""
        return bool(self.cluster and cluster and self.cluster != cluster)

    def is_from_other_node(self, name: str) -> bool:
        """Return True if the snapshot has the history of a node other than `name`, as in a cloned machine image."""
        if not (self.alive or self.failed):
            return False
        if self.node is None:
            return name not in self.alive
        return name != self.node

    def other_owner(self, name: str, cluster: str) -> str:
        """Return the words for the other node or cluster that has written the snapshot, or "" if nothing shows one.

        Unlike `is_from_other_node`, this holds only at the first start of a clone, even if it finds no cluster then.
        """
        if self.is_from_other_cluster(cluster):
            return f"cluster {self.cluster}"
        if self.node:
            return f"node {self.node}" if self.node != name else ""
        return "another node" if self.alive and name not in self.alive and not self.is_damaged else ""

    def clear(self) -> None:
        """Discard the members and clocks. The names of the node and the cluster stay."""
        self.alive = {}
        self.failed = {}
        self.tags = {}
        self.stopped = {}
        self.missing = {}
        self.left = {}
        self.times = {}
        self.events = None
        self.status_ltimes = {}
        self.stops = {}
        self.pruned = {}
        self.silences = {}
        self.withheld = frozenset()
        self.mdns_names = ()
        self.named = ()
        self.clock = self.event_clock = self.query_clock = self.horizon = 0

    def peers(self, local_name: str) -> dict[str, Address]:
        """Return the valid addresses of the alive and then the failed members by name, except that of `local_name`."""
        return _valid_addresses(self.alive | self.failed, local_name)

    def departures(self, local_name: str, now: float) -> list[Departure]:
        """Return an entry for each other member. One whose time is unknown or in the future dates from `now`."""
        entries = []
        for name, address in _valid_addresses(self.alive | self.failed | self.left, local_name).items():
            meta = self.tags.get(name, b"")
            if name in self.alive:
                stage = Stage.WAS_ALIVE
            elif name in self.left:
                stage = Stage.WAS_LEFT
            elif name in self.tags:
                stage = Stage.WAS_FAILED
            elif name in self.stopped:
                stage = Stage.WAS_STOPPED
                meta = self.stopped[name]
            elif name in self.times:
                stage = Stage.MISSING
                meta = self.missing.get(name, b"")
            else:
                stage = Stage.ADDRESS_ONLY
            time = self.times.get(name) or DepartureTime(now, 0)
            entries.append(
                Departure(
                    name,
                    stage,
                    address,
                    meta,
                    min(time.since, now),
                    incarnation=time.incarnation,
                    ltime=self.status_ltimes.get(name, 0),
                    last_stop=self.stops.get(name, NO_STOP),
                    is_secondhand=time.is_secondhand,
                    is_lost=time.is_lost,
                )
            )
        return entries

    def address_of(self, name: str) -> Address | None:
        """Return the address at which the snapshot lists this member as alive, or None."""
        return _parse_member_address(self.alive.get(name, ""))

    def warn(self, text: str) -> None:
        """Count a warning, and keep it if it is among the first. A file that is not a snapshot causes one per line."""
        self.warnings_count += 1
        if len(self.warnings) < WARNINGS_MAX:
            self.warnings.append(text)


def _valid_addresses(texts: dict[str, str], local_name: str) -> dict[str, Address]:
    """Parse the addresses of members by name, and omit invalid ones and that of `local_name`."""
    addresses: dict[str, Address] = {}
    for name, text in texts.items():
        if name != local_name and (address := _parse_member_address(text)) is not None:
            addresses[name] = address
    return addresses


def _parse_member_address(text: str) -> Address | None:
    """Parse "host:port". Return None if the text is invalid or has no port."""
    try:
        address = parse_address(text, 0)
    except ValueError:
        return None
    return address if address[1] else None
