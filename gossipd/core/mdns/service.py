"""The DNS-SD records (RFC 6763) with which this node announces itself, and the parsing of other members' records.

A member is an instance of the service `_serf_CLUSTER._tcp.local`, and has four records. A PTR record leads from the
service to the instance, an SRV record gives the instance's host name and port, an A or AAAA record gives that host's IP
address, and a TXT record has a description.

The TXT record is multicast only on request. A Serf agent that happens to be waiting for responses joins any node whose
four records it receives, even one of another cluster.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from zlib import crc32

from gossipd.base.text import to_bytes, to_text
from gossipd.core.addresses import Address
from gossipd.core.dns.codec import AAAA, ANY, LABEL_BYTES_MAX, PTR, SRV, TXT, A, Name, Question, lowercase
from gossipd.core.mdns.messages import Packet, Record, encode

HOST_ADDRESSES_MAX = 8
"""How many addresses of one host are read from a packet. Every pair of an SRV record and an address becomes a peer."""
TTL_S = 120
"""The time to live of this node's records, which is the same as Serf's."""
SERVICES: Name = (b"_services", b"_dns-sd", b"_udp", b"local")
"""A question for this name asks for a list of all services (RFC 6763 §9)."""


def service_name(cluster: str) -> Name:
    """Return Serf's service name for `cluster`. As in Serf, a dot in the cluster's name starts a new label."""
    return (*f"_serf_{cluster}".encode().split(b"."), b"_tcp", b"local")


def fold_case(name: Name, service: Name) -> Name:
    """Return `name` in lower case for comparisons, except for the labels where `service` has the cluster's name.

    DNS ignores case. But `app` and `App` are different clusters to Serf, whose agents join any node that responds.
    """
    cluster_start = max(0, len(name) - len(service))
    cluster_end = max(cluster_start, len(name) - 2)  # the last two labels are _tcp and local
    return (*lowercase(name[:cluster_start]), *name[cluster_start:cluster_end], *lowercase(name[cluster_end:]))


class ServiceRecords:
    """The records that announce `node`, at its advertised `address`, as a member of `cluster`.

    The host name in the records is made up, because the machine's real name may belong to another mDNS responder.
    """

    def __init__(self, cluster: str, node: str, address: Address) -> None:
        self.cluster = cluster
        self.node = node
        self.address = address
        host, port = address
        self.name = service_name(cluster)
        self.instance: Name = (_instance_label(node), *self.name)
        self.host: Name = (f"gossipd-{_checksum(f'{node} {host} {port}')}".encode(), b"local")
        self.ptr_record = Record(self.name, PTR, TTL_S, target=self.instance)
        self.srv_record = Record(self.instance, SRV, TTL_S, target=self.host, port=port, flush=True)
        self.address_record = Record(self.host, AAAA if ":" in host else A, TTL_S, host=host, flush=True)
        description = f"Serf '{cluster}' cluster".encode()
        self.txt_record = Record(self.instance, TXT, TTL_S, text=bytes((len(description),)) + description, flush=True)
        self._announced = [self.ptr_record, self.srv_record, self.address_record]
        self.records = [*self._announced, self.txt_record]
        self._enumeration_record = Record(SERVICES, PTR, TTL_S, target=self.name)
        # Every relevant packet contains one of these encoded labels.
        self._markers = [bytes((len(label),)) + label.lower() for label in (self.name[0], self.host[0], b"_dns-sd")]

    def may_concern(self, data: bytes) -> bool:
        """Return False if the encoded packet `data` is certainly not about this service, without decoding it.

        A substring search is enough, because name compression never splits a label.
        """
        data = data.lower()  # this leaves the length bytes intact: they are below 64, and so are not letters
        return any(marker in data for marker in self._markers)

    def answer(self, question: Question) -> list[Record]:
        """Return this node's records that answer `question`, in the order in which Serf sends them."""
        name = fold_case(question.name, self.name)
        kind = question.type
        if name == self.name:
            return self.records if kind in (PTR, ANY) else []
        if name == fold_case(self.instance, self.name):
            records_by_type = {
                SRV: [self.srv_record, self.address_record],
                TXT: [self.txt_record],
                ANY: [self.srv_record, self.address_record, self.txt_record],
            }
            return records_by_type.get(kind, [])
        if name == self.host:
            return [self.address_record] if kind in (self.address_record.type, ANY) else []
        return [self._enumeration_record] if lowercase(question.name) == SERVICES and kind in (PTR, ANY) else []

    def announced(self, packet: Packet) -> Iterator[tuple[str, str, Record]]:
        """Yield the node name, IP address and SRV record for each member address that `packet` announces.

        Records are not combined across packets, because Serf and gossipd send them all in one.
        """
        hosts: dict[Name, list[str]] = {}
        for record in packet.records:
            if record.type in (A, AAAA) and record.ttl:
                hosts.setdefault(lowercase(record.name), []).append(record.host)
        for record in packet.records:
            if record.type == SRV and (name := self._node_name(record.name)):
                for host in hosts.get(lowercase(record.target), [])[:HOST_ADDRESSES_MAX]:
                    yield name, host, record

    def withdrawn(self, packet: Packet) -> Iterator[str]:
        """Yield the names of the nodes that `packet` withdraws with a PTR record whose TTL is 0 (RFC 6762 §10.1)."""
        for record in packet.records:
            if record.type == PTR and fold_case(record.name, self.name) == self.name and not record.ttl:
                yield self._node_name(record.target)

    def _node_name(self, instance: Name) -> str:
        """Return the node name in the name of a service instance, or "" if the instance belongs to another service.

        Serf does not escape dots, so a node name may span several labels.
        """
        length = len(instance) - len(self.name)
        if length <= 0 or fold_case(instance[length:], self.name) != self.name:
            return ""
        return to_text(b".".join(instance[:length]))

    def announcement(self) -> bytes:
        """Return an encoded response that announces this node."""
        return encode(Packet(response=True, records=self._announced))

    def goodbye(self) -> bytes:
        """Return an encoded response that withdraws the announced records, by giving them a TTL of 0."""
        return encode(Packet(response=True, records=[replace(record, ttl=0) for record in self._announced]))


def _instance_label(node: str) -> bytes:
    """Return the node name as one DNS label. A long name is truncated, and gets a checksum to keep it unique."""
    name = to_bytes(node)
    return name if len(name) <= LABEL_BYTES_MAX else name[: LABEL_BYTES_MAX - 9] + f"-{_checksum(node)}".encode()


def _checksum(text: str) -> str:
    """Return the CRC-32 of `text` as eight hexadecimal digits."""
    return f"{crc32(to_bytes(text)):08x}"
