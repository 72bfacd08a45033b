"""Keeps the DNS zones current at a bounded cost, and holds queries back while the member list is being filled."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from math import inf
from time import thread_time

import trio

from gossipd.config.daemon_settings import DnsSection
from gossipd.core.dns.zones import Zones
from gossipd.core.swim.table import Member
from gossipd.daemon.engine import Engine
from gossipd.daemon.member_list_readiness import ViewReadiness
from gossipd.daemon.services.catalog import REBUILD_SHARE, CurrentCatalog, services_of
from gossipd.model.services.catalog import Catalog

HOLD_S = 2.0  # Queries wait at most this long for each of these: the node's address, the rejoin, and a merge.
HOLD_POLL_S = 0.01


class CurrentZones:
    """Updates the zones when they are read after a change of the member list. It has no task and no timer."""

    def __init__(self, engine: Engine, catalog: CurrentCatalog, readiness: ViewReadiness, settings: DnsSection) -> None:
        self.is_incomplete = True  # The zones are uncertain for another reason than a minority of awaited members.
        self._engine = engine
        self._catalog = catalog
        self._readiness = readiness
        self._settings = settings
        self._rejoin_deadline = engine.clock() + HOLD_S if engine.has_address.is_set() else inf
        self._merge_deadline = inf
        self._update_not_before = -inf
        self._version = -1  # The version of the member list in the zones.
        self._no_zones = self._new_zones(Catalog((), services_of), [])
        self._zones = self._new_zones(catalog.get(), [*engine.node.members(), *catalog.unlisted.values()])
        self._update()

    def get(self) -> Zones:
        """Return the zones. Uncertain ones are always due for an update, because doubts can end without any change."""
        if not self._engine.has_address.is_set():
            return self._no_zones  # This node's record has only a placeholder.
        is_outdated = self._engine.node.members_version != self._version
        is_due = (is_outdated or self._zones.is_uncertain) and self._engine.clock() >= self._update_not_before
        # A new doubt cannot wait, because the zones also follow the updates that other readers of the catalog cause.
        if is_due or (not self._zones.is_uncertain and self._is_list_incomplete()):
            with self._indexing():
                self._update()
        return self._zones

    async def wait_until_settled(self) -> None:
        """Wait for the rejoin until HOLD_S after the start, and for a merge until HOLD_S after a query first met it.

        A node that starts before the network cannot rejoin yet, and notices its address later than the applications do.
        Queries therefore wait for the address too, and the time for the rejoin begins when one of them finds it.

        This returns without a checkpoint if there is nothing to wait for.
        """
        clock = self._engine.clock
        node = self._engine.node
        if self._rejoin_deadline == inf:
            if not await self._wait_for_address():
                return
            self._rejoin_deadline = min(self._rejoin_deadline, clock() + HOLD_S)
        while clock() < self._rejoin_deadline and self._is_rejoining():
            await trio.sleep(HOLD_POLL_S)
        deadline = self._merge_deadline = min(self._merge_deadline, clock() + HOLD_S)
        while clock() < deadline and node.is_adding_members:
            await trio.sleep(HOLD_POLL_S)
        if not node.is_adding_members:
            self._merge_deadline = inf

    def _is_rejoining(self) -> bool:
        """Count the members that peers have lost too, since their daemons may have crashed along with this one."""
        node = self._engine.node
        return node.is_adding_members or self.get().is_uncertain or bool(node.host.missed_departures.absent())

    async def _wait_for_address(self) -> bool:
        """Wait up to HOLD_S for the node's first address, and return True if it has one."""
        has_address = self._engine.has_address
        if not has_address.is_set():
            with trio.move_on_after(HOLD_S):
                await has_address.wait()
        return has_address.is_set()

    def _is_list_incomplete(self) -> bool:
        return self._engine.node.is_adding_members or bool(self._readiness.uncertain_reason())

    def _new_zones(self, catalog: Catalog[Member], members: list[Member]) -> Zones:
        return Zones(
            self._settings.domain,
            members,
            catalog,
            own_name=self._engine.node.name,
            addresses_max=self._settings.addresses_max,
            indexing=self._indexing,
        )

    def _update(self) -> None:
        """Update the catalog, which the zones follow, and decide whether they are uncertain."""
        node = self._engine.node
        self._catalog.get()
        awaited = node.host.missed_departures.awaited()
        # Another reader may have updated the catalog from a list that was still incomplete.
        has_stale_doubt = self._zones.is_uncertain and self._catalog.version != node.members_version
        self.is_incomplete = has_stale_doubt or self._is_list_incomplete()
        self._version = self._catalog.version
        self._zones.set_doubts(
            bool(awaited) or self.is_incomplete,
            (announcement.service for member in awaited for announcement in services_of(member)),
        )

    @contextmanager
    def _indexing(self) -> Iterator[None]:
        """Postpone the next update, so that blocks like this one take at most REBUILD_SHARE of the time."""
        started_at = thread_time()
        now = self._engine.clock()
        try:
            yield
        finally:
            self._update_not_before = max(self._update_not_before, now) + (thread_time() - started_at) / REBUILD_SHARE
