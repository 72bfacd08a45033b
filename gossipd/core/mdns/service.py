"""The mDNS records of this node, and those of other members."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from zlib import crc32

from gossipd.core.addresses import Address
from gossipd.core.mdns.messages import (
    AAAA,
    ANY,
    LABEL_BYTES_MAX,
    PTR,
    SRV,
    TXT,
    A,
    Name,
    Packet,
    Question,
    Record,
    encode,
)
from gossipd.text import to_bytes, to_text

HOST_ADDRESSES_MAX = 8  # of one host in a packet: each of its servers is a peer at each
TTL_S = 120  # Serf's
SERVICES: Name = (b"_services", b"_dns-sd", b"_udp", b"local")
"""A question for this name asks which services there are (RFC 6763 §9)."""


def service_name(cluster: str) -> Name:
    """Serf's service name for the members of a cluster. A dot in the cluster's name starts a new label, as in Serf."""
    return (*f"_serf_{cluster}".encode().split(b"."), b"_tcp", b"local")


def folded(name: Name, service: Name) -> Name:
    """For comparisons, as DNS ignores letter case. The cluster in a name like `service` keeps its own: Serf's clusters
    `app` and `App` are two, and its agents join whoever responds."""
    cluster, end = max(0, len(name) - len(service)), max(0, len(name) - 2)
    return (*lower(name[:cluster]), *name[cluster:end], *lower(name[max(cluster, end) :]))


def lower(name: Name) -> Name:
    return tuple(label.lower() for label in name)


class ServiceRecords:
    """`node` at the numeric `address` (what it advertises) is a member of `cluster`.

    Its host name is invented, as the machine's own may belong to another responder.
    """

    def __init__(self, cluster: str, node: str, address: Address) -> None:
        self.cluster, self.node, self.address = cluster, node, address
        host, port = address
        self.name = service_name(cluster)
        self.instance: Name = (_label(node), *self.name)
        self.host: Name = (f"gossipd-{_checksum(f'{node} {host} {port}')}".encode(), b"local")
        self.pointer = Record(self.name, PTR, TTL_S, target=self.instance)
        self.server = Record(self.instance, SRV, TTL_S, target=self.host, port=port, flush=True)
        self.place = Record(self.host, AAAA if ":" in host else A, TTL_S, host=host, flush=True)
        about = f"Serf '{cluster}' cluster".encode()
        self.about = Record(self.instance, TXT, TTL_S, text=bytes((len(about),)) + about, flush=True)
        self.records = [self.pointer, self.server, self.place, self.about]
        self._kind = Record(SERVICES, PTR, TTL_S, target=self.name)
        self._marks = [bytes((len(label),)) + label.lower() for label in (self.name[0], self.host[0], b"_dns-sd")]

    def may_concern(self, data: bytes) -> bool:
        """A cheap test that ignores most packets of other services. Single labels are never compressed."""
        data = data.lower()  # lengths and pointers are no letters
        return any(mark in data for mark in self._marks)

    def answer(self, question: Question) -> list[Record]:
        """The records in Serf's order."""
        name, kind = folded(question.name, self.name), question.type
        if name == self.name:
            return self.records if kind in (PTR, ANY) else []
        if name == folded(self.instance, self.name):
            return {SRV: [self.server, self.place], TXT: [self.about], ANY: [self.server, self.place, self.about]}.get(
                kind, []
            )
        if name == self.host:
            return [self.place] if kind in (self.place.type, ANY) else []
        return [self._kind] if lower(question.name) == SERVICES and kind in (PTR, ANY) else []

    def announced(self, packet: Packet) -> Iterator[tuple[str, str, Record]]:
        """Node name, host address and SRV record of each member. Serf and gossipd send them in one packet."""
        hosts: dict[Name, list[str]] = {}
        for record in packet.records:
            if record.type in (A, AAAA) and record.ttl:
                hosts.setdefault(lower(record.name), []).append(record.host)
        for record in packet.records:
            if record.type == SRV and (name := self._node_name(record.name)):
                for host in hosts.get(lower(record.target), [])[:HOST_ADDRESSES_MAX]:
                    yield name, host, record

    def withdrawn(self, packet: Packet) -> Iterator[str]:
        """Names of the nodes that say goodbye: their PTR record has no time to live (RFC 6762 §10.1)."""
        for record in packet.records:
            if record.type == PTR and folded(record.name, self.name) == self.name and not record.ttl:
                yield self._node_name(record.target)

    def _node_name(self, instance: Name) -> str:
        """ "" for no instance of this service. Serf does not escape dots, so a node's name may be several labels."""
        length = len(instance) - len(self.name)
        if length <= 0 or folded(instance[length:], self.name) != self.name:
            return ""
        return to_text(b".".join(instance[:length]))

    def announcement(self) -> bytes:
        return encode(Packet(response=True, records=self.records))

    def goodbye(self) -> bytes:
        """The same records with no time to live."""
        return encode(Packet(response=True, records=[replace(record, ttl=0) for record in self.records]))


def _label(node: str) -> bytes:
    """The node's name as one label; a long one is cut, and a checksum makes it unique."""
    name = to_bytes(node)
    return name if len(name) <= LABEL_BYTES_MAX else name[: LABEL_BYTES_MAX - 9] + f"-{_checksum(node)}".encode()


def _checksum(text: str) -> str:
    return f"{crc32(to_bytes(text)):08x}"
