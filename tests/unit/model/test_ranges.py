"""Folding names into ranges, and expanding them."""

from __future__ import annotations

import random
from time import process_time

import pytest

from gossipd.model.ranges import (
    DIGITS_MAX,
    EXPANDED_CHARACTERS_MAX,
    NAMES_MAX,
    RangeError,
    expand,
    fold,
    fold_within,
    name_order,
)

# ClusterShell's `nodeset -f` prints the same for these names.
LIKE_CLUSTERSHELL = [
    ("web48", "web48"),
    ("web3 web1 web2 web5 db1 web", "db1,web,web[1-3,5]"),
    ("web9 web10", "web[9-10]"),
    ("web08 web09 web10", "web[08-10]"),
    ("web1 web2 web01 web02", "web[1-2,01-02]"),
    ("web9 web09 web10", "web[9,09-10]"),
    ("web099 web100", "web[099-100]"),
    ("web0 web00 web1", "web[0-1,00]"),
    ("r1n1 r1n2 r2n1 r2n2 r3n1", "r[1-2]n[1-2],r3n1"),
    ("1 2 3", "[1-3]"),
    (
        "ip-10-0-12-142.eu-central-1.compute.internal ip-10-0-12-143.eu-central-1.compute.internal",
        "ip-10-0-12-[142-143].eu-central-1.compute.internal",
    ),
    (f"n{2**70} n{2**70 + 1}", f"n[{2**70}-{2**70 + 1}]"),
]


@pytest.mark.parametrize(("names", "folded"), LIKE_CLUSTERSHELL)
def test_names_fold_as_in_clustershell(names, folded):
    assert fold(names.split()) == folded
    assert sorted(expand(folded)) == sorted(names.split())


def test_brackets_commas_and_backslashes_in_names_are_escaped():
    assert fold(["a,b", "c[1]", "c[2]", "d\\"]) == r"a\,b,c\[[1-2]\],d\\"
    assert expand(r"a\b") == ["a\\b"]
    assert expand("a\\") == ["a\\"]


def test_only_ascii_digits_of_a_usable_length_are_numbers():
    assert fold(["n\u0661", "n\u0662", "n\u00b2"]) == "n\u00b2,n\u0661,n\u0662"
    long = ["1" * DIGITS_MAX + last for last in "12"]
    assert fold(long) == ",".join(long)
    longest = [name[1:] for name in long]
    assert fold(longest) == f"[{longest[0]}-{longest[1]}]"
    assert expand(fold(longest)) == longest


def test_expanding_keeps_the_written_order_and_takes_steps():
    assert expand("web[5,1-5/2],db1,web1[0-1]") == ["web5", "web1", "web3", "db1", "web10", "web11"]


def test_spaces_around_a_span_are_ignored_and_its_ends_may_be_equal():
    assert expand("web[ 3-3 , 08-12/4]") == ["web3", "web08", "web12"]


def test_larger_ranges_come_first_and_numbered_names_before_others_with_the_same_start():
    assert fold(["web-a", "web1", "r1n9", "r2n1", "r2n2"]) == "r2n[1-2],r1n9,web1,web-a"


def test_names_are_ordered_by_their_numbers():
    assert sorted(["web10", "web9", "db2", "web"], key=name_order) == ["db2", "web", "web9", "web10"]
    assert name_order("web1-fra") < name_order("web2-ams") < name_order("web3-fra")
    assert name_order("pool1-ab3x") < name_order("pool1-k2mm") < name_order("pool2-ab4x")


