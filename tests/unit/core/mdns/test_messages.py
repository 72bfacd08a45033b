"""Encoding and decoding of mDNS packets, checked against Serf's bytes (tests/vectors/mdns)."""

from __future__ import annotations

import json
from ipaddress import IPv4Address, IPv6Address

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gossipd.core.dns.codec import AAAA, ANY, PTR, SRV, TXT, A, Question
from gossipd.core.mdns.messages import ENTRIES_MAX, PACKET_BYTES_MAX, Packet, Record, decode, encode
from gossipd.errors import WireError
from tests.support.paths import ROOT

VECTORS = ROOT / "tests/vectors" / "mdns"
PACKETS = [
    packet
    for name in ("discover-ipv4", "discover-ipv6")
    for packet in json.loads((VECTORS / f"{name}.json").read_text())["packets"]
]
TYPES = {"A": A, "PTR": PTR, "TXT": TXT, "AAAA": AAAA, "SRV": SRV}
SERVICE = (b"_serf_app", b"_tcp", b"local")
HEADER = bytes(12)


def labels(text: str) -> tuple[bytes, ...]:
    return tuple(part.encode() for part in text.removesuffix(".").split("."))


def expected_record(answer: dict) -> Record:
    name, kind, ttl, data = labels(answer["name"]), TYPES[answer["type"]], answer["ttl"], answer["data"]
    if kind == PTR:
        return Record(name, kind, ttl, target=labels(data))
    if kind == SRV:
        return Record(name, kind, ttl, target=labels(data["target"]), port=data["port"])
    if kind == TXT:
        return Record(name, kind, ttl, text=b"".join(bytes((len(text),)) + text.encode() for text in data))
    return Record(name, kind, ttl, host=data)


@pytest.mark.parametrize("vector", PACKETS, ids=lambda vector: f"{vector['t']}-{vector['src']}")
def test_serfs_packets_are_read(vector):
    packet, told = decode(bytes.fromhex(vector["hex"])), vector["decoded"]
    assert packet.id == told["id"]
    assert packet.response == (told["flags"] == "0x8400")
    assert packet.questions == [Question(labels(q["name"]), TYPES[q["type"]]) for q in told["questions"]]
    assert packet.records == [expected_record(answer) for answer in told["answers"]]


@pytest.mark.parametrize("vector", PACKETS, ids=lambda vector: f"{vector['t']}-{vector['src']}")
def test_serfs_packets_are_written_byte_for_byte(vector):
    raw = bytes.fromhex(vector["hex"])
    assert encode(decode(raw)) == raw


NAMES = st.lists(st.binary(min_size=1, max_size=15), min_size=1, max_size=4).map(tuple)
TTLS = st.integers(0, 2**31 - 1)
RECORDS = st.one_of(
    st.builds(Record, NAMES, st.just(PTR), TTLS, target=NAMES),
    st.builds(Record, NAMES, st.just(SRV), TTLS, target=NAMES, port=st.integers(0, 65535)),
    st.builds(Record, NAMES, st.just(A), TTLS, host=st.integers(0, 2**32 - 1).map(IPv4Address).map(str)),
    st.builds(Record, NAMES, st.just(AAAA), TTLS, host=st.integers(1 << 64, 2**128 - 1).map(IPv6Address).map(str)),
    st.builds(Record, NAMES, st.just(TXT), TTLS, text=st.binary(max_size=90)),
)
QUESTIONS = st.builds(Question, NAMES, st.sampled_from([A, PTR, TXT, AAAA, SRV, ANY]))
PACKET = st.builds(
    Packet, st.integers(0, 65535), st.booleans(), st.lists(QUESTIONS, max_size=3), st.lists(RECORDS, max_size=5)
)


@given(PACKET)
def test_what_is_written_is_read_again(packet):
    assert decode(encode(packet)) == packet


