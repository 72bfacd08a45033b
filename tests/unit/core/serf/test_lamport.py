"""Tests for the Lamport clocks and for the buffer that detects duplicates."""

from __future__ import annotations

from gossipd.core.serf.lamport import (
    ADOPTED_MAX,
    LEAD_MAX,
    LTIME_LIMIT,
    MESSAGES_IN_SLOT_MAX,
    DedupBuffer,
    LamportClock,
)


def test_a_clock_gives_each_time_once_and_never_goes_back():
    clock = LamportClock(restored=4)
    used = [clock.increment(), clock.increment()]
    for received in (2, 8, 12):
        clock.witness(received)
        used.append(clock.increment())
    assert used == [5, 6, 7, 9, 13]


def test_an_adopted_time_counts_as_broadcast_as_far_as_the_clock_has_followed_it():
    clock = LamportClock()
    clock.adopt(5000)
    assert clock.accepts_direct(5000 + LEAD_MAX) and not clock.accepts_direct(5001 + LEAD_MAX)
    clock.adopt(LTIME_LIMIT - 2)
    assert clock.accepts_direct(ADOPTED_MAX + 1 + LEAD_MAX) and not clock.accepts_direct(ADOPTED_MAX + 2 + LEAD_MAX)


def test_a_later_time_takes_over_a_slot_and_frees_its_bytes():
    buffer = DedupBuffer(LamportClock(), bytes_max=20)
    assert all(buffer.add(2, ltime, "same key", size_bytes=10) for ltime in range(1, 6))
    assert sorted(slot.ltime for slot in buffer.slots.values()) == [4, 5] and buffer.minimum == 0


def test_a_buffer_over_its_size_drops_the_oldest_times_and_refuses_them_afterwards():
    buffer = DedupBuffer(LamportClock(), bytes_max=30)
    for ltime, key in ((2, "a"), (1, "a"), (1, "b"), (3, "a"), (4, "a")):
        assert buffer.add(8, ltime, key, size_bytes=10)
    assert sorted(slot.ltime for slot in buffer.slots.values()) == [2, 3, 4]
    assert not buffer.add(8, 1, "new") and buffer.add(8, 2, "new")


def test_a_full_slot_refuses_further_messages():
    buffer = DedupBuffer(LamportClock())
    assert all(buffer.add(8, 1, key) for key in range(MESSAGES_IN_SLOT_MAX))
    assert not buffer.add(8, 1, -1) and buffer.add(8, 2, -1)


def test_a_buffer_accepts_as_many_past_times_as_it_has_slots():
    buffer = DedupBuffer(LamportClock())
    assert [buffer.add(4, ltime, "a") for ltime in (9, 6, 5)] == [True, True, False]


def test_after_a_restart_the_times_in_the_snapshot_are_outdated():
    for restored, accepted in ((0, [0, 1, 2, 3]), (1, [2, 3]), (2, [3])):
        buffer = DedupBuffer(LamportClock(restored))
        assert [ltime for ltime in range(4) if buffer.add(8, ltime, "a")] == accepted
