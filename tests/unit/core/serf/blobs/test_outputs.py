"""Tests for fetching the long outputs of scripts for clients."""

from __future__ import annotations

import pytest

from gossipd.core.commands import FetchOutputs
from gossipd.core.effects import Reply
from gossipd.core.failures import ExchangeFailure
from gossipd.core.serf.blobs.references import reference_to
from gossipd.core.wire.messages import User
from gossipd.errors import CommandError
from tests.unit.core.serf.blobs.fetching import FetchBench

MIB = 1 << 20
RESET = ExchangeFailure.other("reset")


def outputs(*sizes: int) -> FetchOutputs:
    """Return the command that fetches outputs of these sizes from bea."""
    return FetchOutputs([("bea", size.to_bytes(4, "big") + bytes(32)) for size in sizes])


def test_the_reply_has_each_output_or_its_failure_in_the_order_of_the_request():
    bench = FetchBench()
    wanted = [("bea", reference_to(b"one")), ("bea", reference_to(b"two")), ("cal", reference_to(b"three"))]
    bench.run_command(FetchOutputs(wanted), 5)
    one, two = bench.fetches()
    assert one.deadline == two.deadline == bench.now + 10.0
    bench.finish(two, RESET)
    assert bench.replies() == []
    bench.finish(one, User(b"one"))
    assert bench.replies() == [
        Reply(5, [(b"one", ""), (None, "TCP port 7946: reset"), (None, "that member is not alive")])
    ]


def test_a_request_for_nothing_is_answered_at_once():
    bench = FetchBench()
    bench.run_command(outputs(), 5)
    assert bench.out == [Reply(5, [])]


@pytest.mark.parametrize(
    ("sizes", "complaint"),
    [
        ([1, 0], "not the reference"),
        ([1, MIB + 1], "not the reference"),
        (33 * [1], "at most 32 outputs"),
        ([*4 * [MIB], 1], "4194304 bytes"),
    ],
)
def test_an_invalid_or_oversized_request_fetches_nothing(sizes, complaint):
    bench = FetchBench()
    with pytest.raises(CommandError, match=complaint):
        bench.run_command(outputs(*sizes))
    assert bench.out == []


@pytest.mark.parametrize(("sizes", "at_once"), [(32 * [1], 2), (4 * [MIB], 4)], ids=["connections", "memory"])
def test_a_request_waits_until_an_earlier_one_has_ended_and_made_room(sizes, at_once):
    bench = FetchBench()
    for id in range(at_once):
        bench.run_command(outputs(*sizes), id)
    started = bench.fetches()
    assert len(started) == at_once * len(sizes)
    bench.run_command(outputs(1), 8)
    bench.run_command(outputs(*sizes), 9)
    for fetch in started[: len(sizes)]:
        assert bench.out == []
        bench.finish(fetch, RESET)
    assert [reply.id for reply in bench.replies()] == [0]
    assert [fetch.user_bytes for fetch in bench.fetches()] == [1]


def test_the_wait_for_room_counts_towards_the_30_seconds_of_a_request():
    bench = FetchBench()
    for id in range(6):
        bench.run_command(outputs(*4 * [MIB]), id)
    started = bench.fetches()
    bench.run_until(125.0)
    for fetch in started[:4]:
        bench.finish(fetch, RESET)
    assert [fetch.deadline for fetch in bench.fetches()] == 4 * [130.0]
    bench.run_until(130.0)
    for fetch in started[4:8]:
        bench.finish(fetch, RESET)
    assert bench.replies()[2:] == [Reply(5, 4 * [(None, "the daemon is busy with the outputs of other queries")])]
    assert bench.fetches() == []


def test_any_number_of_waiting_requests_can_fail_at_once():
    bench = FetchBench()
    for id in range(2):
        bench.run_command(outputs(*32 * [1]), id)
    for id in range(2, 400):
        bench.run_command(outputs(1), id)
    bench.member_goes_down("bea")
    for fetch in bench.fetches()[:32]:
        bench.finish(fetch, RESET)
    assert [reply.id for reply in bench.replies()] == [0, *range(2, 400)]


def test_a_small_request_that_would_fit_waits_behind_a_large_one_that_does_not():
    bench = FetchBench()
    for id, count in enumerate((32, 30, 3, 1)):
        bench.run_command(outputs(*count * [1]), id)
    assert len(bench.fetches()) == 62
