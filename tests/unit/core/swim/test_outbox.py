"""The outbox: what goes into a packet, how large it gets, and whether it has a checksum."""

from __future__ import annotations

import pytest

from gossipd.core.swim.outbox import COMPOUND_BYTES, PART_BYTES, PARTS_MAX
from gossipd.core.wire.codec import encode
from gossipd.core.wire.messages import HAS_CRC, USER, Nack, User
from gossipd.core.wire.packet import CRC_BYTES
from tests.support.swim import NON_MEMBER, Bench, alive

HINTS = Nack(0, hints=b"hints")


def part(size: int, number: int = 0) -> bytes:
    """Return a user message that takes `size` bytes in a packet, including its length field."""
    return bytes([USER, number]).ljust(size - PART_BYTES, b".")


def part_counts(bench: Bench) -> list[int]:
    return [len(bench.envelope.open(packet.data)[0]) for packet in bench.out]


@pytest.mark.parametrize("settings", [{}, {"cluster": "shop"}, {"label": "blue"}], ids=str)
@pytest.mark.parametrize(("excess", "packets"), [(0, 2), (1, 4)])
def test_packets_are_filled_up_to_the_configured_size_and_no_further(settings, excess: int, packets: int) -> None:
    bench = Bench(packet_bytes=500, **settings)
    bench.add("bea")
    outbox = bench.memberlist.outbox
    parts = [part(100 + excess), part(outbox.packet_room - 100)] * 2
    outbox.send_many([parts], bench.member("bea"), bench.out)
    assert len(bench.out) == packets
    assert excess or [len(packet.data) for packet in bench.out] == [500, 500]


@pytest.mark.parametrize("settings", [{}, {"cluster": "shop"}, {"label": "blue"}], ids=str)
@pytest.mark.parametrize("way", ["send", "send_many", "send_alone"])
def test_no_way_of_sending_exceeds_the_packet_size_or_loses_a_message(settings, way: str) -> None:
    sizes = []
    for size in range(350, 400):
        bench = Bench(packet_bytes=500, **settings)
        (member,) = bench.add(NON_MEMBER[0])  # With this name, it gets checksums whichever way is used.
        outbox = bench.memberlist.outbox
        bench.users.add(part(size, 1), 0.0, eager=False)
        if way == "send":
            outbox.send(part(100), NON_MEMBER, 1.0, bench.out)
        elif way == "send_many":
            outbox.send_many([[part(100)]], member, bench.out, fill_at=1.0)
        else:
            outbox.send_alone([part(100), part(size, 1)], NON_MEMBER, member, bench.out)
            assert [message.payload[0] for message in bench.sent(User)] == [0, 1]
        sizes += [len(packet.data) for packet in bench.out]
    assert max(sizes) == 500


@pytest.mark.parametrize("settings", [{}, {"cluster": "shop"}, {"label": "blue"}], ids=str)
@pytest.mark.parametrize(("spare", "has_checksum"), [(0, False), (CRC_BYTES, True)])
def test_the_longest_message_does_without_the_checksum(settings, spare: int, has_checksum: bool) -> None:
    bench = Bench(packet_bytes=500, **settings)
    (bea,) = bench.add("bea")
    outbox = bench.memberlist.outbox
    outbox.send_many([[part(PART_BYTES + outbox.message_bytes_max - spare)]], bea, bench.out, fill_at=1.0)
    (packet,) = bench.out
    assert len(packet.data) <= 500 and (packet.data[len(bench.envelope.label_header)] == HAS_CRC) == has_checksum


def test_short_messages_are_split_into_packets_that_old_peers_can_read() -> None:
    bench = Bench()
    (bea,) = bench.add("bea")
    bench.memberlist.outbox.send_many([[part(4)] * (PARTS_MAX + 1)], bea, bench.out)
    assert part_counts(bench) == [126, 1]


def test_a_message_that_exceeds_the_packet_size_travels_alone() -> None:
    bench = Bench(packet_bytes=500)
    (bea,) = bench.add("bea")
    bench.memberlist.outbox.send_many([[part(600), part(4)]], bea, bench.out)
    assert part_counts(bench) == [1, 1]


