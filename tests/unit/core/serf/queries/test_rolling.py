"""Tests for announcing rolling runs, and for finding those of other nodes."""

from __future__ import annotations

import pytest

from gossipd.core.commands import AnnounceRollingRun, EndRollingRun, RollingRun
from gossipd.core.effects import Reply
from gossipd.core.serf.messages import (
    ACK_FLAG,
    PING,
    QueryMessage,
    QueryResponse,
    decode,
    encode_query,
    encode_response,
)
from gossipd.core.wire.codec import pack
from gossipd.errors import CommandError
from gossipd.model.members.shutdowns import Shutdown, ShutdownState
from tests.support.serf import SerfBench
from tests.unit.core.serf.queries.crowds import crowd


def announce(bench: SerfBench, client: int, name: str, label: str = "") -> list[RollingRun]:
    """Announce a run on a node without other members, and return the runs that it finds."""
    bench.run_command(AnnounceRollingRun(client, name, label))
    bench.run_until(bench.now)
    return bench.replies()[-1].result


def test_a_run_needs_the_name_of_its_query():
    bench = crowd(1)
    with pytest.raises(CommandError, match="needs the name"):
        bench.run_command(AnnounceRollingRun(1, ""))
    assert bench.drain_broadcasts() == []


def test_the_oldest_run_of_a_query_is_found_until_its_client_ends_it_or_announces_another():
    bench = crowd(0)
    assert announce(bench, 1, "deploy", 201 * "a") == []
    bench.run_until(bench.now + 2.5)
    assert announce(bench, 2, "deploy", "bob") == announce(bench, 3, "deploy") == [RollingRun("me", 200 * "a", 2.5)]
    assert announce(bench, 3, "restart") == []
    assert announce(bench, 1, "deploy") == [RollingRun("me", "bob", 0.0)]
    bench.run_command(EndRollingRun(2))
    assert announce(bench, 1, "deploy") == []


def test_a_search_waits_a_second_for_silent_members_and_lists_the_readable_runs_oldest_first():
    bench = crowd(5)
    bench.run_command(AnnounceRollingRun(1, "deploy"), 5)
    (search,) = map(decode, bench.drain_broadcasts())
    assert search == QueryMessage(
        1, search.id, bytes([127, 0, 47, 1]), 7946, "me", PING, None, 10**9, flags=ACK_FLAG, rolling="deploy"
    )
    payloads = {"n0": pack({"AgeMs": 1500, "Label": "ann"}), "n1": b"\xc1", "n2": pack({"AgeMs": 9000, "Label": "bob"})}
    payloads["n3"] = pack({"AgeMs": 4000, "Label": "cy"})
    for source, payload in payloads.items():
        bench.receive_message(encode_response(QueryResponse(1, search.id, source, 0, payload)))
    bench.run_until(bench.now + 1.0)
    runs = [RollingRun("n2", "bob", 9.0), RollingRun("n3", "cy", 4.0), RollingRun("n0", "ann", 1.5)]
    assert bench.replies() == [Reply(5, runs)]


def test_each_ping_that_asks_for_results_gets_the_present_state_of_the_shutdown_and_a_plain_one_an_ack():
    bench = crowd(1)

    def ping(ltime: int, results: bool) -> list[tuple[bool, bytes | None]]:
        query = QueryMessage(ltime, 7, bytes([127, 1, 0, 0]), 7946, "n0", PING, None, 10**9, None, ACK_FLAG, 0, results)
        bench.receive_message(encode_query(query))
        return [(sent.is_ack, sent.payload) for _, sent in bench.take_datagrams()]

    assert ping(1, True) == [(False, b"none,0,0")]
    bench.serf.rolling_runs.pending_shutdown = lambda: Shutdown(ShutdownState.SCHEDULED, 60, 5)
    assert (ping(2, True), ping(3, False)) == ([(False, b"scheduled,60,5")], [(True, None)])
