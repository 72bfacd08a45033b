"""The troubles that the daemon adds to those of the core."""

from __future__ import annotations

from contextlib import nullcontext
from types import SimpleNamespace

import pytest

from gossipd.core.troubles import Trouble, TroubleCause
from gossipd.daemon.health import Health


def causes(*of_core: TroubleCause, members: int = 1, failing: bool = True, waiting_for: str = "") -> list[str]:
    """Return the causes of a daemon's troubles. By default it is alone and cannot join its seed."""
    troubles = [Trouble(cause, (), 1.0, "reason", "advice") for cause in of_core]
    engine = SimpleNamespace(
        clock=lambda: 10.0,
        guard=nullcontext(),
        log=SimpleNamespace(key_mismatches=lambda now: {}),
        node=SimpleNamespace(troubles=lambda mismatches, now: troubles, member_count=lambda: members),
    )
    health = Health(
        engine,
        settings=SimpleNamespace(needing_restart=list),
        seeds=SimpleNamespace(failing=lambda: ["seed (no response)"] if failing else []),
        snapshot=SimpleNamespace(write_error=""),
        address=SimpleNamespace(waiting_for=waiting_for),
    )
    return [trouble.cause for trouble in health.troubles()]


def test_seeds_are_a_trouble_only_if_they_fail_and_the_node_is_alone():
    assert causes() == ["seeds"]
    assert causes(members=2) == causes(failing=False) == []


@pytest.mark.parametrize("cause", [TroubleCause.OWN_KEY, TroubleCause.ISOLATED])
def test_a_trouble_that_explains_the_failing_seeds_is_reported_in_their_place(cause):
    assert causes(cause) == [cause]


def test_a_node_without_an_address_does_not_blame_its_seeds():
    assert causes(waiting_for="an address") == ["address"]


def test_an_unrelated_trouble_does_not_hide_the_failing_seeds():
    assert causes(TroubleCause.OVERLOAD) == ["overload", "seeds"]
