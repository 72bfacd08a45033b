"""The filters that select the recipients of a query: lists of node names, and regular expressions for tags."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping

from gossipd.base.text import to_text
from gossipd.core.wire.codec import pack, take_str, unpack_map
from gossipd.errors import WireError
from gossipd.re2.machine import Regex, Work
from gossipd.re2.parser import RegexError

# The type bytes of the two kinds of filters
NODES = b"\x00"
TAG = b"\x01"

NO_NODE = NODES + pack([])  # A filter that no node passes.

# Limits for the filters of a query. A query that exceeds one of them matches no node.
NAMES_MAX = 4096  # The number of names in one node filter.
TAG_FILTERS_MAX = 8  # The number of tag filters.
PATTERN_CHARS_MAX = 1024  # The length of one expression. By default, a whole query has at most 1024 bytes.
PROGRAM_MAX = 2100  # The instructions of one compiled expression. A dozen is usual, and `x{0,1000}` needs 2001.
WORK_MAX = 20_000  # The steps for all expressions together (see re2/machine.py). They take 5 to 20 ms.


def encode_filters(nodes: Iterable[str], tags: Mapping[str, str]) -> list[bytes] | None:
    """Encode one filter for all node names and one for each tag's expression. Return None if there are no filters."""
    names = list(nodes)
    filters = [NODES + pack(names)] if names else []
    filters += [TAG + pack({"Expr": expression, "Tag": tag}) for tag, expression in sorted(tags.items())]
    return filters or None


class Filters:
    """The decoded filters of one query. A node matches if it passes all of them.

    No method raises. If a filter is invalid or exceeds a limit, no node matches, and `uncertain` becomes True because
    other nodes may accept that filter. `work_max` limits the steps for all expressions and all calls of `match`.
    """

    def __init__(self, filters: Iterable[bytes] | None, work_max: int = WORK_MAX) -> None:
        self._work_max = work_max
        self._work = Work(work_max)
        self.uncertain = False
        self._name_filters: list[dict[str, None]] = []
        self._tag_filters: list[tuple[str, str]] = []  # Pairs of tag and expression.
        self._compiled: list[Regex] = []  # The expressions that have been needed so far, in the same order.
        for encoded in filters or ():
            try:
                self._add_filter(encoded)
            except (WireError, RegexError):
                self.uncertain = True
                return

    def match(self, name: str, tags: Mapping[str, str]) -> bool:
        """Return True if a node with this name and these tags passes all filters.

        An expression may match anywhere in the tag's value. A missing tag has the value "".
        """
        if self.uncertain or not self.admits_name(name):
            return False
        try:
            return all(
                self._compiled_expression(index).search(tags.get(tag, ""))
                for index, (tag, _) in enumerate(self._tag_filters)
            )
        except RegexError:
            self.uncertain = True
            return False

    def admits_name(self, name: str) -> bool:
        """Return True if a node with this name passes the filters of names, whatever its tags."""
        return all(name in names for names in self._name_filters)

    @property
    def names(self) -> Collection[str] | None:
        """The names in the shortest filter of names, or None if there is none. No other node passes."""
        return min(self._name_filters, key=len, default=None)

    @property
    def has_expressions(self) -> bool:
        """True if there is at least one tag filter."""
        return bool(self._tag_filters)

    @property
    def work_done(self) -> int:
        """The number of steps that the expressions have taken so far."""
        return self._work_max - self._work.left

    def _compiled_expression(self, index: int) -> Regex:
        """Return the expression of a tag filter. It is compiled on first use, after all earlier ones have matched."""
        if index == len(self._compiled):
            _, expression = self._tag_filters[index]
            self._compiled.append(Regex(expression, self._work, PROGRAM_MAX))
        return self._compiled[index]

    def _add_filter(self, encoded: bytes) -> None:
        """Decode and store one filter. Raise WireError or RegexError if it is invalid or exceeds a limit."""
        kind = encoded[:1]
        body = encoded[1:]
        if kind == NODES:
            self._name_filters.append(_decode_names(body))
            return
        if kind != TAG or len(self._tag_filters) == TAG_FILTERS_MAX:
            raise RegexError("unknown filter type, or too many tag filters")
        fields = unpack_map(body)
        pattern = take_str(fields, b"Expr")
        if len(pattern) > PATTERN_CHARS_MAX:
            raise RegexError("expression too long")
        self._tag_filters.append((take_str(fields, b"Tag"), pattern))


def _decode_names(body: bytes) -> dict[str, None]:
    """Decode the body of a node filter into a set of names. Raise WireError or RegexError if it is invalid."""
    # The codec decodes maps, so wrap the list in a map with the single key "v".
    values = unpack_map(b"\x81\xa1v" + body, (), NAMES_MAX)[b"v"]
    if not isinstance(values, list) or not all(isinstance(name, bytes) for name in values):
        raise RegexError("not a list of names")
    return {to_text(name): None for name in values}
