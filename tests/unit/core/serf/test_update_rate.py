"""Tests for the measure of how fast the members change their tags."""

from __future__ import annotations

import pytest

from gossipd.core.serf.update_rate import UpdateRate


@pytest.mark.parametrize(("updates", "busy_s"), [(41, 0.05), (60, 1.0), (500, 10.0)])
def test_each_update_beyond_forty_keeps_the_cluster_busy_for_50_ms_up_to_ten_seconds(updates, busy_s):
    rate = UpdateRate()
    assert not rate.is_busy(0.0)
    for _ in range(updates):
        rate.record(100.0)
    assert rate.is_busy(100.0 + busy_s - 0.01) and not rate.is_busy(100.0 + busy_s + 0.01)
