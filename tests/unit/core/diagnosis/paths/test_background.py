"""The rounds that run unasked: whom they test, when, and with how many packets."""

from __future__ import annotations

from itertools import pairwise

import pytest

from gossipd.core.diagnosis.paths.background import PAUSE_INTERVALS_MAX, PAUSE_INTERVALS_MIN
from gossipd.core.diagnosis.paths.messages import Hint, PathReport
from gossipd.core.diagnosis.paths.rounds import UNASKED_PINGS_MAX
from gossipd.core.swim.probe_history import ProbeResult
from gossipd.core.wire.messages import Suspect
from gossipd.model.health.troubles import TroubleCause
from tests.unit.core.diagnosis.rig import OWN, REFUSED, START, TIMEOUT, Rig

WATCHED = ["a", "e", "g"]  # These follow this node on the ring.


def a_rig(behaviour=(), routine_in_s=9999, **settings):
    """Return a rig whose successor behaves in this way."""
    rig = Rig(*"abcdefg", **settings)
    rig.diagnosis._background._next_routine = START + routine_in_s
    vars(rig.peers["a"]).update(behaviour)
    return rig


def test_an_idle_node_gives_only_its_successor_a_short_routine_round():
    rig = a_rig(routine_in_s=0, probe_interval_s=2.0)
    rig.tick_for(230)
    assert rig.tested() == ["a"] and rig.kinds("a") == ["connect", "ping", "padded", "ping"] * 2
    assert rig.sent("a", "connect") == [0, 211]


@pytest.mark.parametrize(
    ("behaviour", "cause"),
    [
        ({"udp": False}, "udp there"),
        ({"large": False}, "packet size"),
        ({"tcp": REFUSED}, "tcp"),
        ({"tcp": TIMEOUT}, "tcp"),
        ({"report": PathReport(OWN[0])}, "unlisted"),
    ],
)
def test_a_finding_gets_controls_and_is_confirmed_until_the_repair(behaviour, cause):
    rig = a_rig(behaviour, routine_in_s=0)
    for _ in range(20):
        rig.tick_for(10)
        assert rig.troubles() == [f"{cause} a"]
    assert rig.tested() == WATCHED and rig.path("a").has_control
    rig.add("a")
    rig.tick_for(PAUSE_INTERVALS_MAX + 2)
    assert rig.troubles() == []


@pytest.mark.parametrize(("silent", "pause_s"), [("", PAUSE_INTERVALS_MIN), (WATCHED, PAUSE_INTERVALS_MAX)])
def test_the_pause_between_follow_ups_grows_with_their_packets(silent, pause_s):
    rig = a_rig()
    for name in silent:
        rig.peers[name].udp = False
    for _ in range(pause_s + 3):
        rig.end_probe("a", ProbeResult.RELAYED)
        rig.tick_for(1)
    assert [later for earlier, later in pairwise(rig.sent("a")) if later > earlier + 2] == [pause_s]


def test_loss_is_found_over_several_rounds_of_few_pings():
    rig = a_rig({"loses": lambda number: number % 3 == 0})
    rig.end_probe("a", ProbeResult.RELAYED)
    rig.tick_for(3)
    assert (len(rig.sent("a")), rig.troubles()) == (UNASKED_PINGS_MAX, [])
    rig.tick_for(150)
    assert rig.troubles() == ["loss a"] and rig.hints.suggests_testing("a")


@pytest.mark.parametrize("is_hinted", [False, True])
def test_a_member_that_is_not_watched_is_left_to_those_that_test_it_already(is_hinted):
    rig = a_rig()
    if is_hinted:
        rig.hints.add(Hint("b", None), START)
    for _ in range(3):
        rig.end_probe("b", ProbeResult.RELAYED)
    rig.tick_for(2)
    assert rig.kinds("b") == ([] if is_hinted else ["ping"])


@pytest.mark.parametrize(("name", "cause"), [("a", "slow"), ("a", "overload"), ("b", "tcp")])
def test_a_finding_is_not_tested_again_if_its_member_may_be_overloaded_or_is_not_watched(name, cause):
    rig = a_rig()
    rig.find(name, "delay", cause)
    rig.tick_for(20)
    assert rig.trials == []


@pytest.mark.parametrize(
    "change",
    [
        lambda rig: rig.memberlist.states.on_suspect(Suspect(1, "a", "b"), None, START, []),
        lambda rig: rig.hints.add(Hint("a", TroubleCause.OWN_OVERLOAD), START),
        lambda rig: setattr(rig.member("a"), "back_by", START + 1),
    ],
    ids=["suspect", "behind", "restarting"],
)
def test_a_member_that_must_be_spared_is_not_tested(change):
    rig = a_rig()
    rig.end_probe("a", ProbeResult.RELAYED)
    change(rig)
    rig.tick_for(2)
    assert rig.tested() == WATCHED[1:]


def test_a_hint_about_this_node_makes_it_run_all_tests():
    rig = a_rig()
    rig.hints.add(Hint("me", None), START)
    rig.tick_for(2)
    assert {"call back", "request", "padded"} <= set(rig.kinds("a"))


def test_an_unasked_round_gives_way_to_a_command():
    rig = a_rig({"udp": False}, routine_in_s=0)
    rig.tick()
    assert len(rig.round()) == 6 and rig.now < START + 1.9
