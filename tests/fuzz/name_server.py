"""Fuzzes the name server's queries. dnspython must be able to parse every response, and kept ones must be right."""

from __future__ import annotations

from random import Random
from zlib import crc32

import dns.edns
import dns.flags
import dns.rcode

from gossipd.core.dns.codec import MESSAGE_BYTES_MAX, OPCODE
from gossipd.core.dns.responder import NETWORK_BYTES_MAX, PLAIN_BYTES_MAX, respond
from tests.fuzz.mutations import Mutator, Seed
from tests.support.name_server import WEB, check_kept_response, parse, provider, providers, query, zones_of

HEADER_BYTES = 12
MEMBERS = [*providers(40), provider("Db.Example", "2001:db8::1"), provider("no host", "10.1.0.1")]
NAMES = (WEB, "_WEB._tcp.service.internal", "db.example.node.internal", "node.internal", "x." * 118 + "node.internal")
KINDS = ("A", "AAAA", "SRV", "ANY")
EDNS = ({}, {"want_dnssec": True}, {"use_edns": 0, "payload": 600, "options": [dns.edns.GenericOption(10, bytes(8))]})


class DnsQueries:
    """Fuzzes queries over UDP and TCP, for zones that are certain, uncertain, or limit their addresses."""

    def __init__(self, rng: Random) -> None:
        self._zones = [zones_of(*MEMBERS), zones_of(*MEMBERS, uncertain=True), zones_of(*MEMBERS, addresses_max=3)]
        queries = [query(name, kind, **edns) for name in NAMES for kind in KINDS for edns in EDNS]
        # dnspython draws the ID from the system's randomness, which would make a round unrepeatable.
        self._mutator = Mutator(rng, tuple(Seed(b"id" + data[2:]) for data in queries))

    def draw(self) -> bytes:
        return self._mutator.mutate_bytes(self._mutator.known())

    def feed(self, data: bytes) -> None:
        choice = crc32(data)
        udp_bytes_max = NETWORK_BYTES_MAX if choice % 4 else None
        zones = self._zones[choice % len(self._zones)]
        response = respond(data, zones, Random(choice), udp_bytes_max)
        for limit in (NETWORK_BYTES_MAX, None):
            check_kept_response(data[1::-1] + data[2:], zones, limit)  # The swapped bytes are another ID.
        assert bool(response) == (len(data) >= HEADER_BYTES and not data[2] & 0x80)
        if not response:
            return
        # dnspython 2.3 cannot parse a message with an unassigned opcode, so the echoed one is compared here.
        flags = int.from_bytes(response[2:4], "big")
        assert response[:2] == data[:2] and flags & OPCODE == data[2] << 8 & OPCODE
        message = parse(response[:2] + (flags & ~OPCODE).to_bytes(2, "big") + response[4:])
        assert message.flags & dns.flags.QR
        assert (message.rcode() == dns.rcode.NOTIMP) == bool(flags & OPCODE)
        assert len(response) <= (udp_bytes_max or MESSAGE_BYTES_MAX)
        assert len(response) <= PLAIN_BYTES_MAX or message.edns == 0 or not udp_bytes_max
        for question in message.question:
            assert data[HEADER_BYTES:].startswith(question.name.to_wire())
