"""The rate-limited log lines that peers can cause, and their hints."""

from __future__ import annotations

import logging

import pytest

from gossipd.core.effects import DEBUG, WARNING, Notice, Rejected
from gossipd.core.failures import PEER_TEXT_MAX, ExchangeFailure, FailureKind
from gossipd.core.wire import reasons
from gossipd.daemon.log.notices import INTERNAL_ERROR_INTERVAL_S, NodeLog, describe_failure, mismatch_hint

ANN, BEA = ("10.0.0.1", 7946), ("10.0.0.2", 7946)


def test_the_first_internal_error_of_each_place_is_logged_with_its_traceback(caplog):
    log = NodeLog()
    errors = [KeyError(), ValueError()]  # Without a traceback, the type stands for the place.
    for error in errors:
        log.internal_error(error, 0.0)
    assert [(record.levelno, record.exc_info[1]) for record in caplog.records] == [
        (logging.ERROR, error) for error in errors
    ]


def test_a_repeated_internal_error_is_counted_and_logged_again_after_the_interval(caplog):
    log = NodeLog()
    for intervals in (0, 0.1, 0.99, 1, 2):
        log.internal_error(KeyError(), intervals * INTERNAL_ERROR_INTERVAL_S)
    line = "internal error, input dropped place=KeyError error=KeyError"
    assert caplog.messages == [line, f"{line} more=2", line]


@pytest.mark.parametrize(
    ("reason", "detail", "words"),
    [
        (reasons.OTHER_CLUSTER, "", "same network.cluster"),
        (reasons.WRONG_LABEL, reasons.UNKNOWN_VERSION, "encryption.label differs between"),
        (reasons.DECRYPT_FAILED, "", "does not match"),
        (reasons.DECRYPT_FAILED, f"{reasons.UNKNOWN_VERSION} 9", "the peer does not use encryption"),
        (reasons.PLAINTEXT_REFUSED, "", "the peer does not use encryption"),
        (reasons.NO_KEY, "", "this node has no key"),
        (reasons.RESET, "", "closed the connection"),
        (reasons.CLOSED, "", "closed the connection"),
    ],
)
def test_the_hint_names_the_setting_that_differs(reason, detail, words):
    assert words in mismatch_hint(reason, detail)


@pytest.mark.parametrize(
    ("kind", "detail", "reason", "text"),
    [
        (FailureKind.REFUSED, "", "", "connection refused"),
        (FailureKind.CONNECT_TIMEOUT, "", "", "no response"),
        (FailureKind.NO_ACK, "", "", "no response"),
        (FailureKind.READ_TIMEOUT, "", "", "connected, but the peer did not reply"),
        (FailureKind.CONNECT_ERROR, "no route", "", "no route"),
        (FailureKind.ONLY_THIS_NODE, "", "", "the address leads back to this node"),
        (FailureKind.BAD_REPLY, "", reasons.NO_KEY, "the peer uses encryption, but this node has no key"),
        (FailureKind.REMOTE_ERROR, "no key", reasons.NO_KEY, "remote error: no key"),
        (FailureKind.OTHER, "x" * (PEER_TEXT_MAX + 1), "", "x" * PEER_TEXT_MAX),
    ],
)
def test_a_failed_join_is_explained_in_a_few_words(kind, detail, reason, text):
    assert describe_failure(ExchangeFailure(kind, detail, reason)) == text


def test_rejected_input_is_logged_once_a_second_for_each_reason_with_any_detail_that_adds_something(caplog):
    log = NodeLog()
    log.rejected(Rejected("garbage", ANN, "garbage"), 0.0)
    log.rejected(Rejected("garbage", BEA), 0.9)
    log.rejected(Rejected("truncated", BEA, "at 3"), 0.9)
    log.rejected(Rejected("garbage", ANN), 1.0)
    assert caplog.messages == [
        "rejected input reason='garbage' source=10.0.0.1:7946",
        "rejected input reason='truncated' source=10.0.0.2:7946 detail='at 3'",
        "rejected input reason='garbage' source=10.0.0.1:7946 more=1",
    ]


def test_each_host_with_other_settings_is_logged_once_a_minute(caplog):
    log = NodeLog()
    for source, now in ((ANN, 0.0), (BEA, 0.5), (ANN, 2.0), (BEA, 2.0), (ANN, 59.0), (ANN, 60.0)):
        log.rejected(Rejected(reasons.NO_KEY, source), now)
    line = "rejected input reason='no key' source={}:7946 hint='the peer uses encryption, but this node has no key'{}"
    assert caplog.messages == [line.format(ANN[0], ""), line.format(BEA[0], " more=1"), line.format(ANN[0], " more=2")]


def test_notices_share_a_limit_by_kind_or_else_by_text_except_at_the_debug_level(caplog):
    caplog.set_level(logging.DEBUG, "gossipd")
    log = NodeLog()
    for text, kind in (("a", "k"), ("b", "k"), ("c", ""), ("c", ""), ("d", "")):
        log.notice(Notice(WARNING, text, kind=kind), 0.0)
        log.notice(Notice(DEBUG, "debug"), 0.0)
    log.notice(Notice(WARNING, "e", member="bea", kind="k"), 1.0)
    warnings = [(record.message, record.fields) for record in caplog.records if record.levelno == WARNING]
    assert warnings == [("a", []), ("c", []), ("d", []), ("e more=1", [("GOSSIPD_MEMBER", "bea")])]
    assert caplog.messages.count("debug") == 5
