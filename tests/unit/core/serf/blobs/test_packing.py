"""Tests for the choice of the form in which a query fits into packets."""

from __future__ import annotations

from dataclasses import replace

import pytest

from gossipd.core.commands import StartQuery
from gossipd.core.serf.blobs.packing import Packed, body_spread_ms, pack_query
from gossipd.core.serf.messages import ACK_FLAG, QueryMessage, encode_query
from gossipd.core.serf.queries.filters import encode_filters
from gossipd.core.serf.queries.repeats import COPY_MAX_S, addressed_to
from gossipd.errors import CommandError

NAMES = [f"web-{number}" for number in range(200)]


def message(request: StartQuery) -> QueryMessage:
    filters = encode_filters(request.nodes, request.tags)
    return QueryMessage(
        1, 7, bytes([127, 0, 47, 1]), 7946, "me", request.name, request.payload, 10**9, filters, results=request.results
    )


def pack(request: StartQuery, limit: int = 1024) -> Packed:
    return pack_query(message(request), request, limit)


@pytest.mark.parametrize(
    ("request_", "limit", "has_body", "is_split"),
    [
        (StartQuery("q", b"p", ["a", "b"], results=True), 1024, False, False),
        (StartQuery("q", bytes(1024), results=True), 1024, True, False),
        (StartQuery("q", bytes(1024), ["a", "b"], results=True), 1024, True, False),
        (StartQuery("q", signature=b"s", results=True), 1024, True, False),
        (StartQuery("q", b"p", NAMES, results=True), 1024, False, True),
        (StartQuery("q", b"p", NAMES, early=True), 1024, False, True),
        (StartQuery("q", bytes(1024), NAMES, results=True), 1024, True, True),
        (StartQuery("q", bytes(64_000), results=True), 100_000, True, False),
        (StartQuery("q", bytes(64_000)), 100_000, False, False),
        (StartQuery("q", bytes(999_999), signature=b"s", results=True), 1024, True, False),
    ],
)
def test_a_query_gets_a_body_or_is_split_only_if_it_has_to(request_, limit, has_body, is_split):
    packed = pack(request_, limit)
    assert (bool(packed.query.body), packed.is_split) == (has_body, is_split)
    assert packed.query.payload == (None if has_body else request_.payload)
    assert packed.query.flags == (ACK_FLAG if has_body or is_split else 0)


@pytest.mark.parametrize(
    ("request_", "complaint"),
    [
        (StartQuery("q", signature=b"s"), "a signed query must ask for results"),
        (StartQuery("_serf_ping", signature=b"s", results=True), "cannot be an internal query"),
        (StartQuery("_serf_ping", bytes(1024), results=True), "limit of 1024 bytes"),
        (StartQuery("q", bytes(1024), early=True), "limit of 1024 bytes"),
        (StartQuery("q", nodes=NAMES), "limit of 1024 bytes"),
        (StartQuery("q", bytes(1_000_000), signature=b"s", results=True), "limit of 1000000 bytes"),
    ],
)
def test_a_query_without_a_permitted_form_is_rejected(request_, complaint):
    with pytest.raises(CommandError, match=complaint):
        pack(request_)


def test_whatever_serf_can_send_stays_as_it_is_although_it_asks_for_results():
    request = StartQuery("q", bytes(500), results=True)
    size = len(encode_query(message(replace(request, results=False))))
    assert pack(request, size) == Packed(message(request))
    assert pack(request, size - 1).query.body


def test_the_last_packet_for_the_longest_name_of_a_split_query_must_fit():
    longest = 20 * "é"  # In bytes, not in characters.
    request = StartQuery("q", b"p", [*NAMES, longest, 30 * "e"], {"role": "web"}, early=True)
    shared = replace(message(request), filters=encode_filters([], {"role": "web"}), flags=ACK_FLAG)
    size = len(encode_query(addressed_to(shared, longest, COPY_MAX_S)))
    assert pack(request, size) == Packed(shared, is_split=True)
    with pytest.raises(CommandError) as refused:
        pack(request, size - 1)
    assert refused.value.detail == f"{size} bytes"


@pytest.mark.parametrize(
    ("recipients", "timeout_s", "expected_ms"),
    [(0, 0.0, 0), (1, 0.0, 0), (2, 0.0, 10), (101, 0.0, 1000), (101, 3.0, 1000), (101, 0.5, 250)],
)
def test_the_spread_is_the_time_to_serve_the_other_recipients_but_at_most_half_the_timeout(
    recipients, timeout_s, expected_ms
):
    request = StartQuery("q", bytes(150_000), signature=bytes(50_000), timeout_s=timeout_s)
    assert body_spread_ms(request, recipients) == expected_ms


def test_a_query_with_a_body_leaves_room_for_the_longest_spread():
    assert pack(StartQuery("q", signature=b"s", results=True)).query.body_spread_ms == 0xFFFFFFFF
