"""The content of the zones service.DOMAIN and node.DOMAIN, for one version of the member list.

    web.service.DOMAIN, _web._tcp.service.DOMAIN, _web._udp.service.DOMAIN    A, AAAA and SRV of the used instances
    web1.node.DOMAIN                                                          A or AAAA of a member that may be running
    0a000001.addr.node.DOMAIN                                                 the same, if it has no name of its own

Other names are refused, because the domain may be shared with other servers, as `internal` is. The exception is
Consul's domain, which resolvers forward as a whole.

A client that gets SERVFAIL keeps what it knew or asks another server, but it believes any other answer. While the
member list is uncertain, a name therefore gets SERVFAIL in these cases:

* It is unknown. The member that has it may not have been found yet.
* It is a service with no used instance, or only with instances that are down. Better ones may exist.
* It is a service whose instances that are up are outnumbered by those on members that this node knew before its restart
  and has not found again. The few that were found first would receive all traffic.
"""

from __future__ import annotations

import re
import struct
from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass, field
from enum import IntEnum
from hashlib import blake2b

from gossipd.core.addresses import plain_ip
from gossipd.core.dns.messages import (
    AAAA,
    SOA,
    SRV,
    SRV_FIELDS,
    A,
    Name,
    RecordBody,
    encode_name,
    is_too_long,
    lowercase,
)
from gossipd.core.swim.table import Member
from gossipd.model.panic_threshold import GONE
from gossipd.model.services.catalog import Catalog, Instance, possibly_running
from gossipd.model.services.tags import ServiceState
from gossipd.text import to_bytes

_SERVICE = b"service"
_NODE = b"node"
_ADDRESS = b"addr"
_CONSUL = b"consul"
_PROTOCOLS = (b"_tcp", b"_udp")
_HOST_NAME = re.compile(r"[\w-]{1,63}(\.[\w-]{1,63})*", re.ASCII)
_ADDRESS_NAME = re.compile(r"([0-9a-f]{8}|[0-9a-f]{32})\.addr", re.IGNORECASE)

# All instances are equal.
_PRIORITY = 1
_WEIGHT = 1
# The serial number, three timers for secondary servers, of which there are none, and the TTL of negative answers.
_SOA_NUMBERS = struct.pack(">5I", 1, 60, 60, 60, 0)


class Code(IntEnum):
    """The response codes of RFC 1035 §4.1.1 and RFC 6891 §9."""

    NOERROR = 0
    FORMERR = 1
    SERVFAIL = 2
    NXDOMAIN = 3
    NOTIMP = 4
    REFUSED = 5
    BADVERS = 16


@dataclass(frozen=True, slots=True)
class Entry:
    """What the zones have under one name."""

    code: Code
    soa: RecordBody | None = None  # The SOA record of the name's zone, or None if there is no authoritative answer.
    records: Mapping[int, Sequence[RecordBody]] = field(default_factory=dict)  # By type, in a stable order.
    target_addresses: Mapping[Name, Sequence[RecordBody]] = field(default_factory=dict)  # For the SRV records.


_REFUSED = Entry(Code.REFUSED)
_UNCERTAIN = Entry(Code.SERVFAIL)


