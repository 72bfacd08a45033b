"""Generated expressions are valid and match exactly where they do for a real Serf agent, live.

The agent has the values as its tags, and receives one query for each value, with the expression as its filter. Unlike
a request for members, a query does not put anchors around an expression. The agent streams the queries that pass their
filter in order, so nothing waits for a timeout.
"""

from __future__ import annotations

from collections.abc import Iterator
from random import Random

import pytest

from gossipd.re2.machine import Regex
from gossipd.re2.parser import RegexError
from tests.support.processes import Lab
from tests.support.rpc import Connection, ask
from tests.support.slow import sized

pytestmark = pytest.mark.slow

EXPRESSIONS = 600  # for each seed
VALUES = 8  # for each expression
VALUE_CHARS_MAX = 10  # all values together must fit into the 512 bytes that tags may have
STREAM, OTHER = 1, 2  # sequence numbers

# Letters with unusual case folding, and characters that are new or different after Unicode 13.
CHARACTERS = [
    *"aabbABkKsSiIzE019__--  .,:{}[]^$\\\n\n\t\v\r\0\x7f",
    *"éÉßẞÿŸµΜμσςΣθϑϴıİſǅǄǆяЯ中あ٣€😀",
    *"\u212a\u2126\u0345\u1fbe\u0301\u00a0\u0378\ue000\ufffd\u1734\u2c2f\u2c5f\U00016fe2\U0010ffff",
]
NOT_UTF8 = [raw.decode("utf-8", "surrogateescape") for raw in (b"\xff", b"\xc0\x80", b"\xe2\x82", b"\xed\xa0\x80")]
PROPERTIES = """Any L Lu Ll Lt Lm Lo M Mn Mc N Nd P Pc Pd S Sc So Z Zs C Cc Co Cs Latin Greek Cyrillic Han Hiragana
    Arabic Common Inherited Glagolitic""".split()
POSIX = "alnum alpha ascii blank cntrl digit graph lower print punct space upper word xdigit".split()
ASSERTIONS = ["^", "$", r"\A", r"\z", r"\b", r"\B"]
FLAGS = ["i", "i", "i", "m", "s", "U", "", "-i", "is", "i-s", "ms-i", "ii", "i-i"]
REPEATS = [
    ("*", 0, 2),
    ("+", 1, 2),
    ("?", 0, 1),
    ("{0}", 0, 0),
    ("{1}", 1, 1),
    ("{2}", 2, 2),
    ("{0,}", 0, 2),
    ("{2,}", 2, 3),
    ("{0,2}", 0, 3),
    ("{1,3}", 0, 4),
]
"""An operator, and the range of how often a value repeats its operand."""
PIECES = [
    *"()[]{}|*+?^$.\\-,:<>=!#Pipx0178ab_é\n",
    *FLAGS,
    *ASSERTIONS,
    *NOT_UTF8,
    *r"""
    (? (?: (?i) (?) (?-) (?i-) (?P<n> (?P<1> (?P<é> (?P<> (?<n> (?P=n) (?= (?# \Q \E \Q\E \C \Z \G \e \h \N \_ \- \< \0
    \1 \8 \12 \400 \x \x4 \x41 \x{ \x{} \x{0000000000000041} \x{1000000000000041} \x{110000} \d \W \p \pL \PN \p{ \p^
    \p{^ \p{Greek} \p{greek} \p{Grek} \p{Cn} \p{LC} \p{Unknown} \p{Toto} \p{Yezidi} [: :] [:] [::] [:alpha:] [:^word:]
    [[:alpha:]] [^ [] [a- -] {0} {1} {2} {00} {01} {1,02} {,2} {2,} {2,1} {31} {33} {500} {501} {1000} {1001} {0,1000}
    {100000} {99999999999999999999} {٣} *? ??""".split(),
]


