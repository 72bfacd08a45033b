"""Supplies `Health` with the troubles of the services, and remembers since when each instance has its state."""

from __future__ import annotations

from collections.abc import Callable, Mapping

from gossipd.core.events import Event, MemberEvent
from gossipd.core.services.troubles import Explanation, has_left, service_troubles
from gossipd.core.swim.table import Member
from gossipd.daemon.engine import Engine
from gossipd.daemon.readiness import ViewReadiness
from gossipd.daemon.services.catalog import CurrentCatalog, services_of
from gossipd.model.services.catalog import Catalog, Instance
from gossipd.model.services.tags import ServiceState
from gossipd.model.troubles import Trouble

_Key = tuple[str, str, ServiceState]  # A service, a member, and the state of that instance.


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
        self._inputs: tuple[Catalog[Member], Mapping[str, Explanation], bool] | None = None
        self._troubles: list[Trouble] = []
        self._since: dict[_Key, float] = {}
        self._event_times: dict[str, float] = {}  # By member, for the events since the troubles were last read.
        self._outage_since: dict[str, float] = {}  # By service, for those of which no instance is up.
        engine.add_listener(self._note_event)

    def troubles(self) -> list[Trouble]:
        """Return the current troubles. The caller must not change the list."""
        catalog = self._catalog_with_unlisted()
        if catalog.is_empty:
            self._inputs = None
            self._since = {}
            self._outage_since = {}
            self._event_times = {}
            return []
        explanations = self._explanations()
        sees_cluster = not self._readiness.uncertain_reason()
        if self._inputs != (catalog, explanations, sees_cluster):
            self._update_start_times(catalog, sees_cluster)
            name = self._engine.node.name
            self._troubles = service_troubles(catalog, name, explanations, self._start_of, sees_cluster=sees_cluster)
            self._inputs = catalog, explanations, sees_cluster
        # An event may arrive after its change has been seen here, and must not date the member's next change.
        self._event_times = {}
        return self._troubles

    def _catalog_with_unlisted(self) -> Catalog[Member]:
        """Return the catalog, with the departed members that are not listed yet in the seconds after a restart."""
        node = self._engine.node
        unlisted = [] if node.is_adding_members else node.serf.missed_departures.preview(self._engine.clock())
        if any(map(services_of, unlisted)):
            return Catalog([*node.members(), *unlisted], services_of)
        return self._catalog.get()

    def _note_event(self, event: Event) -> None:
        """Record when members with services change, since the troubles may not be read for several seconds."""
        if isinstance(event, MemberEvent):
            for member in event.members:
                if services_of(member):
                    self._event_times[member.name] = self._engine.clock()

    def _update_start_times(self, catalog: Catalog[Member], sees_cluster: bool) -> None:
        """Keep the start of each outage and of each instance that is not up, and add it for those that are new."""
        now = self._engine.clock()
        instances = (instance for name in catalog.names_not_all_up() for instance in catalog.instances(name))
        keys = [_key(instance) for instance in instances if instance.state is not ServiceState.UP]
        self._since = {key: self._since.get(key, self._event_times.get(key[1], now)) for key in keys}
        latest_event = max(self._event_times.values(), default=now)
        self._outage_since = {
            name: self._outage_since.get(name, latest_event)
            for name in catalog.names_not_all_up()
            if sees_cluster and all(instance.state is not ServiceState.UP for instance in catalog.instances(name))
        }

    def _start_of(self, instance: Instance[Member]) -> float:
        """Return when the trouble with an instance began. An outage began only when the last instance was lost."""
        if has_left(instance):
            return instance.member.since
        if instance.state is not ServiceState.DRAINED and instance.service in self._outage_since:
            return self._outage_since[instance.service]
        return self._since[_key(instance)]


def _key(instance: Instance[Member]) -> _Key:
    return instance.service, instance.member.name, instance.state
