"""Runs the scenarios in which many machines or links fail together."""

from __future__ import annotations

import pytest

from gossipd.core.swim.claim_verification import ClaimVerifier
from tests.sim.run import Settings
from tests.sim.scenarios import play
from tests.sim.test_scenarios import passing_run
from tests.support.slow import slow


@pytest.mark.parametrize(("nodes", "seed"), [(30, 1), slow(30, 2), slow(30, 3), slow(100, 1)])
def test_a_healing_partition_fails_no_member_on_its_own_side(nodes, seed):
    passing_run("healing", nodes=nodes, seed=seed)


@pytest.mark.slow
def test_it_would_if_dead_messages_were_believed(monkeypatch):
    monkeypatch.setattr(ClaimVerifier, "_verify_death", lambda self, member, *claim: self._states.on_dead(*claim))
    assert "false failures" in play("healing", Settings(nodes=60)).problems[0]
