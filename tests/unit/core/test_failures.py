"""Failures of exchanges and joins: the strings that programs may pass, and the texts made from them."""

from __future__ import annotations

import pytest

from gossipd.core.failures import PEER_TEXT_MAX, ExchangeFailure, FailureKind, JoinFailure, serf_error_list
from gossipd.daemon.log.notices import describe_failure

PEER = ("::1", 7946)
OTHER_KEY = "the peer's encryption key is missing or does not match this node's"


@pytest.mark.parametrize(
    "text, kind, for_serf, for_people",
    [
        ("refused", FailureKind.REFUSED, "dial tcp [::1]:7946: connect: connection refused", "connection refused"),
        ("timeout", FailureKind.CONNECT_TIMEOUT, "dial tcp [::1]:7946: i/o timeout", "no response"),
        ("no response", FailureKind.READ_TIMEOUT, "read: i/o timeout", "connected, but the peer did not reply"),
        ("connect: no route", FailureKind.CONNECT_ERROR, "dial tcp [::1]:7946: connect: no route", "no route"),
        ("closed", FailureKind.BAD_REPLY, "EOF", "encryption.label differs"),
        ("closed by a reset", FailureKind.BAD_REPLY, "read: connection reset by peer", "encryption.label differs"),
        ("decrypt failed: x", FailureKind.BAD_REPLY, "No installed keys could decrypt the message", OTHER_KEY),
        ("another cluster: x", FailureKind.BAD_REPLY, "another cluster: x", "the same network.cluster"),
        ("[Errno 5] anything", FailureKind.OTHER, "[Errno 5] anything", "[Errno 5] anything"),
    ],
)
def test_a_failure_given_as_a_string_is_classified_and_shown(text, kind, for_serf, for_people):
    failure = ExchangeFailure.parse(text)
    assert (failure.kind, str(failure)) == (kind, text)
    assert JoinFailure(PEER, failure).serf_text == f"Failed to join ::1: {for_serf}"
    assert describe_failure(failure).endswith(for_people)


def test_a_peers_error_reveals_a_key_mismatch_and_is_cut():
    failure = ExchangeFailure.remote_error("no key: " + "x" * 1000)
    assert failure.is_key_mismatch and len(failure.detail) == PEER_TEXT_MAX
    assert JoinFailure(PEER, failure).serf_text.startswith("Failed to join ::1: remote error: no key: x")
    assert not ExchangeFailure.remote_error("wrong label").is_key_mismatch


def test_errors_are_listed_in_serfs_format():
    assert serf_error_list(["a"]) == "1 error occurred:\n\t* a\n\n"
    assert serf_error_list(["a", "b"]) == "2 errors occurred:\n\t* a\n\t* b\n\n"


def test_only_a_connection_that_gets_no_reaction_at_all_is_silence():
    silent = ["timeout", "connect: no route to host", "connect: host is unreachable"]
    others = ["refused", "no response", "closed", "connect: network is unreachable", "no route to host"]
    assert [text for text in silent + others if ExchangeFailure.parse(text).is_silence] == silent


@pytest.mark.parametrize(
    ("text", "failure"),
    [
        ("connect", ExchangeFailure(FailureKind.OTHER, "connect")),
        ("connect: a: b", ExchangeFailure(FailureKind.CONNECT_ERROR, "a: b")),
        ("refused twice", ExchangeFailure(FailureKind.OTHER, "refused twice")),
        ("wrong label: x", ExchangeFailure(FailureKind.BAD_REPLY, "x", "wrong label")),
        ("has no key", ExchangeFailure(FailureKind.OTHER, "has no key")),
    ],
)
def test_only_the_start_of_a_string_decides_its_kind(text, failure):
    assert ExchangeFailure.parse(text) == failure


@pytest.mark.parametrize(
    ("failure", "text"),
    [
        (ExchangeFailure(FailureKind.NO_ACK), "Failed to join ::1: no response"),
        (ExchangeFailure(FailureKind.ONLY_THIS_NODE), "the address leads back to this node"),
        (
            ExchangeFailure.parse("no key"),
            "Failed to join ::1: Remote state is encrypted and encryption is not configured",
        ),
        (
            ExchangeFailure.parse("plaintext refused"),
            "Failed to join ::1: Encryption is configured but remote state is not encrypted",
        ),
        (ExchangeFailure.remote_error("x" * 201), "Failed to join ::1: remote error: " + "x" * 200),
    ],
)
def test_the_other_failures_of_a_join_have_their_sentences(failure, text):
    assert JoinFailure(PEER, failure).serf_text == text
