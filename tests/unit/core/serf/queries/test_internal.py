"""Tests for recognizing the queries and the settings with which keys could leak."""

from __future__ import annotations

import pytest

from gossipd.core.serf.messages import QueryMessage
from gossipd.core.serf.queries.internal import may_carry_keys, sends_plaintext
from gossipd.core.serf.queries.keys import QUERY_BY_ACTION
from gossipd.core.swim.config import SwimConfig


def test_only_the_internal_key_queries_carry_keys():
    names = [*QUERY_BY_ACTION.values(), "_serf_ping", "_serf_conflict", "rotate-key", "list-keys"]
    queries = [QueryMessage(1, 7, bytes(4), 7946, "bea", name, None, 0) for name in names]
    assert [query.name for query in queries if may_carry_keys(query)] == list(QUERY_BY_ACTION.values())


@pytest.mark.parametrize(
    ("keys", "verify_outgoing", "expected"),
    [((bytes(16),), False, True), ((bytes(16),), True, False), ((), False, False), ((), True, False)],
)
def test_plaintext_matters_only_on_a_node_that_has_keys(keys, verify_outgoing, expected):
    config = SwimConfig(name="me", addr=bytes([127, 0, 47, 1]), keys=keys, verify_outgoing=verify_outgoing)
    assert sends_plaintext(config) is expected
