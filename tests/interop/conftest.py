"""Fixtures for the tests that run gossipd together with real Serf agents."""

from __future__ import annotations

from collections.abc import Iterator
from types import SimpleNamespace

import pytest

from tests.support.labs import lab, pytest_runtest_makereport
from tests.support.processes import Lab

__all__ = ["lab", "pytest_runtest_makereport"]

KEY = "AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8="
HANDLERS = ("--event-handler=query:who=echo I am $SERF_SELF_NAME", "--event-handler=query:echo=cat")


@pytest.fixture(scope="module")
def cluster() -> Iterator[SimpleNamespace]:
    """Start an encrypted cluster of gossipd g1, g2 and Serf s1, s2. All but s1 respond to `who` and `echo`."""
    with Lab() as lab:
        lab.gossipd("g1", key=KEY, tags={"role": "web"}, options=HANDLERS)
        lab.gossipd("g2", key=KEY, tags={"role": "db", "dc": "east"}, options=HANDLERS)
        lab.serf("s1", key=KEY, tags={"role": "web", "dc": "west"})
        lab.serf("s2", key=KEY, tags={"role": "db"}, options=HANDLERS)
        lab.start_cluster(*lab.agents.values())
        yield SimpleNamespace(**lab.agents)
