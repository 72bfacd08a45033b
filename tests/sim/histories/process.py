"""The parts of the daemon that a history needs around a simulated node: snapshot, DNS, API, a file and status."""

from __future__ import annotations

from collections import defaultdict
from math import inf
from types import SimpleNamespace

from gossipd.client.records import Member
from gossipd.config.daemon_settings import DnsSection
from gossipd.core.addresses import unpack_ip
from gossipd.core.api.directory import Directory
from gossipd.core.api.doubts import Doubts
from gossipd.core.api.label_store import LabelStore
from gossipd.core.api.requests import Route, Selection
from gossipd.core.dns.codec import SRV_FIELDS, A
from gossipd.core.dns.zones import Code
from gossipd.core.serf.members.rejoin import AddressSource
from gossipd.core.services.announcer import Announcer
from gossipd.ctl.commands.render.selection import choose_members, keep_listed, providers_of, used_instances
from gossipd.daemon.dns.current_zones import CurrentZones
from gossipd.daemon.member_list_readiness import RETURN_TIMEOUT_S, ViewReadiness
from gossipd.daemon.rpc.records import member_record
from gossipd.daemon.services.catalog import CurrentCatalog, services_of
from gossipd.daemon.services.troubles import ServiceTroubles
from gossipd.daemon.state.snapshot import CLOCKS_S
from gossipd.model.health.troubles import traits_of
from gossipd.model.services.catalog import Catalog
from gossipd.model.services.tags import announced_instances
from tests.sim.histories.model import Machine
from tests.sim.host import Host
from tests.sim.recorders import write_snapshot
from tests.sim.world import RUNNING, World


def _live(catalog: Catalog, service: str) -> tuple:
    instances = (one for one in catalog.instances(service) if one.member.status == "alive")
    return set(catalog.up(service)), [(one.member, one.port, one.state, one.used) for one in instances]


def _ports_by_host(addresses) -> dict[str, set[int]]:
    ports = {}
    for host, port in addresses:
        ports.setdefault(host, set()).add(int(port))
    return ports


