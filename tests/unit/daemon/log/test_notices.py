"""The rate limit on the log lines about internal errors."""

from __future__ import annotations

import logging

from gossipd.daemon.log.notices import INTERNAL_ERROR_INTERVAL_S, NodeLog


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
