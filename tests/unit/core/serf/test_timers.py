"""Tests for the table of timer handlers."""

from __future__ import annotations

from gossipd.core.serf.timers import Timer
from tests.support.serf import SerfBench


def test_every_kind_of_timer_has_a_handler():
    assert SerfBench().serf._handlers.keys() == set(Timer)
