"""Tests for timers that are identified by their handler and its subject."""

from __future__ import annotations

from gossipd.core.serf.timers import Timers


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