class Generator:
    """Draws expressions. The private methods return a part of one, and a text that this part is likely to match."""

    def __init__(self, seed: int) -> None:
        self._rng = Random(seed)

    def draw(self) -> tuple[str, list[str]]:
        """Return a valid or invalid expression, and values to try it on."""
        rng = self._rng
        if rng.random() < 0.25:
            expression = text = "".join(rng.choices(PIECES, k=rng.randint(1, 6)))
        else:
            expression, text = self._alternatives(rng.randint(0, 3))
            if rng.random() < 0.3:
                at = rng.randint(0, len(expression))
                expression = expression[:at] + rng.choice(PIECES) + expression[at + rng.randint(0, 1) :]
        expression = rng.choice(("", "", "(?i)")) + rng.choice(("%s", "^%s$", "^(?:%s)$")) % expression
        values = [text, text.swapcase(), *(self._changed(text) for _ in range(VALUES - 2))]
        return as_received(expression), [as_received(value[:VALUE_CHARS_MAX]) for value in values]

    def _changed(self, text: str) -> str:
        rng = self._rng
        at = rng.randint(0, len(text))
        return (
            text[:at]
            + rng.choice(rng.choice((CHARACTERS, CHARACTERS, [""], NOT_UTF8)))
            + text[at + rng.choice((0, 1, 1, VALUE_CHARS_MAX)) :]
        )

    def _alternatives(self, depth: int) -> tuple[str, str]:
        branches = [self._sequence(depth) for _ in range(self._rng.choice((1, 1, 1, 2, 3)))]
        return "|".join(expression for expression, _ in branches), self._rng.choice(branches)[1]

    def _sequence(self, depth: int) -> tuple[str, str]:
        rng = self._rng
        expression = text = ""
        for _ in range(rng.choice((0, 1, 1, 1, 2, 2, 3))):
            atom, sample = self._atom(depth)
            operator, least, most = rng.choice(REPEATS) if rng.random() < 0.3 else ("", 1, 1)
            expression += atom + operator + ("?" if operator and rng.random() < 0.2 else "")
            text += sample * rng.randint(least, most)
        return expression, text

    def _atom(self, depth: int) -> tuple[str, str]:
        rng = self._rng
        c = rng.choice(CHARACTERS)
        if depth and rng.random() < 0.3:
            inside, text = self._alternatives(depth - 1)
            return f"({rng.choice(('', '?:', '?P<n>', f'?{rng.choice(FLAGS)}:'))}{inside})", text
        match rng.randrange(12):
            case 0:
                return rng.choice(ASSERTIONS), rng.choice(("", "", "\n"))
            case 1:
                return f"(?{rng.choice(FLAGS)})", ""
            case 2:
                text = "".join(rng.choices(CHARACTERS, k=rng.randint(0, 2)))
                return rf"\Q{text}\E", text
            case 3:
                return ".", c
            case 4 | 5:
                return self._named_class(), c
            case 6 | 7:
                items = [self._class_item(c), *map(self._class_item, rng.choices(CHARACTERS, k=rng.randint(0, 2)))]
                return f"[{rng.choice(('', '', '^'))}{''.join(items)}]", c
        return self._character(c), c

    def _character(self, c: str) -> str:
        spellings = [c, c, c, rf"\x{{{ord(c):x}}}"]
        if ord(c) < 256:
            spellings += [rf"\x{ord(c):02X}", rf"\{ord(c):03o}"]
        if c.isascii() and not c.isalnum():
            spellings += ["\\" + c] * 4
        return self._rng.choice(spellings)

    def _named_class(self) -> str:
        rng = self._rng
        name = rng.choice(PROPERTIES)
        return "\\" + rng.choice(
            (
                rng.choice("dswDSW"),
                rng.choice("pP") + rng.choice((f"{{{name}}}", f"{{{name}}}", f"{{^{name}}}", rng.choice("LMNPSZC"))),
            )
        )

    def _class_item(self, c: str) -> str:
        rng = self._rng
        low, high = sorted((c, rng.choice(CHARACTERS)))
        return rng.choice(
            (
                self._character(c),
                f"{self._character(low)}-{self._character(high)}",
                self._named_class(),
                f"[:{rng.choice(('', '^'))}{rng.choice(POSIX)}:]",
            )
        )


def as_received(text: str) -> str:
    """Bytes that are not UTF-8 on their own may be UTF-8 together."""
    return text.encode("utf-8", "surrogateescape").decode("utf-8", "surrogateescape")


def by_gossipd(expression: str, values: list[str]) -> list[bool] | None:
    """Return which values match in gossipd, or None if the expression is invalid."""
    try:
        regex = Regex(expression)
    except RegexError:
        return None
    return [regex.search(value) for value in values]


def by_serf(connection: Connection, expression: str, values: list[str]) -> list[bool] | None:
    """Return which values match in Serf, or None if the expression is invalid.

    With an empty alternative before it, an expression matches every value unless it is invalid.
    """
    tags = {str(at): value for at, value in enumerate(values)}
    filters = {**{tag: {tag: expression} for tag in tags}, "valid": {"none": "|" + expression}, "end": {}}
    requests = ask("tags", {"Tags": tags}, OTHER)
    for name, wanted in filters.items():
        requests += ask("query", {"Name": name, "FilterTags": wanted, "Timeout": 1}, OTHER)
    connection.send(requests)
    passed = set()
    while "end" not in passed:
        message = connection.read()
        assert not message.get("Error"), expression
        if message.get("Event") == "query":
            passed.add(message["Name"])
    return [tag in passed for tag in tags] if "valid" in passed else None


@pytest.fixture(scope="module")
def serf() -> Iterator[Connection]:
    with Lab() as lab:
        agent = lab.serf("s1", options=["-log-level=err"])
        agent.start()
        with Connection(agent) as connection:
            connection.send(ask("stream", {"Type": "query"}, STREAM))
            assert connection.read() == {"Error": "", "Seq": STREAM}
            yield connection


@pytest.mark.parametrize("seed", sized([1], [1, 2, 3]))
def test_generated_expressions_are_valid_and_match_as_they_do_for_serf(serf, seed):
    generator = Generator(seed)
    cases = [generator.draw() for _ in range(EXPRESSIONS)]
    answers = [by_serf(serf, *case) for case in cases]
    assert [(*case, answer) for case, answer in zip(cases, answers, strict=True) if by_gossipd(*case) != answer] == []
    # The comparison means little unless each kind of answer is common.
    assert answers.count(None) > EXPRESSIONS / 10
    assert sum(len(set(answer or ())) == 2 for answer in answers) > EXPRESSIONS / 5


def test_each_ascii_character_means_the_same_after_a_backslash(serf):
    cases = [
        (form % c, [c, "\\" + c, "", "\a", "\f", "\v", "\0", "7"])
        for c in map(chr, range(128))
        for form in ("^\\%s$", "^[\\%s]$")
    ]
    assert [case for case in cases if by_gossipd(*case) != by_serf(serf, *case)] == []