class Zones:
    """Looks up names. The index of the members and the records of each service are built on first use."""

    def __init__(
        self,
        domain: str,
        members: Sequence[Member],
        catalog: Catalog[Member],
        *,
        own_name: str,
        addresses_max: int,
        is_uncertain: bool,
        awaited_services: Iterable[str],
        indexing: Callable[[], AbstractContextManager[None]],
    ) -> None:
        """`awaited_services` names a service once for each instance on a member that has not been found again.

        Work that grows with the member list runs inside `indexing()`, so that the caller can measure it.
        """
        self.is_uncertain = is_uncertain
        self._domain = _labels(domain.removesuffix("."))
        self.addresses_max = addresses_max  # The limit on the addresses of one family in an answer, or 0 for none.
        self._own_name = own_name
        self._members = members
        self._catalog = catalog
        self._awaited = Counter(awaited_services)
        self._indexing = indexing
        self._soas = {(label, *self._domain): _soa((label, *self._domain)) for label in (_SERVICE, _NODE)}
        if self._domain[-1] == _CONSUL:
            self._soas[self._domain] = _soa(self._domain)
        self._hosts: dict[Name, list[Member]] | None = None
        self._services: dict[str, Entry | None] = {}  # Only announced services, so that clients cannot fill it.

    def zone_of(self, name: Name) -> Name:
        """Return the suffix of `name` that is its zone, if it is in one."""
        suffix = name[-len(self._domain) - 1 :]
        return suffix if lowercase(suffix) in self._soas else name[-len(self._domain) :]

    def find(self, name: Name) -> Entry:
        """Return the entry for a name in lower case."""
        zone = self.zone_of(name)
        labels = name[: -len(zone)]
        soa = self._soas.get(zone)
        if soa is None:
            return _REFUSED
        if not labels:
            return Entry(Code.NOERROR, soa, {SOA: [soa]})
        if zone == self._domain:
            return Entry(Code.NXDOMAIN, soa)
        entry = self._find_node(labels, soa) if zone[0] == _NODE else self._find_service(labels, soa)
        if entry is None:
            return _UNCERTAIN if self.is_uncertain else Entry(Code.NXDOMAIN, soa)
        return entry

    # Members

    def _find_node(self, labels: Name, soa: RecordBody) -> Entry | None:
        """Return the entry for the labels before node.DOMAIN, or None if there is no such name."""
        if self._hosts is None:
            with self._indexing():
                self._host_index()
        members = self._host_index().get(labels)
        return None if members is None else Entry(Code.NOERROR, soa, _by_type(_address_records(members)))

    def _host_index(self) -> dict[Name, list[Member]]:
        """Return the members under each host name. A name without members is a suffix of a name with dots.

        Names that differ only in case or in a trailing dot are one name in DNS. Failed members have it only if no other
        member does. A member that shares its name or has none also gets a name that is made from its address.
        """
        if self._hosts is None:
            hosts: dict[Name, list[Member]] = {}
            unnamed = []
            for member in possibly_running(self._members, self._members):
                if labels := self._host_labels(member):
                    hosts.setdefault(labels, []).append(member)
                    for first in range(1, len(labels)):
                        hosts.setdefault(labels[first:], [])
                else:
                    unnamed.append(member)
            for members in hosts.values():
                if len(members) > 1:
                    unnamed += members
                    members[:] = [member for member in members if member.status not in GONE] or members
            for member in unnamed:
                hosts[_address_labels(member)] = [member]
                hosts.setdefault((_ADDRESS,), [])
            self._hosts = hosts
        return self._hosts

    def _host_labels(self, member: Member) -> Name:
        """Return the labels that precede node.DOMAIN for a member, or () if its name cannot be a host name there."""
        name = member.name.removesuffix(".")
        if not _HOST_NAME.fullmatch(name) or _ADDRESS_NAME.fullmatch(name):
            return ()
        labels = _labels(name)
        return () if is_too_long((*labels, _NODE, *self._domain)) else labels

    # Services

    def _find_service(self, labels: Name, soa: RecordBody) -> Entry | None:
        """Return the entry for the labels before service.DOMAIN, or None if there is no such name."""
        match labels:
            case (protocol,) if protocol in _PROTOCOLS:
                return Entry(Code.NOERROR, soa)
            case (service,):
                pass
            case (service, protocol) if protocol in _PROTOCOLS and service.startswith(b"_"):
                service = service[1:]
            case _:
                return None
        name = service.decode("latin-1")
        if name not in self._services and name in self._catalog:
            with self._indexing():
                instances = self._catalog.instances(name)
                self._services[name] = self._service_entry(instances, soa) if instances else None
        return self._services.get(name)

    def _service_entry(self, instances: Sequence[Instance[Member]], soa: RecordBody) -> Entry:
        """Build the entry for a service from all its instances."""
        used = sorted((instance for instance in instances if instance.used), key=self._rank)
        not_down = sum(instance.state is not ServiceState.DOWN for instance in used)
        if self.is_uncertain and not_down < max(1, self._awaited[instances[0].service]):
            return _UNCERTAIN
        endpoints = {(plain_ip(instance.member.addr), instance.port) for instance in used}
        locations: dict[tuple[Name, int], RecordBody] = {}
        target_addresses: dict[Name, list[RecordBody]] = {}
        for instance in used:
            labels = self._host_labels(instance.member)
            addresses = _address_records(self._host_index().get(labels, ()))
            # If several members share the name, clients may connect to any of them.
            if not addresses or any((address.data, instance.port) not in endpoints for address in addresses):
                labels = _address_labels(instance.member)
                addresses = _address_records([instance.member])
            target = (*labels, _NODE, *self._domain)
            fields = SRV_FIELDS.pack(_PRIORITY, _WEIGHT, instance.port)
            locations[target, instance.port] = RecordBody(SRV, fields, target)
            target_addresses[target] = addresses
        records = _by_type([*_address_records(instance.member for instance in used), *locations.values()])
        return Entry(Code.NOERROR, soa, records, target_addresses)

    def _rank(self, instance: Instance[Member]) -> bytes:
        """Return a sort key that survives changes and restarts, but differs between nodes (rendezvous hashing)."""
        return blake2b(to_bytes(f"{self._own_name} {instance.member.name}"), digest_size=8).digest()


def _address_labels(member: Member) -> Name:
    return plain_ip(member.addr).hex().encode(), _ADDRESS


def _labels(host_name: str) -> Name:
    return tuple(host_name.lower().encode().split(b"."))


def _soa(zone: Name) -> RecordBody:
    """Return the SOA record of a zone. Every daemon is its own primary server."""
    return RecordBody(SOA, encode_name((b"localhost",)) + encode_name((b"hostmaster", *zone)) + _SOA_NUMBERS)


def _address_records(members: Iterable[Member]) -> list[RecordBody]:
    """Return an A or AAAA record for each distinct address of these members."""
    addresses = dict.fromkeys(plain_ip(member.addr) for member in members)
    return [RecordBody(A if len(address) == 4 else AAAA, address) for address in addresses]


def _by_type(records: Iterable[RecordBody]) -> dict[int, list[RecordBody]]:
    groups: dict[int, list[RecordBody]] = {}
    for record in records:
        groups.setdefault(record.type, []).append(record)
    return groups
