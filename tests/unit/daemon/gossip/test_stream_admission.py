"""Limits on the number and the memory of incoming streams, and which stream is evicted when a limit is reached."""

from __future__ import annotations

import pytest

from gossipd.daemon.gossip import stream_admission as guests_module
from gossipd.daemon.gossip.stream_admission import STREAMS_MAX, STREAMS_PER_SOURCE_MAX, IncomingStream, IncomingStreams

MEMBER, OTHER_MEMBER, NON_MEMBER = "10.9.9.1", "10.9.9.2", "10.9.9.9"


class StreamPool:
    """Wraps IncomingStreams, and records the order in which streams are dismissed."""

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


def test_one_host_is_limited_to_its_share_of_the_streams():
    pool = StreamPool()
    first, *_ = pool.fill(hosts=1, each=STREAMS_PER_SOURCE_MAX)
    assert pool.arrive("10.0.0.0") is not None
    assert pool.dismissed == [first] and len(pool.streams) == STREAMS_PER_SOURCE_MAX


def test_the_stream_with_the_least_progress_for_its_age_is_evicted():
    pool = StreamPool()
    quick, slow, *_ = pool.fill(hosts=2, each=STREAMS_PER_SOURCE_MAX, moved=100)
    pool.streams.progress(quick, 5000, 0)
    pool.now += 1
    assert pool.arrive(NON_MEMBER) is not None
    assert pool.dismissed == [slow] and len(pool.streams) == STREAMS_MAX


def test_streams_that_send_a_byte_and_stall_do_not_keep_a_non_member_out():
    pool = StreamPool()
    pool.fill(hosts=2, each=STREAMS_PER_SOURCE_MAX, moved=1)
    for _ in range(3 * STREAMS_MAX):
        pool.now += 0.01
        incoming = pool.arrive(NON_MEMBER, moved=300)
        assert incoming is not None and incoming not in pool.dismissed
        pool.arrive("10.0.0.0", moved=1)
        assert incoming in pool.streams
        pool.streams.remove(incoming)


def test_a_member_is_admitted_among_busy_non_members_and_is_not_evicted():
    pool = StreamPool()
    pool.fill(hosts=2, each=STREAMS_PER_SOURCE_MAX, moved=10_000)
    member = pool.arrive(MEMBER)
    pool.now += 5
    pool.fill(hosts=200, each=2, moved=10_000)
    assert member is not None and member in pool.streams and len(pool.streams) == STREAMS_MAX


def test_a_members_stream_is_evicted_only_for_another_member():
    pool = StreamPool()
    first, *_ = [pool.arrive(host) for host in (MEMBER, OTHER_MEMBER) for _ in range(STREAMS_PER_SOURCE_MAX)]
    assert pool.arrive(NON_MEMBER) is None and pool.dismissed == []
    assert pool.arrive(MEMBER) is not None and pool.dismissed == [first]


@pytest.fixture
def _a_thousand_bytes(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(guests_module, "STREAM_BYTES_MAX", 1000)


@pytest.mark.usefixtures("_a_thousand_bytes")
def test_the_largest_stream_is_evicted_at_the_memory_limit():
    pool = StreamPool()
    small, large = pool.fill(hosts=1, each=2)
    pool.streams.progress(large, 10, 700)
    pool.streams.progress(small, 290, 300)
    assert pool.dismissed == []
    pool.streams.progress(small, 1, 301)
    assert pool.dismissed == [large] and large not in pool.streams
    pool.streams.progress(small, 600, 1000)
    assert pool.dismissed == [large]


@pytest.mark.usefixtures("_a_thousand_bytes")
def test_non_members_are_evicted_before_members_at_the_memory_limit():
    pool = StreamPool()
    member, stranger = pool.arrive(MEMBER, moved=800), pool.arrive(NON_MEMBER, moved=100)
    pool.streams.progress(stranger, 150, 250)
    assert pool.dismissed == [stranger] and member in pool.streams
    pool.streams.progress(member, 300, 1100)
    assert pool.dismissed == [stranger, member]


@pytest.mark.usefixtures("_a_thousand_bytes")
def test_the_memory_of_finished_streams_no_longer_counts():
    pool = StreamPool()
    for _ in range(10):
        incoming = pool.arrive(NON_MEMBER, moved=900)
        pool.streams.remove(incoming)
    assert pool.dismissed == [] and len(pool.streams) == 0


@pytest.mark.usefixtures("_a_thousand_bytes")
def test_data_read_from_a_dismissed_stream_is_not_counted():
    pool = StreamPool()
    big, small = pool.arrive(NON_MEMBER, moved=1000), pool.arrive(NON_MEMBER)
    pool.streams.progress(small, 1, 1)
    assert pool.dismissed == [big]
    pool.streams.progress(big, 1000, 2000)  # read before the stream's task is cancelled
    pool.streams.progress(small, 999, 1000)
    assert pool.dismissed == [big]


def test_an_old_stream_with_some_progress_is_evicted_before_a_new_one_without_any():
    pool = StreamPool()
    old = pool.arrive("10.0.0.0", moved=100)
    pool.now += 5
    pool.fill(hosts=1, each=STREAMS_PER_SOURCE_MAX)
    assert pool.dismissed == [old]


@pytest.mark.usefixtures("_a_thousand_bytes")
def test_as_many_streams_are_evicted_as_the_memory_limit_requires():
    pool = StreamPool()
    small, large, medium = (pool.arrive(NON_MEMBER, moved) for moved in (100, 400, 300))
    pool.arrive(MEMBER, moved=900)
    assert pool.dismissed == [large, medium] and small in pool.streams


def test_a_host_at_its_limit_loses_its_own_slowest_stream_by_all_bytes_transferred():
    pool = StreamPool()
    pool.arrive(NON_MEMBER)
    steady, slow = pool.arrive(MEMBER, moved=90), pool.arrive(MEMBER, moved=100)
    pool.streams.progress(steady, 90, 0)
    pool.now += 1
    for _ in range(STREAMS_PER_SOURCE_MAX - 1):
        pool.arrive(MEMBER)
    assert pool.dismissed == [slow]