class Process:
    """One run of the daemon. It stands in for the `Engine` of the daemon's own classes, which do all the deciding."""

    has_address = SimpleNamespace(is_set=lambda: True)

    def __init__(self, world: World, host: Host, machine: Machine, files: dict[str, tuple[str, dict]]) -> None:
        """`files` has the text and the record of failures of each service's file. It outlives the process."""
        self.node = host.core
        self.clock = lambda: world.now - host.lag_s
        self.listeners = []
        self.add_listener = self.listeners.append
        self.sources = defaultdict(lambda: AddressSource("joined"))  # By seed.
        self.files = files
        self.node.set_seed_check(lambda: bool(machine.seeds))
        self._machine = machine
        self._world = world
        self._host = host
        serf = self.node.serf
        self._announcer = Announcer(serf.local_node, self.node.member_count, serf.update_rate.is_busy, world.rng)
        self._readiness = ViewReadiness(self, self.node.may_have_cluster)
        catalog = self._catalog = CurrentCatalog(self)
        self._zones = CurrentZones(self, catalog, self._readiness, DnsSection(domain="test"))
        labels = LabelStore(serf.blobs)
        self._directory = Directory(catalog.get(), labels, self.node.member, "dc1", 1)
        self._doubts = Doubts(self._directory, labels, RETURN_TIMEOUT_S, world.now)
        self._services = ServiceTroubles(self, catalog, self._readiness, dict)
        self._saved_version = 0
        self._saved_at = world.now
        self._rendered_from = None
        self._compared_from = None

    @property
    def is_running(self) -> bool:
        return self._host.core is self.node and self._host.state is RUNNING

    def save(self) -> bool:
        self._machine.has_unsaved_state = bool(self._machine.disk_fault)
        if self._machine.disk_fault:
            return False
        write_snapshot(self._host)
        if self._machine.status == "alive":
            self._machine.saved_names.update(self.node.serf.roster.table)
        self._saved_version = self.node.serf.snapshot.written_version = self.node.serf.snapshot.version
        self._saved_at = self.clock()
        return True

    def save_if_due(self) -> None:
        if (
            self._machine.has_unsaved_state
            or self.node.serf.snapshot.urgent_version > self._saved_version
            or self.clock() >= self._saved_at + CLOCKS_S
        ):
            self.save()

    def begin_drain(self) -> None:
        """Discard the service's health and repeat the broadcast, as the daemon does when it sees a drain."""
        self._announcer.replace(self.node.serf.local_node.managed_tags)
        for one in announced_instances(self.node.serf.local_node.managed_tags):
            self._announcer.reset(one.id, self.clock())
        self._announce()

    def _announce(self) -> None:
        if self.is_running:
            self._world.run_in_core(self._host, self._announcer.advance)
            if self._announcer.next_deadline() < inf:
                self._world.at(self._host.world_time(self._announcer.next_deadline()), self._announce)

    def render(self) -> None:
        """Update the files as `gossipctl render --service` would, unless they have to wait."""
        readiness = self._readiness
        inputs = self.node.members_version, readiness.doubts()
        if readiness.not_ready_reason() or inputs == self._rendered_from:
            return
        self._rendered_from = inputs
        members = readiness.with_doubtful([*self.node.members(), *self.node.unlisted()])
        everyone = [Member(member_record(member, float)) for member in members]
        for service, (text, failures) in self.files.items():
            selected = providers_of(service, everyone)
            if readiness.awaits_members():
                keep_listed(text, selected, everyone)
            chosen, failures = choose_members(service, selected, everyone, text, failures, self.clock())
            used = used_instances(service, selected, chosen)
            addresses = (one.address for member in chosen for one in used.get(member.name, ()))
            self.files[service] = " ".join(addresses), failures

    def in_file(self, service: str) -> dict[str, set[int]]:
        return _ports_by_host(address.split(":") for address in self.files[service][0].split())

    def in_dns(self, service: str) -> dict[str, set[int]]:
        entry = self._zones.get().find((service.encode(), b"service", b"test"))
        located = _ports_by_host(
            (unpack_ip(address.data), SRV_FIELDS.unpack(record.data)[2])
            for record in entry.locations
            for address in entry.target_addresses[record.target]
        )
        assert located.keys() == {unpack_ip(record.data) for record in entry.records.get(A, ())}
        return located

    def is_worth_comparing(self) -> bool:
        """Return True after each change of the members or of a doubt, and otherwise every few seconds."""
        previous = self._compared_from
        self._compared_from = self.node.members_version, self._readiness.uncertain_reason(), self.clock() // 10
        return previous != self._compared_from

    def api_agrees_with_dns(self, service: str) -> bool:
        zones = self._zones.get()
        while self._directory.is_outdated:
            self._directory.update(2)
        self._doubts.review(zones, self._zones.is_incomplete, self.clock())
        entry = zones.find((service.encode(), b"service", b"test"))
        entries = self._directory.by_service.get(service, {}).values()
        used = _ports_by_host((one.node.host, one.port) for one in entries if one.used)
        if self._doubts.about(Selection(Route.HEALTH, service), is_empty=not used):
            return entry.code is Code.SERVFAIL
        return entry.code is not Code.SERVFAIL and used == self.in_dns(service)

    def outdated_services(self) -> list[str]:
        """Return the services whose live instances differ between the catalog and one that is built anew."""
        if self.node.doubtful_failures(self.clock()):
            return []
        followed, fresh = self._catalog.get(), Catalog(self.node.members(), services_of)
        return [service for service in self.files if _live(followed, service) != _live(fresh, service)]

    def troubles(self) -> list:
        """Return the troubles of the cluster and of services that make `gossipctl status` fail."""
        troubles = [*self.node.troubles({}, self.clock()), *self._services.troubles()]
        return [trouble for trouble in troubles if not traits_of(trouble.cause).is_harmless]
