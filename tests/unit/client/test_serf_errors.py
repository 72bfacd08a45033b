"""The error texts on which clients act, compared with the texts that the daemon sends."""

from __future__ import annotations

import pytest

from gossipd.client import serf_errors
from gossipd.client.calls import UNKNOWN_TO_SERF, ClientError, Unsupported, no_body
from gossipd.client.serf_errors import JoinFailure
from gossipd.client.session import Reply
from gossipd.core.serf.local_node import TAGS_NOT_SENT


@pytest.mark.parametrize(("command", "text"), [("health", UNKNOWN_TO_SERF["health"]), ("new", "Unsupported command")])
def test_an_unknown_command_has_an_exception_of_its_own(command, text):
    reply = Reply(command, has_body=False)
    reply.error = "Unsupported command"
    with pytest.raises(Unsupported) as raised:
        reply.result(no_body)
    assert str(raised.value) == text


def test_an_error_of_a_command_that_has_run_is_not_a_rejection():
    assert not serf_errors.is_rejection("no member is named 'Permission denied: '")


def test_a_broadcast_timeout_with_details_means_that_nothing_was_changed():
    assert serf_errors.is_broadcast_timeout(ClientError(TAGS_NOT_SENT))
    assert not serf_errors.is_broadcast_timeout(ClientError(f"{TAGS_NOT_SENT}: this node is leaving or has left"))


def test_the_refusals_to_forget_a_member_are_told_apart():
    alive, unknown = ClientError('"it\'s" is alive: stop it first'), ClientError("no member is named 'x is alive'")
    assert serf_errors.is_member_unknown(unknown, "x is alive") and not serf_errors.is_member_unknown(alive, "it's")


@pytest.mark.parametrize(
    ("text", "failure"),
    [
        ("a: Remote state is encrypted and encryption is not configured", JoinFailure.ONLY_REMOTE_ENCRYPTED),
        ("a: Encryption is configured but remote state is not encrypted", JoinFailure.ONLY_LOCAL_ENCRYPTED),
        ("a: EOF; b: No installed keys could decrypt the message", JoinFailure.KEY_MISMATCH),
        ("a: EOF", JoinFailure.CONNECTION_CLOSED),
        ("a: read: connection reset by peer", JoinFailure.CONNECTION_CLOSED),
        ("EOF.example: connection refused", None),
    ],
)
def test_a_failed_join_is_classified_by_its_most_telling_reason(text, failure):
    assert serf_errors.classify_join_failure(ClientError(text)) is failure


@pytest.mark.parametrize(
    ("recognizes", "text"),
    [
        (serf_errors.is_invalid_event_filter, "Invalid event filter"),
        (serf_errors.is_query_unknown_to_serf, "No pending queries matching ID"),
    ],
)
def test_only_the_exact_text_of_serf_is_recognized(recognizes, text):
    assert (recognizes(ClientError(text)), recognizes(ClientError(f"{text}: too late"))) == (True, False)
