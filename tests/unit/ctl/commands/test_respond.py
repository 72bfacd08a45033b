"""gossipctl respond."""

from __future__ import annotations

import json

import pytest

from gossipd.core.commands import Respond
from tests.support.screens import assert_screen


@pytest.mark.parametrize("number", [1, 900, 2**64 - 1])
def test_a_query_is_answered_by_its_number(ctl, daemon, number):
    code, out, _ = ctl("respond", str(number), "fine", "--json")
    assert (code, json.loads(out), daemon.backend.commands) == (0, {"query": number}, [Respond(number, b"fine")])


@pytest.mark.parametrize("number", [0, 2**64])
def test_a_number_that_no_query_can_have_is_a_usage_error(ctl, daemon, number):
    assert (ctl("respond", str(number))[0], daemon.backend.commands) == (2, [])


def test_screen_of_accepted_and_rejected_responses(transcript, daemon):
    text = transcript("respond 900 fine")
    for error in ("response already sent", "No pending queries matching ID"):
        daemon.backend.refuse = error
        text += transcript("respond 900")
    assert_screen("respond/send", text)