def test_the_top_bit_of_the_class_is_encoded_but_ignored_when_decoding():
    record = Record(SERVICE, SRV, 120, target=(b"h", b"local"), port=7946, flush=True)
    data = encode(Packet(response=True, records=[record]))
    assert b"\x00\x21\x80\x01" in data
    assert decode(data).records[0].port == 7946
    query = QUERY[:-2] + b"\x80\x01"  # a unicast response is wanted
    assert decode(query).questions == [Question(SERVICE, PTR)]


def test_authorities_and_records_that_are_broken_or_unknown_do_not_spoil_the_others():
    good = encode(Packet(records=[Record(SERVICE, A, 9, host="192.0.2.1")]))[12:]
    short = good[:-5] + b"\x03" + good[-4:-1]  # an address of three bytes
    other_class = good.replace(b"\0\x01\0\x01", b"\0\x01\0\x03")
    nsec = good[:-14] + b"\0\x2f\x80\1\0\0\0\x78\0\x01\xff"  # what is inside makes no sense
    data = bytes((0, 0, 0x84, 0, 0, 0, 0, 4, 0, 1, 0, 1)) + short + other_class + nsec + 3 * good
    assert [one.host for one in decode(data).records] == ["192.0.2.1", "192.0.2.1"]


QUERY = encode(Packet(questions=[Question(SERVICE, PTR)]))


@pytest.mark.parametrize(
    "data",
    [
        b"",
        HEADER[:-1],
        bytes(PACKET_BYTES_MAX + 1),
        QUERY[:2] + b"\x28\0" + QUERY[4:],  # opcode: update
        QUERY[:2] + b"\x84\x03" + QUERY[4:],  # rcode: no such name
        QUERY[:-1],
        QUERY[:20],
        HEADER[:4] + (ENTRIES_MAX + 1).to_bytes(2, "big") + HEADER[6:] + (ENTRIES_MAX + 1) * b"\0\0\x0c\0\x01",
        *(
            HEADER[:4] + b"\0\x01" + HEADER[6:] + name + b"\0\x0c\0\x01"  # endless names, and a long one
            for name in (b"\xc0\x0c", b"\x01a\xc0\x0c", 4 * (b"\x3f" + 63 * b"a") + b"\0")
        ),
    ],
)
def test_a_malformed_packet_is_refused(data):
    with pytest.raises(WireError):
        decode(data)


LONG = b"\x01a" * 115 + b"\x09_serf_app\0"
AGAIN = b"\xc0\x0c\0\x0c\0\1\0\0\0\x78\0\x02\xc0\x0c"  # a PTR record, both names a pointer to the first name


def test_names_that_would_take_long_to_read_are_not_read():
    """256 records with two names of 116 labels each, in 4 kB, would take half a second."""
    head = bytes((0, 0, 0x84, 0, 0, 0, 1, 0, 0, 0, 0, 0)) + LONG + AGAIN[2:]
    with pytest.raises(WireError, match="too many labels"):
        decode(head + 255 * AGAIN)
    assert len(decode(head[:6] + b"\0\1" + head[8:]).records) == 1


@given(st.binary(max_size=300), st.sampled_from([0x0000, 0x8400]), st.lists(st.integers(0, 4), min_size=4, max_size=4))
def test_any_bytes_are_a_packet_or_a_wire_error(rest, flags, counts):
    head = b"\0\0" + flags.to_bytes(2, "big") + b"".join(count.to_bytes(2, "big") for count in counts)
    try:
        packet = decode(head + rest)
    except WireError:
        return
    assert len(packet.questions) + len(packet.records) <= sum(counts)


def test_a_packet_may_have_9000_bytes_and_256_entries():
    def query(count, size):
        return (HEADER[:4] + count.to_bytes(2, "big") + HEADER[6:] + count * b"\0\0\x0c\0\x01").ljust(size, b"\0")

    assert decode(query(256, 9000)).questions == 256 * [Question((), PTR)]
    for data in (query(257, 9000), query(256, 9001)):
        with pytest.raises(WireError, match="bad mdns packet"):
            decode(data)


def test_a_question_of_another_class_is_omitted():
    assert decode(QUERY[:-2] + b"\0\x03").questions == []
