"""An address that another machine has taken is not blamed on a firewall, and the advice admits what is unknown."""

from __future__ import annotations

import pytest

from gossipd.core.failures import ExchangeFailure, FailureKind
from gossipd.core.wire.codec import encode
from gossipd.core.wire.messages import Ping
from gossipd.core.wire.reasons import CLOSED, DECRYPT_FAILED, RESET
from tests.unit.core.diagnosis.rig import OWN, REFUSED, Rig

ANN = ("10.0.0.1", 7946)
HANGS_UP = ExchangeFailure(FailureKind.BAD_REPLY, reason=CLOSED)


@pytest.fixture(params=[["ann"], ["ann", "bea"]], ids=["two", "three"])
def rig(request):
    return Rig(*request.param)


def take(rig, name, tcp):
    rig.peers[name].vanish()
    rig.peers[name].tcp = tcp
    rig.fail(name)
    rig.now += 1


def hear_from_ann(rig):
    rig.node.receive_datagram(encode(Ping(1, "me", source_node="ann")), ANN, rig.now)


def only_trouble(rig):
    (trouble,) = rig.node.troubles({}, rig.now)
    return trouble


@pytest.mark.parametrize(
    ("tcp", "runs", "words", "may_be_firewall"),
    [
        (HANGS_UP, False, "has probably taken the address 10.0.0.1", False),
        (HANGS_UP, True, "has probably taken the address 10.0.0.1", False),
        (REFUSED, False, "cannot tell whether the machine is back", False),
        (REFUSED, True, "cannot tell whether another machine", True),
        (ExchangeFailure(FailureKind.BAD_REPLY, reason=RESET), False, "cannot tell whether another machine", True),
        (ExchangeFailure(FailureKind.BAD_REPLY, reason=DECRYPT_FAILED), False, "; if ann is down or set up", False),
    ],
)
def test_the_advice_follows_from_what_responds_at_the_address(rig, tcp, runs, words, may_be_firewall):
    take(rig, "ann", tcp)
    rig.round()
    if runs:
        hear_from_ann(rig)
        rig.round()
    advice = only_trouble(rig).advice
    assert words in advice and ("firewall" in advice) == may_be_firewall


def test_a_member_has_replaced_a_failed_one_unless_that_still_sends(rig):
    take(rig, "ann", HANGS_UP)
    rig.round()
    rig.add("new", ANN)
    assert rig.troubles() == ["renamed ann"]
    hear_from_ann(rig)
    trouble = only_trouble(rig)
    assert "new advertises" in trouble.reason and trouble.advice.startswith("give ann an address of its own")


def test_this_machine_is_not_blamed_if_all_addresses_are_taken():
    rig = Rig("ann", "bea")
    for name in rig.peers:
        take(rig, name, HANGS_UP)
    rig.round()
    assert rig.troubles() == ["unreachable ann", "unreachable bea"]


def test_a_ping_that_returns_from_another_source_shows_that_this_machine_has_the_address(rig):
    take(rig, "ann", HANGS_UP)
    rig.round()
    out = []
    rig.tester.ping(rig.path("ann"), rig.now, out)
    rig.node.receive_datagram(out[0].data, OWN, rig.now)
    assert only_trouble(rig).reason.endswith("this machine has that address too")
