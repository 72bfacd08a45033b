"""Filters of a query: node names and regular expressions for tags."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from gossipd.core.wire.codec import pack, take_str, unpack_map
from gossipd.errors import WireError
from gossipd.re2.machine import Regex, Work
from gossipd.re2.parser import RegexError
from gossipd.text import to_text

NODES = b"\x00"
TAG = b"\x01"
NAMES_MAX = 4096  # in one node filter
TAG_FILTERS_MAX = 8  # in a received query: more never match
PATTERN_CHARS_MAX = 1024  # of each of these: by default a whole query has at most 1024 bytes
PROGRAM_MAX = 2100  # instructions of each: a dozen is usual, `x{0,1000}` needs 2001
WORK_MAX = 20_000
"""Steps (see re2/machine.py) for all expressions of a query: 5 to 20 ms."""


def encode_filters(nodes: Iterable[str], tags: Mapping[str, str]) -> list[bytes] | None:
    """One filter for all names, then one for each tag; None without any."""
    names = list(nodes)
    filters = [NODES + pack(names)] if names else []
    filters += [TAG + pack({"Expr": expression, "Tag": tag}) for tag, expression in sorted(tags.items())]
    return filters or None


class Filters:
    """Matches nodes that pass all filters. An invalid filter matches none; nothing raises.

    An expression is compiled when those before it have matched.
    """

    def __init__(self, filters: Iterable[bytes] | None, work_max: int = WORK_MAX) -> None:
        """`work_max`: steps for all expressions and all calls of `match`."""
        self._work_max, self._work = work_max, Work(work_max)
        self.uncertain = False  # a filter was refused that other nodes may accept: nobody matches
        self._names: list[dict[str, None]] = []
        self._tags: list[tuple[str, str]] = []  # tag, expression
        self._compiled: list[Regex] = []  # the first of these expressions
        for one in filters or ():
            try:
                self._add(one)
            except (WireError, RegexError):
                self.uncertain = True
                return

    def match(self, name: str, tags: Mapping[str, str]) -> bool:
        """Expressions match anywhere in a tag's value; a missing tag has the value ""."""
        if self.uncertain or not all(name in names for names in self._names):
            return False
        try:
            return all(self._expression(at).search(tags.get(tag, "")) for at, (tag, _) in enumerate(self._tags))
        except RegexError:
            self.uncertain = True
            return False

    @property
    def has_expressions(self) -> bool:
        return bool(self._tags)

    @property
    def work_done(self) -> int:
        """Steps so far."""
        return self._work_max - self._work.left

    def _expression(self, at: int) -> Regex:
        if at == len(self._compiled):
            self._compiled.append(Regex(self._tags[at][1], self._work, PROGRAM_MAX))
        return self._compiled[at]

    def _add(self, one: bytes) -> None:
        kind, body = one[:1], one[1:]
        if kind == NODES:
            self._names.append(_names(body))
            return
        if kind != TAG or len(self._tags) == TAG_FILTERS_MAX:
            raise RegexError("not a filter that we take")
        fields = unpack_map(body)
        pattern = take_str(fields, b"Expr")
        if len(pattern) > PATTERN_CHARS_MAX:
            raise RegexError("expression too long")
        self._tags.append((take_str(fields, b"Tag"), pattern))


def _names(body: bytes) -> dict[str, None]:
    values = unpack_map(b"\x81\xa1v" + body, (), NAMES_MAX)[b"v"]
    if not isinstance(values, list) or not all(isinstance(name, bytes) for name in values):
        raise RegexError("not a list of names")
    return {to_text(name): None for name in values}
