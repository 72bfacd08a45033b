"""Tests for the reports about a node's scripts, and for fitting their output into a packet."""

from __future__ import annotations

from dataclasses import replace

import pytest

from gossipd.core.commands import Report, Respond, ScriptResult
from gossipd.core.serf.blobs.references import BLOB_BYTES_MAX, reference_to
from gossipd.core.serf.messages import QueryMessage, QueryResponse, encode_query
from gossipd.core.serf.queries.results import report_token
from tests.support.serf import SerfBench
from tests.unit.core.serf.queries.crowds import crowd

QUERY = QueryMessage(1, 7, bytes([127, 1, 0, 0]), 7946, "n0", "load", None, 60 * 10**9, results=True)
TOKEN = report_token(QUERY)
RESULT = ScriptResult(3, 0.5, timed_out=True, left_out=500)  # The script wrote 500 bytes more than the report has.


def text(size: int) -> bytes:
    return (bytes(range(251)) * (size // 251 + 1))[:size]


def final_message(report: Report, **settings: object) -> QueryResponse:
    bench = crowd(1, **settings)
    bench.run_command(report)
    return bench.take_datagrams()[0][1]


def sending_times(bench: SerfBench, duration_s: float) -> list[float]:
    """Run for so long, and return when each message was sent, counted from the start."""
    began = bench.now
    times = [0.0 for _ in bench.take_datagrams()]
    while (due := bench.serf.next_deadline()) <= began + duration_s:
        bench.run_until(due)
        times += [due - began for _ in bench.take_datagrams()]
    return times


@pytest.mark.parametrize(
    ("size", "response_bytes", "relay_factor", "sent_bytes"),
    [(3000, 1024, 0, 824), (3000, 1024, 1, 773), (3000, 100, 0, 0), (8193, 60_000, 0, 8192)],
)
def test_the_end_of_a_long_output_is_sent_and_the_cut_adds_to_what_was_left_out_before(
    size, response_bytes, relay_factor, sent_bytes
):
    output, cut = text(size), size - sent_bytes
    report = Report(report_token(replace(QUERY, source_node="origin", relay_factor=relay_factor)), RESULT, output)
    result = replace(RESULT, left_out=500 + cut, reference=reference_to(output))
    expected = QueryResponse(1, 7, "me", 0, output[cut:] or None, no_answer=True, result=result)
    assert final_message(report, query_response_bytes=response_bytes) == expected


def test_the_reference_stands_for_the_last_mebibyte_of_a_longer_output():
    output = text(BLOB_BYTES_MAX + 1)
    assert final_message(Report(TOKEN, RESULT, output)).result.reference == reference_to(output[1:])


@pytest.mark.parametrize(("size", "response_bytes"), [(900, 1024), (8192, 60_000), (0, 30)])
@pytest.mark.parametrize("last", [True, False])
def test_an_output_that_fits_or_is_empty_is_sent_with_its_result_unchanged(size, response_bytes, last):
    report = Report(TOKEN, RESULT, text(size), last, other_outputs=[b"other"])
    expected = QueryResponse(1, 7, "me", 0, text(size) or None, no_answer=last, result=RESULT)
    assert final_message(report, query_response_bytes=response_bytes) == expected


def test_the_first_other_output_that_fits_replaces_a_long_one_and_is_complete():
    sent = final_message(Report(TOKEN, RESULT, text(3000), other_outputs=[text(2000), b"second", b"third"]))
    assert (sent.payload, sent.result) == (b"second", replace(RESULT, left_out=0))


def test_running_scripts_are_reported_until_their_result_which_is_sent_four_times():
    bench = crowd(1)
    bench.receive_message(encode_query(QUERY))
    (event,) = bench.events()
    bench.run_command(Report(event.token))
    assert sending_times(bench, 20.0) == [0.5, 1.5, 3.5, 7.5, 12.5, 17.5]
    bench.run_command(Report(event.token, RESULT, last=False))
    assert sending_times(bench, 20.0) == [0.0, 1.0, 3.0, 7.0]
    bench.run_command(Respond(event.id, b"client"))
    assert [sent for _, sent in bench.take_datagrams()] == [QueryResponse(1, 7, "me", 0, b"client", running=False)]


def test_the_scripts_of_one_query_do_not_show_in_the_response_to_another():
    bench = crowd(1)
    for id in (7, 8):
        bench.receive_message(encode_query(replace(QUERY, id=id)))
    bench.run_command(Report(TOKEN))
    for event in bench.events():
        bench.run_command(Respond(event.id, b"client"))
    assert [(sent.id, sent.running) for _, sent in bench.take_datagrams()] == [(7, True), (8, False)]
