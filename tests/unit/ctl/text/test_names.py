"""Lists of names for messages: complete in a pipe, and folded and bounded on a terminal."""

from __future__ import annotations

import sys
from random import Random

import pytest

from gossipd.base.text import display_width
from gossipd.ctl.text.names import names_in_lines, names_in_sentence
from gossipd.model.ranges import expand, fold, fold_within

DOMAIN = ".eu-central-1.compute.internal"


def scattered(count, rng):
    return [f"ip-10-0-{number // 250}-{number % 250}{DOMAIN}" for number in rng.sample(range(16_000), count)]


SCHEMES = {
    "numbered": lambda count, rng: [f"web{number}" for number in rng.sample(range(2 * count), count)],
    "grid": lambda count, rng: [f"r{2 * (number // 30)}-n{3 * (number % 30):03}" for number in range(count)],
    "scattered": scattered,
    "random": lambda count, rng: [f"i-{rng.getrandbits(68):017x}" for _ in range(count)],
    "pods": lambda count, rng: [f"gke-shop-default-pool-{rng.getrandbits(40):010x}" for _ in range(count)],
    "wide": lambda count, rng: [f"東京[a,b]{3 * number}" for number in range(count)],
    "mixed": lambda count, rng: scattered(count // 2, rng) + [f"db{2 * n}" for n in range(count - count // 2)],
}


@pytest.mark.parametrize("scheme", SCHEMES)
@pytest.mark.parametrize("columns", [50, 80, 160])
@pytest.mark.parametrize("count", [1, 15, 300])
def test_lines_fit_and_account_for_every_name(scheme, columns, count):
    names = SCHEMES[scheme](count, Random(1))
    lines, omitted = names_in_lines(names, columns, 3)
    ranges = [line.partition("and ")[0].strip() for line in lines]
    shown = [name for text in ranges if text for name in expand(text)]
    assert 1 <= len(list(filter(None, ranges))) <= 3 and max(map(display_width, lines)) <= columns
    assert len(shown) + omitted == count and set(shown) <= set(names)


@pytest.mark.parametrize("scheme", SCHEMES)
@pytest.mark.parametrize("width", [1, 20, 60])
def test_divided_ranges_stand_for_exactly_the_names(scheme, width):
    names = SCHEMES[scheme](120, Random(1))
    ranges = fold_within(names, width)
    assert sorted(name for text, _ in ranges for name in expand(text)) == sorted(names)
    assert all(len(expand(text)) == count for text, count in ranges)


def test_names_that_fit_are_written_as_fold_writes_them():
    names = ["web1", "web2", "web3", "db1"]
    assert names_in_lines(names, 80, 1) == ([fold(names)], 0)


def test_a_long_bracket_list_becomes_several_ranges():
    names = [f"web{number}" for number in range(1, 20, 2)]
    assert names_in_lines(names, 18, 5) == (["web[1,3,5,7,9,11]", "web[13,15,17,19]"], 0)


def test_the_largest_ranges_are_kept():
    names = ["alpha", "beta", "gamma", *(f"web{number}" for number in range(100))]
    assert names_in_sentence(names, 16) == "web[0-99], alpha and 2 more"


@pytest.mark.parametrize(
    ("columns", "lines"),
    [
        (35, ["ok  w[1-3]-and-more,alpha,beta", "    gamma-is-a-long-name", "    and 1 more; see"]),
        (25, ["ok  w[1-3]-and-more,alpha", "    beta and 2 more; see"]),
        (30, ["ok  w[1-3]-and-more,alpha,beta", "    gamma-is-a-long-name", "    and 1 more; see"]),
        (40, ["ok  w[1-3]-and-more,alpha,beta", "    gamma-is-a-long-name and 1 more; see"]),
        (20, ["ok  w[1-3]-and-more", "    alpha,beta", "    and 2 more; see"]),
    ],
)
def test_lines_are_aligned_after_the_prefix_and_say_what_is_left_out(columns, lines):
    names = ["alpha", "beta", "gamma-is-a-long-name", "w1-and-more", "w2-and-more", "w3-and-more", "z" * 30]
    assert names_in_lines(names, columns, 2, prefix="ok  ", remark="; see")[0] == lines


def test_a_name_that_is_wider_than_the_lines_is_not_cut_and_uses_up_their_rows():
    assert names_in_lines(["a" * 255, "b" * 255], 80, 3) == (["a" * 255, "and 1 more"], 1)


def test_no_names_and_no_room():
    assert names_in_lines([], 80, 3) == ([], 0)
    assert names_in_lines(["web1"], 80, 0) == (["and 1 more"], 1)
    assert names_in_lines(["web1"], 0, 1) == (["web1"], 0)


def test_control_characters_are_escaped():
    assert names_in_lines(["a\x1b[2J"], 80, 1) == (["a\\x1b\\[2J"], 0)
    assert names_in_sentence(["a\x1b"]) == "a\\x1b"
    assert names_in_lines(["a\x1b", "b\x1b"], 11) == (["a\\x1b,b\\x1b"], 0)
    assert names_in_lines(["a\x1b", "b\x1b"], 10) == (["a\\x1b", "b\\x1b"], 0)
    assert names_in_sentence([f"\x1b{number}" for number in range(11)]) == "\\x1b[0-10]"


def test_up_to_ten_names_are_spelled_out_in_order_and_once():
    names = [f"web{number}" for number in range(1, 11)]
    assert names_in_sentence([*names, *names][::-1]) == ", ".join(names)
    assert names_in_sentence([*names, "db"]) == "db,web[1-10]"
    assert names_in_sentence([]) == ""


def test_names_that_exceed_a_width_become_ranges():
    assert [names_in_sentence(["web1", "web2"], width) for width in (10, 9)] == ["web1, web2", "web[1-2]"]


def test_a_sentence_is_complete_in_a_pipe_and_has_two_lines_on_a_terminal(terminal, monkeypatch):
    names = [letter * 7 for letter in "abcdefghijkl"]
    terminal(20, 24)
    assert names_in_sentence(names) == ",".join(names)
    monkeypatch.setattr(sys, "stderr", sys.stdout)
    assert names_in_sentence(names) == ", ".join(names[:4]) + " and 8 more"
    terminal(19, 24)
    assert names_in_sentence(names) == ", ".join(names[:2]) + " and 10 more"
