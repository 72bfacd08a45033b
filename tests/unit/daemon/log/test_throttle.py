"""The rate limit for log lines."""

from __future__ import annotations

from gossipd.daemon.log.throttle import INTERVAL_S, KINDS_MAX, Throttle


def test_one_line_per_interval_is_admitted_with_the_count_of_suppressed_ones():
    throttle = Throttle()
    assert throttle.admit("bad crc", 10.0) == 0
    assert [throttle.admit("bad crc", 10.5) for _ in range(3)] == [None, None, None]
    assert throttle.admit("bad crc", 10.0 + INTERVAL_S) == 3
    assert throttle.admit("bad crc", 12.5) == 0


def test_kinds_beyond_the_maximum_share_one_limit():
    throttle = Throttle()
    admitted = [throttle.admit(f"kind {number}", 10.0) for number in range(10 * KINDS_MAX)]
    assert admitted.count(0) == KINDS_MAX + 1


def test_expired_kinds_make_room():
    throttle = Throttle(60.0)
    for number in range(KINDS_MAX):
        throttle.admit(f"kind {number}", 10.0)
    assert throttle.admit("kind 1", 11.0) is None
    assert throttle.admit("new", 69.0) == 0 and throttle.admit("newer", 69.0) is None  # both are "other"
    assert throttle.admit("newest", 70.0) == 0 and throttle.admit("kind 1", 70.0) == 0


def test_expired_kinds_make_room_even_if_they_suppressed_lines():
    throttle = Throttle(60.0)
    for number in range(KINDS_MAX):
        assert [throttle.admit(f"kind {number}", 10.0) for _ in range(2)] == [0, None]
    assert [throttle.admit(f"new {number}", 1000.0) for number in range(KINDS_MAX)] == [0] * KINDS_MAX
    assert [throttle.admit(kind, 1000.0) for kind in ("one", "too many")] == [0, None]  # both are "other"


def test_making_room_keeps_the_kinds_that_have_not_expired_and_their_counts():
    throttle = Throttle(60.0)
    for number in range(KINDS_MAX - 1):
        throttle.admit(f"kind {number}", 10.0)
    assert [throttle.admit("recent", 50.0) for _ in range(2)] == [0, None]
    assert [throttle.admit(kind, 70.0) for kind in ("new", "recent")] == [0, None]
    assert throttle.admit("recent", 110.0) == 2
