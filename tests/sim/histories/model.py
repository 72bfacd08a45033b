"""The record of what really happened in a history. It imports nothing from gossipd."""

from __future__ import annotations

from dataclasses import dataclass, field
from math import inf

EPOCH = 1_800_000_000
SERVICES = ("web", "db")
REBOOT_TIMEOUT_S = 45.0


@dataclass(eq=False)
class Machine:
    """One installation. A machine that loses its state, or starts again after a leave, is a new one."""

    name: str
    ip: str
    created_at: float
    seeds: list[str]
    tags: dict[str, str] = field(default_factory=dict)
    is_healthy: bool = True  # The state of its instance on port 80.
    second: str = ""  # An instance on port 81 is "steady", or fails "together" with the first.
    is_listed: bool = True  # Only a service that is not healthy is removed from its list.
    is_dismissed: bool = False  # While its service is not listed, it announces the retirement.
    service_failures: int = 0
    faults: dict[str, float] = field(default_factory=dict)  # When each of its handlers began to fail.
    check: str = ""  # Or "warning" or "critical".
    changed_at: float = -inf  # When its tags or its service last changed.
    status: str = "alive"  # Or "failed" or "left".
    stop: str = ""  # While it has left, this may be "daemon", "reboot" or "poweroff".
    ended_at: float = -inf
    has_retired: bool = False  # It has left for good.
    moved_at: float = -inf
    started_at: float = -inf
    script_s: float = 0.0  # How long its handler takes.
    disk_fault: str = ""  # Or "full" or "read-only".
    has_unsaved_state: bool = False  # Its latest write of the snapshot has failed.
    unrecorded_until: float = -inf  # It cannot tell which of the events up to this time it has run.
    clock_lag_s: float = 0.0  # How far its wall clock has fallen behind while it was off.
    created_lag_s: float = 0.0  # That lag at its creation, if it has rebooted before the correction.
    clock_error_s: float = 0.0  # The sum of all such lags and of all steps of its wall clock.
    is_paused: bool = False
    is_suspended: bool = False  # It counts as failed, but its memory has been saved.
    suspended_s: float = 0.0  # How long its clocks have stood still in all.
    former_peers: tuple[str, ...] = ()  # The members of the cluster from which it was moved.
    has_met_new_node_first: bool = False  # It was moved, and first listed a machine that is newer than itself.
    found_at: float = inf  # When its current process first listed another member.
    joined_at: float = inf  # When it was first in touch with another member.
    met: dict[str, float] = field(default_factory=dict)  # When it was last in touch with each name.
    seen_alive: dict[str, float] = field(default_factory=dict)  # When it began to list each name as alive.
    saved_names: set[str] = field(default_factory=set)  # All members that it has listed when it wrote its snapshot.
    witnesses: set[Machine] = field(default_factory=set)  # Those that can know how its latest process ended.

    @property
    def service(self) -> str:
        """The machine c has a service of its own, so that its departure is an outage."""
        return "db" if self.name == "c" else "web"

    def may_seem_newer_than(self, time: float) -> bool:
        return self.suspended_s > 0 and time <= self.joined_at + self.suspended_s

    @property
    def is_up(self) -> bool:
        return self.status == "alive" and not self.is_paused

    @property
    def is_drained(self) -> bool:
        return self.tags.get("drain") == "yes"

    @property
    def serves(self) -> bool:
        return self.is_up and bool(self.working_ports) and not self.is_drained

    @property
    def own_troubles(self) -> set[str]:
        """The kinds of what it finds wrong with itself. A critical check is two of them."""
        checks = {"warning": ["check"], "critical": ["check", "critical"]}.get(self.check, [])
        return {*(f"fault {subject}" for subject in self.faults), *checks}

    @property
    def working_ports(self) -> set[int]:
        if self.is_healthy:
            return {80, 81} if self.second else {80}
        return {81} if self.second == "steady" else set()


@dataclass(eq=False)
class Message:
    """An event or a query that was reported as sent."""

    name: str
    sent_at: float
    sender: Machine
    clock_lag_s: float = 0.0  # How far the sender's clock fell behind while the event waited in its snapshot.
    is_still_saved: bool = False  # The sender crashed just after the event's wait had ended.
    may_repeat: set[Machine] = field(default_factory=set)  # Those that may run it once more for that reason.
    runs: dict[Machine, float] = field(default_factory=dict)  # When it ran on each machine.
    # For each machine that could not record its run, those that it could tell instead.
    unrecorded: dict[Machine, set[Machine]] = field(default_factory=dict)
    due: set[Machine] = field(default_factory=set)  # Those that were in touch with the sender while it spread.
    holders: set[Machine] = field(default_factory=set)  # Those that can still pass it on.


@dataclass
class Forgetting:
    at: float
    witnesses: set[Machine]  # Those that knew the member and have confirmed its removal.


@dataclass
class Model:
    machines: dict[str, Machine] = field(default_factory=dict)  # The latest one with each name.
    messages: dict[str, Message] = field(default_factory=dict)
    forgotten: dict[str, Forgetting] = field(default_factory=dict)  # Until the name returns.
    forgotten_at: dict[str, float] = field(default_factory=dict)  # The latest attempt to forget each name.
    # For each loss of state and each forget, the machines that knew the name, until it has been in touch with one.
    unmet: dict[str, list[set[Machine]]] = field(default_factory=dict)
    ever_left: set[str] = field(default_factory=set)  # A change of address counts as a leave.
    retired_at: dict[str, float] = field(default_factory=dict)  # When each name last left for good.
    displaced: set[str] = field(default_factory=set)  # The names whose address another machine has taken.
    cut_off: tuple[str, ...] = ()  # One side of the partition.
    is_lossy: bool = False
    delays: list[tuple[float, float]] = field(default_factory=list)  # The start and length of each pause.
    faults: list[float] = field(default_factory=list)  # The times of all steps that can make a member seem to fail.

    def running(self) -> list[Machine]:
        return [machine for machine in self.machines.values() if machine.is_up]

    def departed(self) -> list[Machine]:
        return [machine for machine in self.machines.values() if machine.status != "alive"]

    def groups(self, met_since: float) -> list[list[Machine]]:
        """Return the running machines in groups that can find each other, by their seeds or from memory."""

        def knows(one: Machine, other: Machine) -> bool:
            changes = (
                at
                for m in (one, other)
                for at in (m.created_at, m.moved_at, m.unrecorded_until, self.forgotten_at.get(m.name, -inf))
            )
            return other.name in one.seeds or one.met.get(other.name, -inf) > max(met_since, *changes)

        groups: list[list[Machine]] = []
        for machine in self.running():
            near = [group for group in groups if any(knows(machine, one) or knows(one, machine) for one in group)]
            groups = [group for group in groups if group not in near]
            groups.append([*(one for group in near for one in group), machine])
        return groups

    def has_path(self, one: Machine, other: Machine) -> bool:
        return not self.is_lossy and (one.name in self.cut_off) == (other.name in self.cut_off)
