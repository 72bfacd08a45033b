from __future__ import annotations

import pytest

from gossipd.daemon.gossip import admission as guests_module
from gossipd.daemon.gossip.admission import STREAMS_MAX, STREAMS_PER_SOURCE_MAX, IncomingStream, IncomingStreams

MEMBER, OTHER_MEMBER, STRANGER = "10.9.9.1", "10.9.9.2", "10.9.9.9"


class House:
    """IncomingStreams, and who was sent away in which order."""

    def __init__(self) -> None:
        self.streams = IncomingStreams(lambda: {MEMBER, OTHER_MEMBER})
        self.dismissed: list[IncomingStream] = []
        self.now = 100.0

    def arrive(self, host: str, moved: int = 0) -> IncomingStream | None:
        incoming = IncomingStream(host, self.now, lambda: self.dismissed.append(incoming))
        if not self.streams.admit(incoming):
            return None
        self.streams.progress(incoming, moved, moved)
        return incoming

    def fill(self, hosts: int, each: int, moved: int = 0) -> list[IncomingStream]:
        arrived = [self.arrive(f"10.0.0.{host}", moved) for host in range(hosts) for _ in range(each)]
        return [incoming for incoming in arrived if incoming]


def test_one_host_has_only_its_share():
    house = House()
    first, *_ = house.fill(hosts=1, each=STREAMS_PER_SOURCE_MAX)
    assert house.arrive("10.0.0.0") is not None
    assert house.dismissed == [first] and len(house.streams) == STREAMS_PER_SOURCE_MAX


def test_the_stream_with_least_progress_for_its_age_makes_room():
    house = House()
    quick, slow, *_ = house.fill(hosts=2, each=STREAMS_PER_SOURCE_MAX, moved=100)
    house.streams.progress(quick, 5000, 0)
    house.now += 1
    assert house.arrive(STRANGER) is not None
    assert house.dismissed == [slow] and len(house.streams) == STREAMS_MAX


def test_streams_that_send_a_byte_and_stall_keep_no_stranger_out():
    house = House()
    house.fill(hosts=2, each=STREAMS_PER_SOURCE_MAX, moved=1)
    for _ in range(3 * STREAMS_MAX):
        house.now += 0.01
        incoming = house.arrive(STRANGER, moved=300)
        assert incoming is not None and incoming not in house.dismissed
        house.arrive("10.0.0.0", moved=1)
        assert incoming in house.streams
        house.streams.remove(incoming)


def test_a_member_finds_a_place_among_busy_strangers_and_keeps_it():
    house = House()
    house.fill(hosts=2, each=STREAMS_PER_SOURCE_MAX, moved=10_000)
    member = house.arrive(MEMBER)
    house.now += 5
    house.fill(hosts=200, each=2, moved=10_000)
    assert member is not None and member in house.streams and len(house.streams) == STREAMS_MAX


def test_members_make_room_for_members_only():
    house = House()
    first, *_ = [house.arrive(host) for host in (MEMBER, OTHER_MEMBER) for _ in range(STREAMS_PER_SOURCE_MAX)]
    assert house.arrive(STRANGER) is None and house.dismissed == []
    assert house.arrive(MEMBER) is not None and house.dismissed == [first]


@pytest.fixture
def _a_thousand_bytes(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(guests_module, "STREAM_BYTES_MAX", 1000)


@pytest.mark.usefixtures("_a_thousand_bytes")
def test_the_largest_goes_when_all_take_too_much_memory():
    house = House()
    small, large = house.fill(hosts=1, each=2)
    house.streams.progress(large, 10, 700)
    house.streams.progress(small, 290, 300)
    assert house.dismissed == []
    house.streams.progress(small, 1, 301)
    assert house.dismissed == [large] and large not in house.streams
    house.streams.progress(small, 600, 1000)
    assert house.dismissed == [large]


@pytest.mark.usefixtures("_a_thousand_bytes")
def test_strangers_free_their_memory_before_members_do():
    house = House()
    member, stranger = house.arrive(MEMBER, moved=800), house.arrive(STRANGER, moved=100)
    house.streams.progress(stranger, 150, 250)
    assert house.dismissed == [stranger] and member in house.streams
    house.streams.progress(member, 300, 1100)
    assert house.dismissed == [stranger, member]


@pytest.mark.usefixtures("_a_thousand_bytes")
def test_memory_of_streams_that_are_over_no_longer_counts():
    house = House()
    for _ in range(10):
        incoming = house.arrive(STRANGER, moved=900)
        house.streams.remove(incoming)
    assert house.dismissed == [] and len(house.streams) == 0


@pytest.mark.usefixtures("_a_thousand_bytes")
def test_what_a_dismissed_stream_had_sent_already_is_not_counted():
    house = House()
    big, small = house.arrive(STRANGER, moved=1000), house.arrive(STRANGER)
    house.streams.progress(small, 1, 1)
    assert house.dismissed == [big]
    house.streams.progress(big, 1000, 2000)  # read in the same turn
    house.streams.progress(small, 999, 1000)
    assert house.dismissed == [big]
