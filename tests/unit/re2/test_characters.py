"""Character classes and case folding. Serf 0.8.2, built with Go 1.19, gave the values in MATCHES."""

from __future__ import annotations

import json
import string
from hashlib import sha256

import pytest

from gossipd.re2.machine import Regex
from gossipd.re2.parser import RegexError
from gossipd.re2.unicode_tables import CATEGORIES, FOLDS, SCRIPTS

MATCHES = [
    # An expression, characters that it matches, and characters that it does not match.
    (r"\p{Greek}", "αΩ", "aµя"),
    (r"\P{Greek}", "aµ", "α"),
    (r"\p{^Greek}", "a", "α"),
    (r"\P{^Greek}", "α", "a"),
    (r"[\p{Han}\p{Cyrillic}]", "中я", "あa"),
    (r"[^\p{Latin}\d]", "α_", "aé1"),
    (r"\p{Common}", "1 \ufffd\udcff", "a\u0378"),
    (r"\p{SignWriting}|\p{Old_Italic}", "\U0001d800\U00010300", "a"),
    (r"\p{Any}", "\0\n\u0378\U0010ffff", ""),
    (r"\P{Any}", "", "\0a\U0010ffff"),
    (r"\pL", "AZazǅ中", "@[`{"),
    # A code point without a character is in no category.
    (r"\pC", "\0\u00ad\ue000", "\u0378\U0010ffff"),
    # The version of Unicode is 13, whichever Python has.
    (r"\p{Yezidi}", "\U00010e80", "a"),
    (r"\pL", "\u2c2e", "\u2c2f"),
    (r"\p{Mn}", "\u1734", ""),
    (r"\p{Han}", "", "\U00016fe2\U00016fe3"),
    ("(?i)\u2c2f", "\u2c2f", "\u2c5f"),
    # Simple case folding.
    ("(?i)k", "kK\u212a", ""),
    ("(?i)\u212a", "kK\u212a", ""),
    ("(?i)ſ", "sSſ", "ß"),
    ("(?i)i", "iI", "ıİ"),
    ("(?i)ı", "ı", "iIİ"),
    ("(?i)ẞ", "ßẞ", "s"),
    ("(?i)ς", "σςΣ", ""),
    ("(?i)ϑ", "θϑΘϴ", ""),
    ("(?i)ǅ", "Ǆǅǆ", ""),
    ("(?i)ᾈ", "ᾀᾈ", "ἀ"),
    # A class is folded first, and negated then.
    ("(?i)[^k]", "a", "kK\u212a"),
    (r"(?i)\W", "ı-", "ſ\u212a"),
    ("(?i)[[:^lower:]]", "1ı", "aAſ"),
    (r"(?i)\P{Lu}", "1", "aA"),
    (r"(?i)\p{Greek}", "µ\u0345", "m"),
]


@pytest.mark.parametrize(("pattern", "matching", "others"), MATCHES)
def test_a_class_has_the_characters_that_it_has_in_go(pattern, matching, others):
    assert "".join(filter(Regex(pattern).search, matching + others)) == matching


@pytest.mark.parametrize("name", ["", "^", "^^L", "greek", "Grek", "Signwriting", "Cn", "LC", "Unknown", "Toto"])
def test_a_name_that_go_does_not_know_is_refused(name):
    with pytest.raises(RegexError, match="unknown character class"):
        Regex(rf"\p{{{name}}}")


def test_the_tables_are_those_that_make_tables_generates():
    """Unicode 13 never changes, so neither does this digest. If the test fails, generate the tables again."""
    words = {name: table.split() for name, table in {**CATEGORIES, **SCRIPTS, "folds": FOLDS}.items()}
    assert sha256(json.dumps(words, sort_keys=True).encode()).hexdigest()[:16] == "2dbcace2969ca111"


ASCII = "".join(map(chr, range(128)))
ALNUM = string.ascii_letters + string.digits


@pytest.mark.parametrize(
    ("pattern", "characters"),
    {
        "[[:alnum:]]": ALNUM,
        "[[:alpha:]]": string.ascii_letters,
        "[[:ascii:]]": ASCII,
        "[[:blank:]]": " \t",
        "[[:cntrl:]]": ASCII[:32] + "\x7f",
        "[[:digit:]]": string.digits,
        "[[:graph:]]": ALNUM + string.punctuation,
        "[[:lower:]]": string.ascii_lowercase,
        "[[:print:]]": ALNUM + string.punctuation + " ",
        "[[:punct:]]": string.punctuation,
        "[[:space:]]": string.whitespace,
        "[[:upper:]]": string.ascii_uppercase,
        "[[:word:]]": ALNUM + "_",
        "[[:xdigit:]]": string.hexdigits,
        r"\d": string.digits,
        r"\s": " \t\n\f\r",
        r"\w": ALNUM + "_",
        r"\b": ALNUM + "_",
    }.items(),
    ids=lambda text: ascii(text[:12]),
)
def test_an_ascii_class_has_exactly_its_characters(pattern, characters):
    assert set(filter(Regex(pattern).search, ASCII + "\x80é٣")) == set(characters)
