"""Choosing among the results of a query's scripts, and keeping them for the next daemon."""

from __future__ import annotations

from dataclasses import replace

import trio

from gossipd.daemon.handlers.launch import results as results_module
from gossipd.daemon.handlers.launch.process import OUTPUT_BYTES_MAX, ProcessResult
from gossipd.daemon.handlers.launch.results import (
    KEPT_QUERIES_MAX,
    KeptResults,
    Source,
    candidate_responses,
    decisive_result,
    relevant_results,
)
from tests.support.virtual import in_virtual_time


def ended(status: int, output: bytes = b"") -> ProcessResult:
    return ProcessResult(status, output, 1.0, False)


def test_a_running_script_holds_back_later_responses_only_if_the_order_matters():
    results = [ended(1, b"error"), ended(0), ended(0, b"a"), None, ended(0, b"b")]
    assert [*candidate_responses(results, in_order=True)] == [(2, b"a")]
    assert [*candidate_responses(results, in_order=False)] == [(2, b"a"), (4, b"b")]


def test_a_failure_decides_before_a_success_and_output_before_silence():
    rising = [ended(0), ended(0, b"a"), ended(1), ended(2, b"b")]
    assert [decisive_result(rising[:count]) for count in (1, 2, 3, 4)] == rising


def test_a_refusal_counts_only_if_no_other_handler_has_run_its_script():
    refusal = replace(ended(127), refused=True)
    first, second = Source(signed_script="a"), Source(signed_script="b")
    assert relevant_results([(first, refusal), (first, ended(1))]) == [ended(1)]
    assert relevant_results([(second, refusal), (first, ended(1))]) == [ended(1), refusal]


def test_only_a_new_query_displaces_the_oldest_one():
    kept, tokens = KeptResults(), [b"%d" % number for number in range(KEPT_QUERIES_MAX)]
    for token in (*tokens, tokens[5]):
        kept.add_run(token, Source())
    assert kept.tokens == tokens
    kept.add_run(b"new", Source())
    assert kept.tokens == [*tokens[1:], b"new"]


@in_virtual_time
async def test_a_result_is_available_from_the_end_of_the_last_script_until_it_is_dropped():
    kept = KeptResults()
    first, second = kept.add_run(b"q", Source()), kept.add_run(b"q", Source())
    kept.add_run(b"other", Source())
    second(ended(2))
    with trio.move_on_after(5) as scope:
        await kept.wait(b"q")
    assert scope.cancelled_caught
    first(ended(1))
    assert await kept.wait(b"q") == ended(1)
    kept.drop(b"q")
    kept.drop(b"q")
    assert (await kept.wait(b"q"), kept.tokens) == (None, [b"other"])


@in_virtual_time
async def test_the_newest_outputs_that_fit_stay_whole_while_another_script_still_runs(monkeypatch):
    monkeypatch.setattr(results_module, "HELD_OUTPUT_BYTES_MAX", 20_000)
    kept, tokens = KeptResults(), [b"old", b"newer", b"newest"]
    kept.add_run(b"running", Source())
    for token in tokens:
        kept.add_run(token, Source())(ended(0, bytes(10_000)))
    assert [len((await kept.wait(token)).output) for token in tokens] == [OUTPUT_BYTES_MAX, 10_000, 10_000]
