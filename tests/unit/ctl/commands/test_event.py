"""gossipctl event."""

from __future__ import annotations

import json

import pytest

from gossipd.core.commands import SendEvent
from tests.support.screens import assert_screen
from tests.unit.ctl.stdin import stdin


@pytest.mark.parametrize(
    ("words", "expected"),
    [
        (("deploy",), SendEvent("deploy", None, False)),
        (("deploy", "v1 é\udcff"), SendEvent("deploy", b"v1 \xc3\xa9\xff", False)),
        (("deploy", "", "--no-coalesce"), SendEvent("deploy", b"", False)),
        (("--coalesce", "deploy", "--", "-x"), SendEvent("deploy", b"-x", True)),
        (("deploy", "-"), SendEvent("deploy", b"\x00\xff\n", False)),
    ],
)
def test_an_event_is_sent_as_given(ctl, daemon, monkeypatch, words, expected):
    stdin(monkeypatch, b"\x00\xff\n")
    assert ctl("event", *words)[0] == 0
    assert daemon.backend.commands == [expected]


def test_only_a_limited_amount_of_standard_input_is_read(ctl, monkeypatch):
    stdin(monkeypatch, bytes(2_000_000))
    assert ctl("event", "big", "-")[0] == 2


def test_json_names_the_event(ctl):
    assert json.loads(ctl("event", "deploy\x9b", "--json")[1]) == {"name": "deploy\x9b"}


def test_screen_of_sent_and_rejected_events(transcript, daemon):
    text = transcript("event deploy v1", "event deploy --coalesce --no-coalesce")
    daemon.backend.refuse = "no\n\tway \x1b[2J\n"
    assert_screen("event/send", text + transcript("event deploy"))


def test_the_confirmation_escapes_the_name(ctl):
    assert "deploy\\x9b" in ctl("event", "deploy\x9b")[1]
