"""Tests for fetching the body of a large or signed query before its handlers run."""

from __future__ import annotations

from dataclasses import replace
from itertools import pairwise

import pytest

from gossipd.core.commands import ScriptResult
from gossipd.core.effects import OpenExchange
from gossipd.core.events import NOT_RUN_STATUS, QueryEvent
from gossipd.core.failures import ExchangeFailure
from gossipd.core.serf.blobs.blobs import GONE, NOT_KEPT
from gossipd.core.serf.blobs.references import reference_to
from gossipd.core.serf.messages import ACK_FLAG, QueryMessage, QueryResponse, encode_body, encode_query
from gossipd.core.serf.queries.results import report_token
from gossipd.core.wire.messages import Err, User
from tests.unit.core.serf.blobs.fetching import BEA, FetchBench

BODY = encode_body(b"script", b"signed")
QUERY = QueryMessage(
    1, 7, bytes([127, 0, 47, 2]), 7946, "bea", "exec", None, 5 * 10**9, None, ACK_FLAG, 0, True, reference_to(BODY)
)
RUNNING = QueryResponse(1, 7, "me", ACK_FLAG, running=True)


@pytest.fixture
def bench() -> FetchBench:
    """A node that has a handler for every query."""
    bench = FetchBench()
    bench.serf.responder.runs_scripts = lambda event: True
    return bench


def receive(bench: FetchBench, **fields: object) -> None:
    bench.receive_message(encode_query(replace(QUERY, **fields)))


def next_fetch(bench: FetchBench) -> OpenExchange:
    """Run until a fetch starts, and return it."""
    began = bench.now
    while not (fetches := bench.fetches()):
        assert bench.now < began + 600.0
        bench.run_until(bench.serf.next_deadline())
    (fetch,) = fetches
    return fetch


def results(bench: FetchBench) -> list[QueryResponse]:
    return [response for _, response in bench.take_datagrams() if response.result]


def not_run(reason: str, id: int = 7) -> QueryResponse:
    return QueryResponse(1, id, "me", 0, reason.encode(), no_answer=True, result=ScriptResult(NOT_RUN_STATUS, 0.0))


def test_a_query_counts_as_running_until_its_body_has_arrived_and_the_handlers_take_over(bench):
    receive(bench)
    fetch = next_fetch(bench)
    bench.run_until(100.5)
    assert bench.take_datagrams() == 2 * [(BEA, RUNNING)] and bench.events() == []
    bench.finish(fetch, User(BODY))
    assert bench.events() == [QueryEvent(1, "exec", b"script", 1, "bea", 105.0, report_token(QUERY), True, b"signed")]
    bench.run_until(110.0)
    bench.serf.flush(bench.out)
    assert bench.out == []


def test_a_node_without_a_handler_declines_the_query_and_fetches_nothing(bench):
    bench.serf.responder.runs_scripts = lambda event: False
    receive(bench)
    bench.run_until(110.0)
    assert bench.take_datagrams() == [(BEA, QueryResponse(1, 7, "me", ACK_FLAG, no_answer=True))] and bench.out == []


@pytest.mark.parametrize(("spread_ms", "spread_s"), [(2000, 2.0), (10**9, 300.0)])
def test_fetches_start_within_the_spread_and_allow_for_a_slow_sender(bench, spread_ms, spread_s):
    for id in range(8):
        receive(bench, id=id, body_spread_ms=spread_ms)
    delays_s = []
    for _ in range(8):
        assert next_fetch(bench).deadline == pytest.approx(bench.now + 10.0 + 8 * spread_s)
        delays_s.append(bench.now - 100.0)
    assert 0.0 < delays_s[0] < spread_s / 2 < delays_s[-1] <= spread_s


def test_a_failed_fetch_is_repeated_with_pauses_for_15_seconds_from_the_first_attempt(bench):
    receive(bench, body_spread_ms=100_000)
    times = []
    while not (reported := results(bench)):
        bench.finish(next_fetch(bench), ExchangeFailure.other("reset"))
        times.append(bench.now)
        assert len(times) <= 31
    assert all(0.5 <= later - earlier <= 2.0 for earlier, later in pairwise(times))
    assert times[-2] < times[0] + 15.0 <= times[-1]
    assert reported == [not_run("cannot fetch the query from bea: TCP port 7946: reset")] and bench.events() == []


def test_a_body_that_the_sender_has_dropped_is_not_asked_for_again(bench):
    receive(bench)
    bench.finish(next_fetch(bench), Err(NOT_KEPT))
    assert results(bench) == [not_run(f"cannot fetch the query from bea: {GONE}")]
    bench.run_until(130.0)
    assert bench.fetches() == [] and bench.events() == []


def test_a_malformed_body_is_reported_and_runs_nothing(bench):
    receive(bench, body=reference_to(b"\xc1"))
    bench.finish(next_fetch(bench), User(b"\xc1"))
    (reported,) = results(bench)
    assert reported.payload.startswith(b"the query is malformed: ")
    assert reported == not_run(reported.payload.decode()) and bench.events() == []


def test_a_handler_that_is_removed_during_the_fetch_is_reported(bench):
    receive(bench)
    fetch = next_fetch(bench)
    bench.serf.responder.runs_scripts = lambda event: False
    bench.finish(fetch, User(BODY))
    assert results(bench) == [not_run("the handler was removed, or the daemon is stopping")] and bench.events() == []


def test_a_node_that_stops_reports_the_queries_without_a_body_and_runs_none_of_them(bench):
    receive(bench, id=7)
    under_way = next_fetch(bench)
    receive(bench, id=8)
    bench.serf.flush(bench.out)
    assert results(bench) == [not_run("the daemon stopped before it had fetched the query", id) for id in (7, 8)]
    bench.finish(under_way, User(BODY))
    bench.run_until(110.0)
    assert bench.fetches() == [] and bench.events() == []


def test_a_node_waits_for_32_bodies_at_a_time(bench):
    for id in range(33):
        receive(bench, id=id)
    bench.run_until(bench.now)
    assert results(bench) == [not_run("this member is already fetching 32 other queries", 32)]
    fetches = bench.fetches()
    bench.finish(fetches[5], User(BODY))
    assert [event.token for event in bench.events()] == [report_token(replace(QUERY, id=5))]
    receive(bench, id=33)
    assert len(fetches) == 32 and results(bench) == []
