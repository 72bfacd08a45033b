"""Supplies `Health` with the troubles of the services, and remembers since when each instance has its state."""

from __future__ import annotations

from collections.abc import Callable, Mapping

from gossipd.core.events import Event, MemberEvent
from gossipd.core.services.recurrence import Recurrence
from gossipd.core.services.troubles import Explanation, has_left, service_troubles
from gossipd.core.swim.table import Member
from gossipd.daemon.engine import Engine
from gossipd.daemon.member_list_readiness import ViewReadiness
from gossipd.daemon.services.catalog import CurrentCatalog, services_of
from gossipd.model.health.troubles import Trouble, TroubleCause
from gossipd.model.services.catalog import Catalog, SimilarInstances
from gossipd.model.services.tags import AFTER_S, ServiceState


class ServiceTroubles:
    """Computes the troubles when they are read, and only if something has changed."""

    def __init__(
        self,
        engine: Engine,
        catalog: CurrentCatalog,
        readiness: ViewReadiness,
        explanations: Callable[[], Mapping[str, Explanation]],
    ) -> None:
        """`explanations` returns what this machine knows about those of its own services that are down."""
        self._engine = engine
        self._catalog = catalog
        self._readiness = readiness
        self._explanations = explanations
        self._inputs: object = None  # What `_troubles` was computed from.
        self._troubles: list[Trouble] = []
        self._since: dict[tuple[str, ServiceState], dict[str, float]] = {}  # By ID and state, then by member.
        self._event_times: dict[str, float] = {}  # By member, for the events since the troubles were last read.
        self._outage_since: dict[str, float] = {}  # By service, for those of which no instance is up.
        self._served: set[str] = set()  # The services that are not up everywhere, and that this process has seen up.
        self._all_drained: dict[str, float] = {}  # Since when each outage has had only drained instances.
        self._recurrence = Recurrence(AFTER_S)
        engine.add_listener(self._note_event)
        engine.node.host.watch_members(self._note_change)

    def troubles(self) -> list[Trouble]:
        """Return the current troubles."""
        if self._catalog.get().is_empty and not any(map(services_of, self._engine.node.departures)):
            self._inputs = None
            self._since = {}
            self._outage_since = {}
            self._all_drained = {}
            self._served = set()
            self._event_times = {}
            return []
        sees_cluster = not self._readiness.uncertain_reason()
        catalog = self._catalog_with_unlisted() if sees_cluster else self._catalog.get()
        explanations = self._explanations()
        name = self._engine.node.name
        inputs = catalog.troubled(name), explanations, sees_cluster
        if self._inputs != inputs:
            self._update_start_times(catalog, sees_cluster)
            self._troubles = service_troubles(
                catalog, name, explanations, self._start_of, sees_cluster=sees_cluster, starts_of=self._starts_of
            )
            self._inputs = inputs
        # An event may arrive after its change has been seen here, and must not date the member's next change.
        self._event_times = {}
        return self._troubles + self._recurrence.troubles(self._engine.clock())

    def outages(self) -> dict[str, Trouble] | None:
        """Return the trouble of each service that has no instance that is up, or None if this node cannot tell."""
        node = self._engine.node
        if self._readiness.uncertain_reason() or node.is_adding_members or node.host.missed_departures.unreported():
            return None
        catalog = self._catalog.get()
        if all(map(catalog.up, catalog.names_not_all_up())):
            return {}
        return {name: one for one in self.troubles() if one.cause is TroubleCause.OUTAGE for name in one.services}

    def _catalog_with_unlisted(self) -> Catalog[Member]:
        """Return the catalog, with the members that are not listed yet after a restart if they may show an outage."""
        node = self._engine.node
        missed = node.host.missed_departures
        unlisted = [] if node.is_adding_members else missed.unreported()
        catalog = self._catalog.get()
        if all(catalog.up(said.service) for entry in unlisted for said in services_of(entry)):
            return catalog
        return Catalog([*node.members(), *missed.preview(self._engine.clock())], services_of)

    def _note_change(self, name: str) -> None:
        self._recurrence.note_change(name, self._engine.node.member(name), self._engine.clock())

    def _note_event(self, event: Event) -> None:
        """Record when members with services change, since the troubles may not be read for several seconds."""
        if isinstance(event, MemberEvent):
            for member in event.members:
                if services_of(member):
                    self._event_times[member.name] = self._engine.clock()

    def _update_start_times(self, catalog: Catalog[Member], sees_cluster: bool) -> None:
        """Keep the start of each outage and of each instance that is not up, and add it for those that are new."""
        now = self._engine.clock()
        events = self._event_times
        earlier = self._since
        self._since = {}
        for instances in catalog.troubled(self._engine.node.name).values():
            for similar in instances:
                known = earlier.get((similar.id, similar.state), {})
                times = self._since.setdefault((similar.id, similar.state), {})
                for name in similar.names:
                    times[name] = known[name] if name in known else events.get(name, now)
        latest_event = max(self._event_times.values(), default=now)
        outages = self._outage_since
        self._outage_since = {
            name: outages[name] if name in outages else self._start_of_outage(catalog, name, latest_event)
            for name in catalog.names_not_all_up()
            if sees_cluster and not catalog.up(name)
        }
        self._served = {name for name in catalog.names_not_all_up() if catalog.up(name) or name in self._served}
        troubled = catalog.troubled(self._engine.node.name)
        self._all_drained = {
            name: self._all_drained.get(name, latest_event)
            for name in self._outage_since
            if all(one.state is ServiceState.DRAINED for one in troubled[name])
        }

    def _start_of_outage(self, catalog: Catalog[Member], service: str, noticed_at: float) -> float:
        """Return when a service lost its last instance. Departures have dates, which may precede this start."""
        instances = catalog.troubled(self._engine.node.name)[service]
        if service in self._served or not all(map(has_left, instances)):
            return noticed_at
        leaves = [member.since for similar in instances for member in catalog.members(similar.names)]
        departures = self._engine.node.departures  # A member that is no longer listed may have outlasted the others.
        others = [one.since for one in departures if any(said.service == service for said in services_of(one))]
        return min(noticed_at, max(leaves + others, default=noticed_at))

    def _start_of(self, similar: SimilarInstances[Member]) -> float:
        """Return when the trouble with some instances began. An outage began only when the last instance was lost."""
        outages = self._all_drained if similar.state is ServiceState.DRAINED else self._outage_since
        if similar.service in outages:
            return outages[similar.service]
        return min(self._starts_of(similar).values())

    def _starts_of(self, similar: SimilarInstances[Member]) -> dict[str, float]:
        times = self._since[similar.id, similar.state]
        return {name: times[name] for name in similar.names}
