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
