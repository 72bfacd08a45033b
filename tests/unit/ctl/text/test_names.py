"""Lists of names for messages: unchanged in a pipe, and folded and bounded on a terminal."""

from __future__ import annotations

from random import Random

import pytest

from gossipd.ctl.text import names as name_lists
from gossipd.ctl.text.names import describe_names, fold_names, name_lines
from gossipd.model.ranges import expand, fold, fold_within
from gossipd.text import display_width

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
    lines, omitted = name_lines(names, columns, 3)
    assert 1 <= len(lines) <= 3 and max(map(display_width, lines)) <= columns
    shown = [name for line in lines for piece in line.split(", ") for name in expand(piece)]
    assert len(shown) + omitted == count
    for name in shown:
        middle = name.replace("...", "…").strip("…")
        assert name in names if middle == name else any(middle in full for full in names)


@pytest.mark.parametrize("scheme", SCHEMES)
@pytest.mark.parametrize("width", [1, 20, 60])
def test_divided_ranges_stand_for_exactly_the_names(scheme, width):
    names = SCHEMES[scheme](120, Random(1))
    ranges = fold_within(names, width)
    assert sorted(name for text, _ in ranges for name in expand(text)) == sorted(names)
    assert all(len(expand(text)) == count for text, count in ranges)


def test_names_that_fit_are_written_as_fold_writes_them():
    names = ["web1", "web2", "web3", "db1"]
    assert name_lines(names, 80, 1) == ([fold(names)], 0)


def test_a_long_bracket_list_becomes_several_ranges():
    names = [f"web{number}" for number in range(1, 20, 2)]
    assert name_lines(names, 18, 5) == (["web[1,3,5,7,9,11]", "web[13,15,17,19]"], 0)


def test_the_largest_ranges_are_kept():
    names = ["alpha", "beta", "gamma", *(f"web{number}" for number in range(100))]
    assert fold_names(names, 16, 1) == "web[0-99], alpha and 2 more"


def test_a_shared_domain_is_written_once_if_the_names_do_not_fit_otherwise():
    names = [f"ip-10-0-{number}-{number}{DOMAIN}" for number in range(1, 7)]
    lines, omitted = name_lines(names, 76, 2)
    assert omitted == 0 and lines[0].startswith(f"ip-10-0-1-1{DOMAIN}, ip-10-0-2-2") and DOMAIN not in lines[1]
    assert name_lines(names, 76, 6) == (names, 0)


def test_each_of_several_domains_is_named():
    names = [f"{host}.{zone}.example.org" for host in ("ada", "bea", "cyd", "dot") for zone in ("east", "west")]
    text = fold_names(names, 40, 2).replace("...", "…")
    assert text == "ada.east.example.org, bea…, cyd…, dot…, ada.west.example.org, bea…, cyd…, dot…"


def test_a_name_that_is_wider_than_the_lines_is_not_cut_and_uses_up_their_rows():
    assert name_lines(["a" * 255, "b" * 255], 80, 3) == (["a" * 255], 1)


def test_names_lose_their_domain_if_they_are_wider_than_the_lines():
    names = scattered(300, Random(1))
    assert max(map(display_width, name_lines(names, 30, 1)[0])) <= 30
    lines, omitted = name_lines(names, 30, None)
    assert omitted == 0 and sorted(name for line in lines for name in expand(line)) == sorted(names)


def test_no_names_and_no_room():
    assert name_lines([], 80, 3) == ([], 0)
    assert name_lines(["web1"], 80, 0) == ([], 1)
    assert name_lines(["web1"], 0, 1) == (["web1"], 0)


def test_control_characters_are_escaped():
    assert name_lines(["a\x1b[2J"], 80, 1) == (["a\\x1b\\[2J"], 0)
    assert describe_names(["a\x1b"]) == "a\\x1b"


def test_a_message_in_a_pipe_lists_every_name():
    names = [f"web{number}" for number in range(300)]
    assert describe_names(names) == ", ".join(names)
    assert describe_names(names, "as before") == "as before"


def test_a_message_on_a_terminal_folds_all_but_short_lists(monkeypatch):
    monkeypatch.setattr(name_lists, "terminal_size", lambda stream: (80, 24))
    assert describe_names(["web1", "web2", "web3"]) == "web1, web2, web3"
    assert describe_names([f"web{number}" for number in range(300)]) == "web[0-299]"
    assert describe_names(SCHEMES["random"](300, Random(1))).endswith(" and 294 more")
