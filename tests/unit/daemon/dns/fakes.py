"""A member list that tests change by hand, in place of the engine."""

from __future__ import annotations

from collections import Counter

import trio

from gossipd.core.guard import Guard
from gossipd.core.swim.table import Member
from gossipd.daemon.health.faults import Faults
from gossipd.daemon.services.catalog import CurrentCatalog


class Cluster:
    """Replaces the engine, its node and `ViewReadiness`."""

    def __init__(self, *members: Member, not_ready: str = "") -> None:
        self.node = self.host = self.missed_departures = self
        self.name = "me"
        self.clock = trio.current_time
        self.guard = Guard()
        self.faults = Faults(self.clock, self.guard)
        self.counters: Counter[str] = Counter()
        self.has_address = trio.Event()
        self.has_address.set()
        self.members_version = 0
        self.member_listeners = []
        self.watch_members = self.member_listeners.append
        self.is_adding_members = False
        self.not_ready = not_ready
        self.missing: list[Member] = []
        self.lost: list[Member] = []  # Peers have lost these too.
        self.doubtful: list[Member] = []
        self._members = {member.name: member for member in members}
        self.catalog = CurrentCatalog(self)

    def add(self, *members: Member) -> None:
        """Add or replace members."""
        self.members_version += 1
        for member in members:
            self._members[member.name] = member
            for listener in self.member_listeners:
                listener(member.name)

    def add_listener(self, listener: object) -> None:
        """Accept a listener. This cluster has no events."""

    def preview(self, now: float, is_wanted: object = None) -> list[Member]:
        return []

    def members(self) -> list[Member]:
        return list(self._members.values())

    def member(self, name: str) -> Member | None:
        return self._members.get(name)

    def doubtful_failures(self, now: float) -> list[Member]:
        return self.doubtful

    def awaited(self) -> list[Member]:
        return self.missing

    def unreported(self) -> list[Member]:
        return []

    def absent(self) -> list[Member]:
        return self.missing + self.lost

    def uncertain_reason(self) -> str:
        return self.not_ready

    def count(self, counter: str) -> None:
        self.counters[counter] += 1
