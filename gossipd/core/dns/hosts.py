"""The names in the zone node.DOMAIN, indexed so that a member is added or removed without a look at the others.

Names that differ only in case or in a trailing dot are one name in DNS. Failed members have it only if no other member
does. A member that shares its name or has none also gets a name that is made from its address.

An instance in a list has the name PORT.ADDRESS.addr, because HAProxy uses only some of the servers that share a target.
"""

from __future__ import annotations

import re
from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from hashlib import blake2b
from typing import NamedTuple

from gossipd.base.text import to_bytes
from gossipd.core.addresses import pack_ip, plain_ip
from gossipd.core.dns.codec import AAAA, A, Name, RecordBody, is_too_long
from gossipd.core.dns.ttl import ANSWER_TTL_S
from gossipd.core.swim.table import Member
from gossipd.model.rendering.panic_threshold import GONE
from gossipd.model.services.tags import Announcement

_ADDRESS = b"addr"
_HOST_NAME = re.compile(r"[\w-]{1,63}(\.[\w-]{1,63})*", re.ASCII)
_ADDRESS_NAME = re.compile(r"(\d+\.)?([0-9a-f]{8}|[0-9a-f]{32})\.addr", re.IGNORECASE)


class Host(NamedTuple):
    """A member that may be running, or another address at which it announces instances."""

    rank: bytes  # A sort key that survives changes and restarts, but differs between nodes (rendezvous hashing).
    name: str
    labels: Name  # The labels before node.DOMAIN, or () if the name cannot be a host name there.
    address: RecordBody
    is_gone: bool
    instance_host: str = ""

    def at(self, host: str) -> Host:
        """Return the host for the `host` of an instance. Its rank follows that of its member."""
        if not host:
            return self
        return Host(self.rank + host.encode(), self.name, (), _address_record(pack_ip(host)), self.is_gone, host)

    @property
    def address_labels(self) -> Name:
        return self.address.data.hex().encode(), _ADDRESS


class Hosts:
    """The hosts of `zone`, by member name and by DNS name."""

    def __init__(self, zone: Name, own_name: str) -> None:
        self.zone = zone
        self.by_member: dict[str, Host] = {}
        self._own_name = own_name
        self._by_labels: dict[Name, dict[str, None]] = {}  # The names of the members under each DNS name.
        self._names_below: Counter[Name] = Counter()
        self._listed: dict[str, Sequence[Announcement]] = {}  # The services of the members that have a list.
        self._instance_names: Counter[bytes] = Counter()  # Their names and the suffixes of those, with dots.

    @property
    def has_lists(self) -> bool:
        return bool(self._listed)

    def addresses(self, labels: Name) -> list[RecordBody] | None:
        """Return the records of a name, [] if it is only the suffix of other names, or None if it does not exist."""
        is_known = labels[-1:] == (_ADDRESS,) and b".".join(labels) in self._instance_names
        if is_known and len(labels) == 3:
            return [_address_record(bytes.fromhex(labels[1].decode()))]
        if labels not in self._by_labels:
            return [] if is_known or labels in self._names_below else None
        hosts = [self.by_member[name] for name in self._by_labels[labels]]
        owners = [host for host in hosts if not host.is_gone] or hosts
        return list({host.address.data: host.address for host in owners}.values())

    def add(self, member: Member, services: Sequence[Announcement]) -> None:
        """Add a member that is not among the hosts."""
        rank = blake2b(to_bytes(f"{self._own_name} {member.name}"), digest_size=8).digest()
        address = _address_record(plain_ip(member.addr))
        host = Host(rank, member.name, self._labels_of(member), address, member.status in GONE)
        self.by_member[host.name] = host
        if any(said.listed for said in services):
            self._listed[host.name] = services
            self._instance_names.update(_instance_names(host, services))
        for one in self._named_by_address_with(host):
            self._link(one.address_labels, one)
        if host.labels:
            self._link(host.labels, host)

    def discard(self, name: str) -> None:
        if host := self.by_member.pop(name, None):
            for dotted in _instance_names(host, self._listed.pop(name, ())):
                self._instance_names[dotted] -= 1
                if not self._instance_names[dotted]:
                    del self._instance_names[dotted]
            if host.labels:
                self._unlink(host.labels, host)
            for one in self._named_by_address_with(host):
                self._unlink(one.address_labels, one)

    def _named_by_address_with(self, host: Host) -> list[Host]:
        """Return the hosts that need a name from their address only while `host`, which is not linked, is present."""
        namesakes = self._by_labels.get(host.labels, {})
        if len(namesakes) == 1:
            return [host, *(self.by_member[name] for name in namesakes)]
        return [host] if namesakes or not host.labels else []

    def _link(self, labels: Name, host: Host) -> None:
        self._by_labels.setdefault(labels, {})[host.name] = None
        for first in range(1, len(labels)):
            self._names_below[labels[first:]] += 1

    def _unlink(self, labels: Name, host: Host) -> None:
        del self._by_labels[labels][host.name]
        if not self._by_labels[labels]:
            del self._by_labels[labels]
        for first in range(1, len(labels)):
            suffix = labels[first:]
            self._names_below[suffix] -= 1
            if not self._names_below[suffix]:
                del self._names_below[suffix]

    def _labels_of(self, member: Member) -> Name:
        name = member.name.removesuffix(".")
        if not _HOST_NAME.fullmatch(name) or _ADDRESS_NAME.fullmatch(name):
            return ()
        labels = split_labels(name)
        return () if is_too_long((*labels, *self.zone)) else labels


def _address_record(ip: bytes) -> RecordBody:
    return RecordBody(A if len(ip) == 4 else AAAA, ip, ttl=ANSWER_TTL_S)


def _instance_names(host: Host, services: Sequence[Announcement]) -> Iterator[bytes]:
    ports: dict[str, set[int]] = defaultdict(set)
    for said in services:
        for one in said.listed:
            ports[one.host].add(one.port)
    for instance_host in ports:
        parent = b".".join(host.at(instance_host).address_labels)
        yield from [_ADDRESS, parent, *(b"%d.%b" % (port, parent) for port in ports[instance_host])]


def split_labels(host_name: str) -> Name:
    """Return the labels of a name with dots, in lower case."""
    return tuple(host_name.lower().encode().split(b"."))
