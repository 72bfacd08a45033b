"""The two log lines of a query that gossipctl sends."""

from __future__ import annotations

import logging

import pytest

from gossipd.core.commands import QueryAnswer, QueryOutcome, ScriptResult, StartQuery
from gossipd.daemon.rpc.query_log import QueryLog

ACK, RUNNING, PLAIN = {"ack": True}, {"running": True}, {"payload": b"secret"}


@pytest.fixture(autouse=True)
def at_info_level(caplog):
    caplog.set_level(logging.INFO, "gossipd")


@pytest.mark.parametrize(
    ("answers", "group", "level"),
    [
        ([], "no_ack", "WARNING"),
        ([ACK], "unknown", "INFO"),
        ([ACK | {"declined": True}], "no_handler", "INFO"),
        ([ACK | {"unsupported": True}], "unsupported", "WARNING"),
        ([ACK, PLAIN], "succeeded", "INFO"),
        ([PLAIN, ACK], "succeeded", "INFO"),
        ([RUNNING, PLAIN], "no_result", "WARNING"),
        ([RUNNING, {"result": ScriptResult(0, 1.0)}], "succeeded", "INFO"),
        ([{"result": ScriptResult(1, 1.0)}, PLAIN], "failed", "WARNING"),
        ([{"result": ScriptResult(0, 1.0, timed_out=True)}], "failed", "WARNING"),
    ],
)
def test_a_member_is_grouped_by_what_it_has_sent(caplog, answers, group, level):
    log = QueryLog(StartQuery("q", nodes=["ann"]), "peer", "label")
    for fields in answers:
        log.note_response(QueryAnswer("ann", **fields))
    log.log_end(QueryOutcome([], [], None))
    assert [(record.levelname, record.message) for record in caplog.records] == [
        (level, f"ended name='q' client='peer' label='label' {group}='ann'")
    ]


def test_the_last_line_has_every_member_in_its_group_with_the_failures_first(caplog):
    log = QueryLog(StartQuery("q", nodes=["ann", "bea", "cal", "dan"]), "peer", "label")
    for name, status in (("cal", 0), ("bea", 1), ("ann", 0)):
        log.note_response(QueryAnswer(name, result=ScriptResult(status, 1.0)))
    log.log_end(QueryOutcome([], [], ["eve"]))
    assert caplog.messages[0].partition("'label' ")[2] == "failed='bea' no_ack='dan,eve' succeeded='ann,cal'"


def test_with_a_tag_filter_only_the_members_known_to_be_silent_are_missed(caplog):
    log = QueryLog(StartQuery("q", nodes=["ann", "bea"], tags={"a": "1"}), "peer", "label")
    log.log_end(QueryOutcome([], [], None))
    log.log_end(QueryOutcome([], [], ["bea"]))
    assert [message.partition("'label' ")[2] for message in caplog.messages] == ["without any response", "no_ack='bea'"]


def test_the_first_line_names_the_targets_and_cuts_long_labels_and_lists_short(caplog):
    names = [f"n{number:02}" for number in range(52)]
    QueryLog(StartQuery("q", b"secret"), "peer", "x" * 201).log_start()
    QueryLog(StartQuery("q", nodes=names[::-1], tags={"a": "1"}), "peer", "").log_start()
    QueryLog(StartQuery("q", nodes=names[:50], resumes=(1, 2)), "peer", "").log_start()
    assert caplog.messages == [
        f"sent name='q' client='peer' label='{'x' * 200}' nodes=all",
        f"sent name='q' client='peer' label='' nodes='{','.join(names[:50])} and 2 more' tags={{'a': '1'}}",
        f"resumed name='q' client='peer' label='' nodes='{','.join(names[:50])}'",
    ]
