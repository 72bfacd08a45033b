"""The sentences for a member's failure, which are part of the protocol."""

from __future__ import annotations

import pytest

from gossipd.model.members.failure_reasons import sentence_of, shows_daemon_ended, without_declaration


@pytest.mark.parametrize(
    ("sentence", "has_ended"),
    [
        ("has another encryption key, or none", False),
        ("gossipd there responds late or not at all, but its machine does", False),
        ("port refused", True),
        ("gossipd there was stopped", True),
        ("no response", False),
        ("not seen since this node started", False),
    ],
)
def test_each_sentence_is_recognized_only_at_the_start(sentence, has_ended):
    assert (sentence_of(f"{sentence}; no response for 1 s"), sentence_of(f"not {sentence}")) == (sentence, None)
    assert shows_daemon_ended(sentence) == shows_daemon_ended(f"declared dead by a: {sentence}, seen by b") == has_ended


@pytest.mark.parametrize(
    ("reason", "rest"),
    [("declared dead by a: x: y", "x: y"), ("declared dead by a", "declared dead"), ("a: x", "a: x"), ("", "")],
)
def test_the_declaration_is_removed(reason, rest):
    assert without_declaration(reason) == rest
