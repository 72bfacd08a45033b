"""Lifeguard's suspicion timeout, and how confirmations shorten it."""

from __future__ import annotations

import pytest

from gossipd.core.swim.config import SwimConfig
from gossipd.core.swim.suspicion import new_suspicion


@pytest.mark.parametrize(
    ("mult", "cluster_size", "timeouts_s"),
    [
        (4, 3, [4.0, 4.0, 4.0]),
        (4, 4, [24.0, 11.381, 4.0]),
        (4, 100, [48.0, 22.762, 8.0]),
        (3, 3, [18.0, 3.0, 3.0]),
        (2, 10, [2.0, 2.0, 2.0]),
    ],
)
def test_confirmations_shorten_the_timeout_if_the_cluster_can_supply_enough(mult, cluster_size, timeouts_s) -> None:
    suspicion = new_suspicion(SwimConfig("me", bytes(4), suspicion_mult=mult), cluster_size, 0.0, "bea")
    for accuser, timeout_s in zip(("bea", "cal", "dan"), timeouts_s, strict=True):
        suspicion.confirm(accuser)
        assert suspicion.timeout_s() == timeout_s