@pytest.mark.parametrize("seed", range(1, 6))
def test_expanding_returns_the_names_that_were_folded(seed):
    rng = random.Random(seed)
    pieces = [*"0011299", "10", "099", "web", "-", ".", *"[],\\/ %", "\u0663", "\udcff", "9" * DIGITS_MAX]
    for _ in range(200):
        alphabet = rng.sample(pieces, rng.randint(2, 6))
        names = {"".join(rng.choices(alphabet, k=rng.randint(1, 5))) for _ in range(rng.randint(1, 60))}
        assert sorted(expand(fold(names))) == sorted(names)


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        ("web[1-3", "a [ is not closed"),
        ("web[1,db[2]", "a [ is not closed"),
        ("web1]", "a ] has no [ before it"),
        ("web[]", "the brackets are empty"),
        ("web[a-c]", "'a-c' in brackets is neither a number nor a span like 1-3"),
        ("web[1-]", "'1-' in brackets is neither a number nor a span like 1-3"),
        ("web[1,]", "'' in brackets is neither a number nor a span like 1-3"),
        ("web[1/2]", "'1/2' in brackets is neither a number nor a span like 1-3"),
        ("web[\u0661]", "'\u0661' in brackets is neither a number nor a span like 1-3"),
        ("web[3-1]", "the span 3-1 ends before it starts"),
        ("web[1-03]", "the ends of the span 1-03 are padded to different lengths"),
        ("web[01-100]", "the ends of the span 01-100 are padded to different lengths"),
        ("web[1-3/0]", "the span 1-3/0 has a step of 0"),
        ("web1,", "a name is empty"),
        ("", "a name is empty"),
        pytest.param(f"web[{'1' * 5000}]", f"a number in brackets has more than {DIGITS_MAX} digits", id="digits"),
        (f"web[0-{NAMES_MAX}]", f"it stands for more than {NAMES_MAX} names"),
        (f"web[1-{NAMES_MAX}],db", f"it stands for more than {NAMES_MAX} names"),
        (f"web[1-{10**30}]", f"it stands for more than {NAMES_MAX} names"),
        ("[1-999].[1-999].[1-999].[1-999]", f"it stands for more than {NAMES_MAX} names"),
        pytest.param(
            f"[1-{NAMES_MAX}]{'x' * 300}",
            f"its names have more than {EXPANDED_CHARACTERS_MAX} characters in all",
            id="characters",
        ),
        pytest.param(
            f"[1-{NAMES_MAX - 1},{'1' * DIGITS_MAX}]{'x' * 200}",
            f"its names have more than {EXPANDED_CHARACTERS_MAX} characters in all",
            id="characters in brackets",
        ),
    ],
)
def test_a_malformed_or_huge_range_is_refused_with_the_cause(text, cause):
    with pytest.raises(RangeError) as caught:
        expand(text)
    assert str(caught.value) == cause


def test_a_range_may_reach_the_limit():
    assert len(expand(f"web[1-{NAMES_MAX}]")) == NAMES_MAX


def test_ten_thousand_irregular_names_need_no_quadratic_time():
    numbers = random.Random(1).sample(range(65536), 10_000)
    names = [f"ip-10-0-{number >> 8}-{number & 255}.eu-central-1.compute.internal" for number in numbers]
    started = process_time()
    assert sorted(expand(fold(names))) == sorted(names)
    assert process_time() - started < 3


@pytest.mark.parametrize(
    ("text", "width", "ranges"),
    [
        ("n[1,3,5,7]", 10, [("n[1,3,5,7]", 4)]),
        ("n[1,3,5,7]", 8, [("n[1,3,5]", 3), ("n7", 1)]),
        ("n[1,3,5,7]", 7, [("n[1,3]", 2), ("n[5,7]", 2)]),
        ("n[1-2]", 5, [("n1", 1), ("n2", 1)]),
        ("r[1-2]n[1,3,5]", 12, [("r[1-2]n[1,3]", 4), ("r[1-2]n5", 2)]),
        ("n12345-[1,3]", 8, [("n12345-1", 1), ("n12345-3", 1)]),
        ("longname[1,3]", 7, [("longname[1,3]", 2)]),
    ],
)
def test_a_range_is_divided_to_fit_a_width(text, width, ranges):
    assert fold_within(expand(text), width) == ranges


def test_the_caller_measures_the_width():
    assert fold_within(expand("n[1,3,5,7]"), 18, lambda text: 2 * len(text)) == [("n[1,3,5]", 3), ("n7", 1)]
