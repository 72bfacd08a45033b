"""Fuzzes the tags of services: lists of instances, marks of drains, and the packed form."""

from __future__ import annotations

from random import Random
from zlib import crc32

from gossipd.core.dns.responder import respond
from gossipd.core.events import MEMBER_JOIN
from gossipd.core.serf.tags import decode_tags, encode_map, sent_tags
from gossipd.core.services.troubles import service_troubles
from gossipd.daemon.log.service_changes import services_field
from gossipd.daemon.services.catalog import services_of
from gossipd.model.services.catalog import Catalog
from tests.support.members import build_member
from tests.support.name_server import check_kept_response, query, zones_of
from tests.support.service_tags import draw_drains, draw_services

PIECES = (*":,/@+-._%0Az\n\0é٣\udc80", "", "", "65536", "drained", ":drained:+a", "@--ffff-1.2.3.4", "AAAAA")


class ServiceTags:
    """An input is the metadata of one of a few members, whose services go into the catalog, DNS and `status`."""

    def __init__(self, rng: Random) -> None:
        self._rng = rng
        self._catalog = Catalog([], services_of)
        self._zones = zones_of(catalog=self._catalog)

    def draw(self) -> bytes:
        rng = self._rng
        names, managed = draw_services(rng, rng.randint(1, 5))
        tags = dict(sent_tags(draw_drains(rng, names) | {"x": "x" * rng.randrange(500)}, managed))
        del tags["x"]
        for key in rng.choices([*tags], k=rng.randrange(4)):
            start = rng.randint(0, len(tags[key]))
            tags[key] = tags[key][:start] + rng.choice(PIECES) + tags[key][start + rng.randrange(3) :]
        return encode_map(tags)

    def feed(self, data: bytes) -> None:
        number = crc32(data)
        status = "alive" if number % 5 else "failed"
        member = build_member(f"m{number % 3}", bytes([10, 0, 0, number % 3]), {}, status)
        member.meta = data
        names = [f"{said.service}.service.internal" for said in services_of(member)[:1]]
        queries = [query(name) for name in (*names, f"{member.name}.node.internal")]
        for one in queries:
            respond(one, self._zones, Random(number), None)
        self._catalog.update({member.name: member}, 0.0)
        for one in queries:
            check_kept_response(one, self._zones, None)
        service_troubles(self._catalog, "m0", {}, lambda similar: 0.0, sees_cluster=True)
        services_field(MEMBER_JOIN, [member])
        sent_tags({**decode_tags(data), "x": "x" * 400}, {})  # A client may set the same tags.
        for said in services_of(member):
            entry = self._zones.find((said.service.encode(), b"service", b"internal"))
            used = [one for one in self._catalog.instances(said.service) if one.used]
            assert len([*entry.locations]) == len({(one.host or one.member.address[0], one.port) for one in used})
            assert all(self._zones.find(record.target).records for record in entry.locations)
