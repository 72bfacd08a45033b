from __future__ import annotations

import time

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gossipd.core.serf.queries.filters import NODES, TAG_FILTERS_MAX, Filters, encode_filters
from gossipd.core.wire.codec import pack
from tests.unit.core.serf.vectors import load

CASES = load("filters.json")["cases"]


@pytest.mark.parametrize("case", CASES, ids=lambda c: c["name"])
def test_a_query_concerns_the_same_nodes_as_in_serf(case):
    filters = Filters([bytes.fromhex(one) for one in case["filters_hex"]])
    assert filters.match(case["node_name"], case["node_tags"]) is case["match"]


def test_filters_are_encoded_as_by_serf():
    encoded = encode_filters(["web-1"], {"role": "web", "dc": "^ea"})
    theirs = next(case["filters_hex"] for case in CASES if case["name"] == "tag_and_node")
    assert sorted(encoded) == sorted(map(bytes.fromhex, theirs))
    assert encode_filters([], {}) is None


def test_an_empty_filter_passes_nobody():
    assert not Filters([b""]).match("a", {}) and Filters(None).match("a", {}) and Filters([]).match("a", {})


@pytest.mark.parametrize("expression", ["(x+x+)+y", "(.*)*(.*)*z", "(a|aa)+$", r"(?i)\pL{0,900}z", "(x{0,30}){0,30}b"])
def test_a_catastrophic_expression_stalls_nobody(expression):
    filters = encode_filters([], {f"t{number}": expression for number in range(TAG_FILTERS_MAX)})
    tags = {f"t{number}": "x" * 480 for number in range(TAG_FILTERS_MAX)}
    started = time.process_time()
    Filters(filters).match("a", tags)
    assert time.process_time() - started < 0.5


def test_no_more_is_compiled_than_is_needed_to_know():
    expensive = "((a|b|c|)?){100}"
    filters = Filters(encode_filters(["b"], {"x": expensive}))
    assert not filters.match("a", {}) and filters.work_done == 0
    filters = Filters(encode_filters([], {"a": "^web$", "x": expensive}))
    assert not filters.match("a", {"a": "db"}) and 0 < filters.work_done < 100


def test_a_program_longer_than_honest_ones_is_not_run():
    assert Filters(encode_filters([], {"a": "(x?){400}"})).match("a", {})
    assert not Filters(encode_filters([], {"a": "(x?){400}" * 3})).match("a", {})


def test_more_expressions_than_anybody_needs_pass_nobody():
    tags = {f"t{number}": ".*" for number in range(TAG_FILTERS_MAX + 1)}
    assert not Filters(encode_filters([], tags)).match("a", {})
    assert not Filters(encode_filters([], {"t": "x" * 1025 + "|."})).match("a", {"t": "y"})


def test_filters_at_the_limits_are_applied():
    assert Filters(encode_filters([], {f"t{number}": "" for number in range(8)})).match("a", {})
    assert Filters(encode_filters([], {"t": "[" + "x" * 1022 + "]"})).match("a", {"t": "x"})


@pytest.mark.parametrize("encoded", [b"\x02" + pack({"Expr": "", "Tag": "role"}), NODES + pack(["a", 1]), b"\x01\xc1"])
def test_a_filter_that_is_of_an_unknown_type_or_malformed_passes_nobody(encoded):
    filters = Filters([encoded])
    assert filters.uncertain and not filters.match("a", {})


def test_a_node_must_be_in_all_lists_of_names_so_the_shortest_bounds_the_recipients():
    filters = Filters([NODES + pack(["a", "b", "c"]), NODES + pack(["b", "d"])])
    assert list(filters.names) == ["b", "d"]
    assert [name for name in "abcd" if filters.match(name, {})] == ["b"]


@given(st.lists(st.binary(max_size=40), max_size=4))
def test_no_filter_raises(filters):
    Filters(filters).match("a", {"role": "web"})


def test_the_order_in_which_tags_were_given_does_not_show():
    assert encode_filters([], {"b": "2", "a": "1"}) == encode_filters([], {"a": "1", "b": "2"})
