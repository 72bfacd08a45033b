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
        self.node = self.serf = self.missed_departures = self
        self.name = "me"
        self.clock = trio.current_time
        self.guard = Guard()
        self.faults = Faults(self.clock, self.guard)
        self.counters: Counter[str] = Counter()
        self.has_address = trio.Event()
        self.has_address.set()
        self.members_version = 0
        self.departures = ()
        self.is_adding_members = False
        self.not_ready = not_ready
        self.missing: list[Member] = []
        self.doubtful: list[Member] = []
        self.catalog = CurrentCatalog(self)
        self._members = list(members)

    def add(self, *members: Member) -> None:
        self._members += members
        self.members_version += 1

    def add_listener(self, listener: object) -> None:
        """Accept a listener. This cluster has no events."""

    def members(self) -> list[Member]:
        return list(self._members)

    def member(self, name: str) -> Member | None:
        return next((member for member in self._members if member.name == name), None)

    def doubtful_failures(self, now: float) -> list[Member]:
        return self.doubtful

    def awaited(self) -> list[Member]:
        return self.missing

    def uncertain_reason(self) -> str:
        return self.not_ready

    def count(self, counter: str) -> None:
        self.counters[counter] += 1
