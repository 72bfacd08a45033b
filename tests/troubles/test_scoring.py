"""The table's scores follow the rules in scoring.py."""

from __future__ import annotations

import pytest

from gossipd.model.health.troubles import TroubleCause as Cause
from tests.troubles.scoring import Expectation, Facts, score

FACTS = Facts({"10.47.0.3": "g3"}, members=4, gone=["g2"], port=7980)
LOSS = Expectation(["g3"], right=[Cause.LOSS], vague=[Cause.FLAPPING])
FORGET = "if it is gone for good, run: gossipctl forget NAME"


def trouble(cause, *members, advice=""):
    return {"cause": cause, "members": members, "reason": "", "advice": advice}


@pytest.mark.parametrize(
    ("observer", "troubles", "expected", "result"),
    [
        ("g1", [trouble("loss", "g3")], LOSS, "right"),
        ("g1", [trouble("loss", "10.47.0.3")], LOSS, "right"),
        ("g3", [trouble("loss")], LOSS, "right"),
        ("g1", [trouble("loss", "g3"), trouble("flapping", "g3"), trouble("own overload")], LOSS, "right"),
        ("g1", [trouble("down", "g2", advice=FORGET)], Expectation(["g2"], [Cause.DOWN]), "right"),
        ("g1", [], Expectation(["g3"], [Cause.LOSS], optional=True), "right"),
        ("g1", [trouble("own overload")], Expectation(), "right"),
        ("g3", [trouble("own overload")], Expectation(["g3"], [Cause.OWN_OVERLOAD]), "right"),
        ("g1", [trouble("flapping", "g3")], LOSS, "vague"),
        ("g1", [trouble("unknown", "g3")], LOSS, "vague"),
        ("g3", [trouble("unlisted", "g1")], LOSS, "vague"),
        ("g1", [], LOSS, "silent"),
        ("g1", [trouble("own overload")], LOSS, "silent"),
        ("g1", [trouble("loss")], LOSS, "wrong"),
        ("g1", [trouble("starting")], LOSS, "wrong"),
        ("g1", [trouble("loss", "g2", "g3")], LOSS, "wrong"),
        ("g1", [trouble("loss", "g3"), trouble("overload", "g3")], LOSS, "wrong"),
        ("g1", [trouble("loss", "g3", advice=FORGET)], LOSS, "wrong"),
        ("g1", [trouble("loss", "g3", advice="open port 7946")], LOSS, "wrong"),
        ("g1", [trouble("unknown", "g3")], Expectation(), "wrong"),
    ],
)
def test_an_answer_gets_its_score(observer, troubles, expected, result):
    assert score({"members": 4, "troubles": troubles}, observer, expected, FACTS)[0] == result


def test_a_node_that_is_alone_and_well_is_wrong():
    assert score({"members": 1, "troubles": []}, "g1", Expectation(), FACTS)[0] == "wrong"


def test_a_failed_command_is_silent_even_if_all_is_well():
    assert score(None, "g1", Expectation(), FACTS)[0] == "silent"
