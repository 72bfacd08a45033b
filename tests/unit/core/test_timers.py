"""Tests the timer queue and the rate limits."""

from __future__ import annotations

from math import inf

from gossipd.core.timers import STALE_ENTRIES_MAX, LogBackoff, TimerQueue, Timers, TokenBucket


def pop_all(timers: TimerQueue[str], now: float) -> list[str]:
    """Remove and return the keys of all timers that are due."""
    return list(iter(lambda: timers.pop_due(now), None))


def test_timers_expire_by_deadline_and_then_in_the_order_in_which_they_were_set():
    timers = TimerQueue[str]()
    for key, deadline in (("z", 2.0), ("a", 2.0), ("first", 1.0), ("later", 2.1)):
        timers.set(key, deadline)
    assert pop_all(timers, 2.0) == ["first", "z", "a"]
    assert "z" not in timers and timers.next_deadline() == 2.1


def test_replaced_and_cancelled_deadlines_never_expire():
    timers = TimerQueue[str]()
    timers.set("cancelled", 1.0)
    timers.set("kept", 500.0)
    timers.cancel("cancelled")
    timers.cancel("unknown")
    for deadline in range(3 * STALE_ENTRIES_MAX):  # This many replacements also rebuild the heap.
        timers.set("replaced", float(deadline))
    timers.set("replaced", 400.0)
    assert pop_all(timers, 399.0) == []
    assert (timers.deadline("replaced"), timers.deadline("cancelled")) == (400.0, inf)
    assert pop_all(timers, 500.0) == ["replaced", "kept"]
    assert timers.next_deadline() == inf


def test_the_pause_between_log_lines_doubles_up_to_its_limit():
    backoff = LogBackoff(first_s=10.0, max_s=30.0)
    assert [now for now in range(100) if backoff.is_due(now)] == [0, 10, 30, 60, 90]


def test_a_bucket_starts_full_and_refills_at_its_rate_up_to_its_burst():
    bucket = TokenBucket(per_s=2.0, burst=3.0)
    for now, available in ((0.0, 3), (1.0, 2), (100.0, 3)):
        assert not bucket.take(now, available + 1)
        assert bucket.take(now, available)
        assert not bucket.take(now)


def test_overspent_tokens_must_be_refilled_first():
    bucket = TokenBucket(per_s=1.0, burst=2.0)
    bucket.spend(5)
    assert not bucket.take(3.5)
    assert bucket.take(4.0)


def test_by_default_the_pause_between_log_lines_grows_from_a_minute_to_an_hour():
    backoff = LogBackoff()
    minutes = [second / 60 for second in range(0, 11_000, 10) if backoff.is_due(second)]
    assert minutes == [0, 1, 3, 7, 15, 31, 63, 123, 183]


def test_a_timer_that_is_set_again_goes_behind_those_with_the_same_deadline():
    timers = TimerQueue[str]()
    for key in "aba":
        timers.set(key, 1.0)
    assert "a" in timers and pop_all(timers, 1.0) == ["b", "a"]


def test_an_earlier_time_takes_no_tokens_from_a_bucket():
    bucket = TokenBucket(per_s=1.0, burst=2.0)
    assert [bucket.take(now) for now in (10.0, 5.0, 5.0)] == [True, True, False]


def test_timers_keep_their_order_when_the_heap_is_rebuilt():
    for replacements in range(STALE_ENTRIES_MAX, STALE_ENTRIES_MAX + 10):
        timers = TimerQueue[str]()
        timers.set("late", 3.0)
        timers.set("early", 1.0)
        for _ in range(replacements):
            timers.set("middle", 2.0)
        assert pop_all(timers, 3.0) == ["early", "middle", "late"]


class Bell:
    def ring(self, name, now, out):
        out.append((self, name, now))


def test_each_object_and_subject_has_its_own_timer():
    timers, first, second, out = Timers(), Bell(), Bell(), []
    timers.set(2.0, first.ring, "a")
    timers.set(1.0, second.ring, "a")
    timers.set(1.0, first.ring, "b")
    timers.set(4.0, first.ring, "c")
    timers.cancel(first.ring, "b")
    timers.advance(3.0, out)
    assert out == [(second, "a", 3.0), (first, "a", 3.0)]
    assert timers.is_set(first.ring, "c") and not timers.is_set(first.ring, "a")


def test_only_set_moves_a_running_timer():
    timers, bell = Timers(), Bell()
    timers.set_if_idle(2.0, bell.ring, "a")
    timers.set_if_idle(1.0, bell.ring, "a")
    assert timers.deadline(bell.ring, "a") == 2.0
    timers.set(3.0, bell.ring, "a")
    assert timers.next_deadline() == 3.0
