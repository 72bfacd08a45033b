"""gossipctl rtt."""

from __future__ import annotations

import json

import pytest

from gossipd.core.serf.coordinates import Coordinate, distance_ns
from tests.support.screens import assert_screen

HERE = Coordinate((0.001,) * 8, 0.5, -0.0001, 0.0002)
THERE = Coordinate((0.002, -0.003) * 4, 0.7, 0.0003, 0.0004)


@pytest.mark.parametrize("names", [["beta", "alpha"], ["beta"]])
def test_the_estimate_is_the_value_that_serf_computes_by_default_from_this_node(ctl, daemon, names):
    daemon.backend.coordinates = {"alpha": HERE, "beta": THERE}
    code, out, _ = ctl("rtt", *names, "--json")
    rtt_ms = pytest.approx(distance_ns(HERE, THERE) / 1e6, abs=2e-6)
    assert (code, json.loads(out)) == (0, {"nodes": ["beta", "alpha"], "rtt_ms": rtt_ms})


def test_screen_of_an_estimate_and_of_names_without_a_coordinate(transcript, daemon):
    daemon.backend.coordinates = {"alpha": HERE, "beta": THERE}
    assert_screen("rtt/pipe", transcript("rtt beta", "rtt gamma", "rtt betta", "rtt alpha nosuch", "rtt alpha,beta"))


def test_screen_with_long_names(transcript, daemon):
    names = [f"ip-10-0-0-{host}.eu-central-1.compute.internal" for host in (1, 2)]
    daemon.backend.coordinates = dict(zip(names, (HERE, THERE), strict=True))
    assert_screen("rtt/long-names-80", transcript(f"rtt {' '.join(names)}", columns=80))
