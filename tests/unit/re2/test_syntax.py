"""The corners of Go's syntax. Serf 0.8.2, built with Go 1.19, gave the expected values."""

from __future__ import annotations

import pytest

from gossipd.re2.machine import Regex
from gossipd.re2.parser import RegexError

MATCHES = [
    # An expression, values that it matches, and values that it does not match.
    (r"a\_b", ["a_b"], ["ab", r"a\_b"]),
    (r"^[\_-\`]$", ["_", "`"], ["\\", "-"]),
    (r"^\ \<\-$", [" <-"], []),
    (r"^\0\08\1234\777$", ["\0\08S4\u01ff"], []),
    (r"^\x{00000000000000041}$", ["A"], []),
    ("^(?P<n>a)(?P<n>b)(?P<1>c)$", ["abc"], ["ab"]),
    # A count with a leading zero is text.
    ("^a{01}$", ["a{01}"], ["a"]),
    ("^a{1,02}$", ["a{1,02}"], ["a", "aa"]),
    ("^{00}$", ["{00}"], [""]),
    ("^a*{01}$", ["aa{01}"], ["aa"]),
    # Flags and empty quotations are no operands, but they separate operators.
    ("^a(?i)*$", ["", "aa"], ["A"]),
    ("^ab(?)+$", ["abb"], ["abab"]),
    ("^(ab)(?s){2}$", ["abab"], ["ab", "abb"]),
    (r"^a\Q\E?$", ["", "a"], ["aa"]),
    (r"^a{2}\Q\E{3}$", ["aaaaaa"], ["aaa"]),
    ("^a+(?i)?$", ["", "aa"], ["A"]),
    (r"^\Qab\E{2}$", ["abb"], ["abab"]),
    # What is repeated zero times does not count towards the limit of 1000.
    ("^(?:(?:a{1000}){0}){1000}$", [""], ["a"]),
    ("^(?:a{2}){500}", [], ["aa"]),
    ("^(?:a{1000}){1,}", [], ["aa"]),
    ("^(?:ab){2,}$", ["abab", "ababab"], ["ab", "ababb"]),
    ("^" + "(" * 30 + "a" + ")+" * 30 + "$", ["a", "aaa"], ["", "ab"]),
    # The colon of `[:` is not also that of `:]`.
    ("^[[:]$", ["[", ":"], ["]"]),
    ("^[[:]]$", [":]"], [":"]),
    (r"^[\d-z]$", ["1", "-", "z"], ["a"]),
]
INVALID = [
    r"\C",
    r"\E",
    r"[\Qa\E]",
    r"[\b]",
    r"[a-\d]",
    r"\é",
    r"\1",
    r"\18",
    r"\x4",
    r"\x{}",
    r"\x{4_1}",
    r"\x{1000000000000041}",
    "(?<n>a)",
    "(?P<é>a)",
    "(?P=n)",
    "(?-)",
    "(?i-)",
    "(?i-s-m)",
    "(?i)*",
    "a|(?i)*",
    r"(\Q\E*)",
    "a*??",
    "a*?{2}",
    "a{100000}",
    "a{1,99999999999999999999}",
    "(?:a{2}){501}",
    "(?:(?:a{1000})*){2}",
    "(?:(?:a{1000}){0,}){2}",
    "(?:b|a{2}c){501,}",
    "a{500}(?i){3}",
    "[[:]a:]",
    "[[::]]",
    "[]",
    "[^]",
    "(\\Qa)",
]


@pytest.mark.parametrize(("pattern", "matching", "others"), MATCHES)
def test_an_expression_matches_what_it_matches_in_go(pattern, matching, others):
    assert list(filter(Regex(pattern).search, matching + others)) == matching


@pytest.mark.parametrize("pattern", INVALID)
def test_an_expression_that_is_invalid_in_go_is_refused(pattern):
    with pytest.raises(RegexError):
        Regex(pattern)


@pytest.mark.parametrize(("before", "after", "most"), [("(", ")", 999), ("(", ")*", 499), ("(b", ")", 499)])
def test_an_expression_may_have_a_thousand_levels(before, after, most):
    assert Regex(before * most + "." + after * most).search("a") is ("b" not in before)
    with pytest.raises(RegexError, match="nests too deeply"):
        Regex(before * (most + 1) + "." + after * (most + 1))


def test_a_non_capturing_group_adds_no_level():
    assert Regex("(?:" * 1020 + "a" + ")" * 1020).search("a")


@pytest.mark.parametrize(("flag", "tail", "text"), [("i", "b", "aB"), ("m", "$", "a\nb"), ("s", ".", "a\n")])
def test_a_flag_ends_with_its_group(flag, tail, text):
    assert Regex(f"(?{flag}:a{tail})").search(text)
    assert not Regex(f"(?{flag}:a){tail}").search(text)
