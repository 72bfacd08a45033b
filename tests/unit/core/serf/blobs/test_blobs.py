"""Tests for keeping, serving and fetching data that does not fit a packet."""

from __future__ import annotations

from hashlib import sha256

import pytest

from gossipd.core.effects import OpenExchange
from gossipd.core.failures import ExchangeFailure, FailureKind
from gossipd.core.serf.blobs import blobs
from gossipd.core.serf.blobs.blobs import GONE, FetchFailure, is_fetch, requested_bytes
from gossipd.core.serf.blobs.references import reference_to
from gossipd.core.swim.table import SUSPECT
from gossipd.core.wire.codec import encode
from gossipd.core.wire.messages import Err, User
from gossipd.core.wire.stream import encode_user
from tests.support.serf import SerfBench
from tests.unit.core.serf.blobs.fetching import BEA, FetchBench

REFERENCE = reference_to(b"blob")
REQUEST = User(b"\x40" + REFERENCE)
NOT_KEPT = Err("it is not kept any more")


def keep(bench: SerfBench, *contents: bytes) -> None:
    for blob in contents:
        bench.serf.blobs.keep(blob, bench.now)


def served(bench: SerfBench, *contents: bytes) -> list[bytes]:
    """Ask for each of these blobs, and return those that the node serves."""
    replies = {blob: bench.serf.blobs.reply_to(User(b"\x40" + reference_to(blob))) for blob in contents}
    assert all(reply in (encode_user(blob), encode(NOT_KEPT)) for blob, reply in replies.items())
    return [blob for blob, reply in replies.items() if reply == encode_user(blob)]


def fetch(bench: FetchBench, name: str) -> list[bytes | FetchFailure]:
    """Start to fetch REFERENCE from a member, and return the list that receives the result."""
    results: list[bytes | FetchFailure] = []
    bench.serf.blobs.fetch(name, REFERENCE, 107.0, lambda result, *_: results.append(result), bench.now, bench.out)
    return results


def test_a_request_is_a_user_message_with_its_type_byte_and_a_reference():
    assert is_fetch(REQUEST) and requested_bytes(REQUEST) == 4
    others = [None, NOT_KEPT, User(b"\x41" + REFERENCE), User(REQUEST.payload[:-1]), User(REQUEST.payload + b"x")]
    assert [message for message in others if is_fetch(message)] == []


def test_a_blob_is_served_for_ten_minutes_after_it_was_last_kept():
    bench = SerfBench(now=0.0)
    keep(bench, b"once", b"twice")
    bench.run_until(50.0)
    keep(bench, b"twice")
    for now, expected in ((599.9, [b"once", b"twice"]), (600.0, [b"twice"]), (649.9, [b"twice"]), (650.0, [])):
        bench.run_until(now)
        assert served(bench, b"once", b"twice") == expected


@pytest.mark.parametrize(("limit", "value"), [("KEPT_MAX", 3), ("KEPT_BYTES_MAX", 6)])
def test_beyond_a_limit_the_blob_that_was_kept_longest_ago_is_dropped(monkeypatch, limit, value):
    monkeypatch.setattr(blobs, limit, value)
    bench = SerfBench()
    keep(bench, b"aa", b"bb", b"cc", b"aa")
    assert served(bench, b"aa", b"bb", b"cc") == [b"aa", b"bb", b"cc"]
    keep(bench, b"d")
    assert served(bench, b"aa", b"bb", b"cc", b"d") == [b"aa", b"cc", b"d"]


def test_a_large_blob_displaces_several_and_their_timers(monkeypatch):
    monkeypatch.setattr(blobs, "KEPT_BYTES_MAX", 6)
    bench = SerfBench(now=0.0)
    keep(bench, b"aa", b"bb")
    bench.run_until(50.0)
    keep(bench, b"large")
    assert served(bench, b"aa", b"bb", b"large") == [b"large"] and bench.serf.next_deadline() == 650.0


@pytest.mark.parametrize(
    ("outcome", "expected"),
    [
        (User(b"blob"), b"blob"),
        (User(b"blub"), FetchFailure("the data that arrived does not match its checksum")),
        (NOT_KEPT, FetchFailure(GONE, is_final=True)),
        (Err("busy"), FetchFailure("TCP port 7946: remote error: busy")),
        (
            ExchangeFailure(FailureKind.REFUSED),
            FetchFailure("its TCP port 7946 refuses connections (a firewall, or the daemon is not running)"),
        ),
        (
            ExchangeFailure(FailureKind.CONNECT_TIMEOUT),
            FetchFailure("connecting to its TCP port 7946 timed out (probably a firewall)"),
        ),
        (
            ExchangeFailure(FailureKind.CONNECT_ERROR, "no route to host"),
            FetchFailure("cannot connect to its TCP port 7946: no route to host"),
        ),
        (ExchangeFailure(FailureKind.READ_TIMEOUT), FetchFailure("the transfer from its TCP port 7946 timed out")),
    ],
)
def test_a_fetch_goes_to_the_members_address_and_ends_with_the_blob_or_a_reason(outcome, expected):
    bench = FetchBench()
    results = fetch(bench, "bea")
    (exchange,) = bench.fetches()
    assert exchange == OpenExchange(1, BEA, encode_user(REQUEST.payload), 107.0, "fetch", user_bytes=4)
    bench.finish(exchange, outcome)
    assert results == [expected]


def test_no_connection_is_made_to_this_node_or_a_member_that_is_not_alive_or_for_a_blob_that_is_here():
    bench = FetchBench()
    bench.member_joins("cal")
    bench.member_goes_down("cal")
    assert fetch(bench, "me") == [FetchFailure(GONE, is_final=True)]
    assert fetch(bench, "cal") == fetch(bench, "unknown") == [FetchFailure("that member is not alive")]
    keep(bench, b"blob")
    assert fetch(bench, "me") == fetch(bench, "bea") == fetch(bench, "cal") == [b"blob"]
    assert bench.fetches() == []


def test_a_reference_is_the_size_in_four_big_endian_bytes_and_the_sha_256():
    assert reference_to(bytes(258)) == b"\x00\x00\x01\x02" + sha256(bytes(258)).digest()


def test_a_suspect_member_is_still_asked():
    bench = FetchBench()
    bench.member("bea").set_state(SUSPECT, bench.now, "")
    assert fetch(bench, "bea") == [] and [exchange.to for exchange in bench.fetches()] == [BEA]