@pytest.mark.parametrize(("fill_at", "payloads"), [(None, [b"\x01"]), (1.0, [b"\x01", b"\x02"])])
def test_waiting_broadcasts_fill_the_last_packet_on_request(fill_at: float | None, payloads: list[bytes]) -> None:
    bench = Bench()
    (bea,) = bench.add("bea")
    bench.users.add(part(4, 2), 0.0, eager=False)
    bench.memberlist.outbox.send_many([[part(4, 1)]], bea, bench.out, fill_at)
    assert bench.packets() == [(bea.address, User(payload)) for payload in payloads]


@pytest.mark.parametrize(("excess", "hints"), [(0, [HINTS]), (1, [])])
def test_hints_are_added_only_if_the_broadcasts_of_all_queues_leave_room(excess: int, hints: list[Nack]) -> None:
    bench = Bench(packet_bytes=500)
    bench.clear_broadcasts()
    bench.memberlist.outbox.set_hints(HINTS.hints)
    bench.states.queue.add(part(100, 1), 0.0, eager=False)
    bench.users.add(part(100, 2), 0.0, eager=False)
    rest = 300 - CRC_BYTES - COMPOUND_BYTES - PART_BYTES - len(encode(HINTS))
    bench.memberlist.outbox.send(part(rest + excess), NON_MEMBER, 1.0, bench.out)
    assert [message.payload[0] for message in bench.sent(User)] == [0, 1, 2] and bench.sent(Nack) == hints


@pytest.mark.parametrize(("waiting", "hints"), [(PARTS_MAX - 2, [HINTS]), (PARTS_MAX - 1, []), (PARTS_MAX, [])])
def test_broadcasts_and_hints_do_not_exceed_the_number_of_parts(waiting: int, hints: list[Nack]) -> None:
    bench = Bench()
    bench.clear_broadcasts()
    bench.memberlist.outbox.set_hints(HINTS.hints)
    for number in range(waiting):
        bench.users.add(part(4, number), 0.0, eager=False)
    bench.memberlist.outbox.send(part(5), NON_MEMBER, 1.0, bench.out)
    assert part_counts(bench) == [PARTS_MAX] and bench.sent(Nack) == hints


@pytest.mark.parametrize(
    ("name", "protocol_max", "checksums"),
    [("bea", 4, [False, False, False]), ("bea", 5, [True, False, False]), (NON_MEMBER[0], 5, [True, True, True])],
)
def test_a_packet_has_a_checksum_if_its_recipient_is_known_to_understand_it(
    name: str, protocol_max: int, checksums: list[bool]
) -> None:
    """Without a record, memberlist finds the recipient only if it is named after its IP address."""
    bench = Bench()
    bench.states.on_alive(alive(name, vsn=bytes([1, protocol_max, 2, 2, 5, 5])), None, 0.0, [])
    outbox = bench.memberlist.outbox
    outbox.send_alone([part(4)], NON_MEMBER, bench.member(name), bench.out)
    outbox.send_alone([part(4)], NON_MEMBER, None, bench.out)
    outbox.send(part(4), NON_MEMBER, 0.0, bench.out)
    assert [packet.data[0] == HAS_CRC for packet in bench.out] == checksums


def test_piggybacked_broadcasts_go_newest_first_and_not_to_their_source_and_hints_can_be_withdrawn() -> None:
    bench = Bench()
    bench.clear_broadcasts()
    for hints in (HINTS.hints, b""):
        bench.memberlist.outbox.set_hints(hints)
    for number, reached in ((1, []), (2, [NON_MEMBER]), (3, [])):
        bench.users.add(part(4, number), 0.0, reached=reached, eager=False)
    bench.memberlist.outbox.send(part(4), NON_MEMBER, 1.0, bench.out)
    assert [message for _, message in bench.packets()] == [User(b"\x00"), User(b"\x03"), User(b"\x01")]


@pytest.mark.parametrize(("excess", "parts"), [(0, 4), (1, 3)])
def test_every_piggybacked_broadcast_takes_room_from_those_of_later_queues(excess: int, parts: int) -> None:
    bench = Bench(packet_bytes=500)
    (bea,) = bench.add("bea")
    for number in (1, 2):
        bench.states.queue.add(part(100, number), 0.0, eager=False)
    bench.users.add(part(100 + excess, 3), 0.0, eager=False)
    bench.memberlist.outbox.send_many([[part(200 - CRC_BYTES - COMPOUND_BYTES)]], bea, bench.out, fill_at=1.0)
    assert part_counts(bench) == [parts]
