"""Escaping, the width of text on a terminal, and counts."""

from __future__ import annotations

import pytest

from gossipd.base.text import display_width, pluralize, printable


@pytest.mark.parametrize(
    ("text", "escaped"),
    [
        ("é\n\x9b", r"é\x0a\x9b"),
        ("\udc80\udcff", r"\x80\xff"),
        ("\udc7f\udd00", r"\udc7f\udd00"),
        ("\u0600\uffff", r"\u0600\uffff"),
        ("\U000110bd", r"\U000110bd"),
    ],
    ids=ascii,
)
def test_an_invalid_byte_or_an_unprintable_character_gets_its_shortest_escape(text, escaped):
    assert printable(text) == escaped


def test_wide_characters_take_two_columns_and_combining_ones_none():
    assert [display_width(text) for text in ("ab", "é", "e\u0301", "中", "\uff21", "\uff71")] == [2, 1, 1, 2, 2, 1]


def test_only_a_count_of_one_takes_the_singular():
    assert [pluralize(count, "key") for count in range(3)] == ["0 keys", "1 key", "2 keys"]
