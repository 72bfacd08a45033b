"""Shortens long member names by leaving out what they share, so that what tells them apart stays readable.

A name has two parts: the words of its host, up to the first dot, and the labels of its domain. An IPv4 address is all
host. Names that begin or end alike form a family, so a `bastion` among 299 names from EC2 does not keep those from
losing their domain. A word may be cut if the whole family has it. If that is not enough, it may be cut if all relatives
of the same form have it, unless it is where they part from other relatives. The domain is cut before the host:

    ip-10-0-12-142.eu-central-1.compute.internal
    ip-10-0-12-142.eu-central-1…                    as short as the domain gets in a fleet with two regions
    ip-10-0-12-142…
    …12-142…

Names of the same form are cut alike, so that they can be compared in a column. The result does not depend on the order
of the names. To keep it the same under a filter, pass the names of all members.
"""

from __future__ import annotations

import sys

from gossipd.text import display_width

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable, Hashable, Iterable

    Words = tuple[str, ...]

ELLIPSIS = "…"
ASCII_ELLIPSIS = "..."
WORD_LENGTH_MAX = 20  # a longer label may be cut between its words, and a longer word between its characters
MIDDLE_LENGTH_MIN = 3  # a shorter word in the middle of a name is not worth an ellipsis
RELATED_WORDS = 3  # names that have so many words in a row in common are of one family
LONG_HOST_LENGTH = 20  # only a longer host may be reduced to its end
END_LENGTH_MIN = 4  # a shorter end, such as "01", does not identify a member to a reader

_DIGITS = "0123456789"
_AS_DASHES = str.maketrans("_:/@ ", "-----")
_HOST = 0
_DOMAIN = 1


def ellipsis() -> str:
    """Return the mark for text that is left out: "…", or "..." if standard output cannot encode that."""
    try:
        ELLIPSIS.encode(sys.stdout.encoding or "ascii")
    except (UnicodeError, LookupError):
        return ASCII_ELLIPSIS
    return ELLIPSIS


def shorten_names(names: Iterable[str], width: int, mark: str = "") -> dict[str, str]:
    """Return a short form of each name, which is the name itself if that takes at most `width` terminal columns.

    The short forms are distinct, and are wider than `width` if the names share too little. `mark` stands for each part
    that is left out, and is `ellipsis()` by default. For a terminal, pass names that are already `printable`.
    """
    short = {name: name for name in names}
    if all(display_width(name) <= width for name in short):
        return short
    return NameShortener(short, mark).shorten(width)


def whole_where_fitting(short: dict[str, str], width: int) -> dict[str, str]:
    """Return the `short` forms of names, but each name itself if it fits a column that is `width` wide anyway."""
    taken = set(short.values())
    return {name: name if name not in taken and display_width(name) <= width else one for name, one in short.items()}


class NameShortener:
    """Knows what a set of names shares, for a caller that tries several widths. See `shorten_names`."""

    def __init__(self, names: Iterable[str], mark: str = "") -> None:
        self._names = [_Name(name, mark or ellipsis()) for name in dict.fromkeys(names)]
        self._forms: list[list[_Name]] = []
        for family in _families(self._names):
            _plan_cuts(family, _DOMAIN)
            _plan_cuts(family, _HOST)
            self._forms += _group(family, lambda name: (name.first_word, *map(len, name.parts)))

    def shorten(self, width: int) -> dict[str, str]:
        """Return the short form of each name."""
        return _distinct(self._cuts_to_fit(width))

    def without_domains(self, width: int | None = None) -> dict[str, str]:
        """Return each name without all that its domain shares, and with its host cut if that is wider than `width`."""
        counts = {} if width is None else self._cuts_to_fit(width)
        return _distinct({name: max(counts.get(name, 0), name.domain_cuts) for name in self._names})

    def ends(self, width: int) -> dict[str, str]:
        """Return the last words of each long host that no other host ends with: as many as fit `width`, or the fewest.

        This is a last resort, because words that differ are lost too. A name without such an end is left out.
        """
        ends = {name: name.host_ends() for name in self._names}
        counts: dict[str, int] = {}
        for end in (end for of_name in ends.values() for end in of_name):
            counts[end] = counts.get(end, 0) + 1
        result = {}
        for name, (host, *shorter) in ends.items():
            distinct = [name.with_marks(end) for end in shorter if counts[end] == 1 and len(end) >= END_LENGTH_MIN]
            if distinct and len(host) > LONG_HOST_LENGTH:
                result[name.text] = next((end for end in distinct if _width(end) <= width), distinct[-1])
        return result

    def _cuts_to_fit(self, width: int) -> dict[_Name, int]:
        counts = dict.fromkeys(self._names, 0)
        for form in self._forms:
            long = [name for name in form if display_width(name.text) > width]
            count = 0
            for name in long:
                while count < name.cuts_max and _width(name.after(count)) > width:
                    count += 1
            for name in long:
                counts[name] = min(count, name.cuts_max)
        return counts


class _Name:
    """A name, its words, and the order in which it may lose them."""

    __slots__ = ("_mark", "_shortened", "_spans", "cuts", "domain_cuts", "first_word", "parts", "text")

    def __init__(self, text: str, mark: str) -> None:
        self.text = text
        self._mark = mark
        self._shortened = {0: text}
        host, *labels = text.split(".")
        self._spans = _word_spans(host, 0)
        if len(labels) == 3 and text.replace(".", "").isdigit():  # an address keeps at least two of its numbers
            middle = len(f"{host}.{labels[0]}")
            self._spans = [(0, middle), (middle + 1, len(text))]
            labels = []
        host_words = len(self._spans)
        start = len(host) + 1
        for label in labels:
            self._spans += _word_spans(label, start) if len(label) > WORD_LENGTH_MAX else [(start, start + len(label))]
            start += len(label) + 1
        words = tuple([text[start:end] for start, end in self._spans])
        self.parts = words[:host_words], words[host_words:]
        self.first_word = words[0].rstrip(_DIGITS)
        self.cuts: list[int] = []  # positions among all words
        self.domain_cuts = 0

    @property
    def cuts_max(self) -> int:
        """How many of its cuts the name can take. It keeps at least one word."""
        return min(len(self.cuts), len(self._spans) - 1)

    def host_ends(self) -> list[str]:
        """Return the host from each of its words on, beginning with the whole host."""
        spans = self._spans[: len(self.parts[_HOST])]
        return [self.text[start : spans[-1][1]] for start, _ in spans]

    def with_marks(self, end: str) -> str:
        """Return an end of the host, with marks for its start and for the domain."""
        return self._mark + end + (self._mark if self.parts[_DOMAIN] else "")

    def after(self, count: int) -> str:
        """Return the name after its first `count` cuts. The mark also replaces the separators next to a cut."""
        if count not in self._shortened:
            cut = set(self.cuts[:count])
            pieces = []
            previous_end = 0
            for position, (start, end) in enumerate(self._spans):
                follows_cut = position - 1 in cut
                if position not in cut:
                    pieces.append(self.text[start if follows_cut else previous_end : end])
                elif not follows_cut:
                    pieces.append(self._mark)
                previous_end = end
            short = "".join(pieces)
            self._shortened[count] = short if _width(short) < _width(self.text) else self.text
        return self._shortened[count]


def _width(text: str) -> int:
    """Return `display_width(text)`, which is much faster if the ellipsis does not keep the text from being ASCII."""
    return display_width(text.replace(ELLIPSIS, "."))


def _word_spans(text: str, start: int) -> list[tuple[int, int]]:
    """Return the start and end of each word of `text`, which begins at `start` in its name."""
    spans = []
    for word in text.translate(_AS_DASHES).split("-"):
        end = start + len(word)
        if len(word) <= WORD_LENGTH_MAX and (word.isascii() or display_width(word) <= WORD_LENGTH_MAX):
            spans.append((start, end))
        else:
            starts = [start + index for index in range(len(word)) if index == 0 or _may_cut_before(word, index)]
            spans += zip(starts, [*starts[1:], end], strict=True)
        start = end + 1
    return spans


def _may_cut_before(word: str, index: int) -> bool:
    """Return False inside a number and before a combining character."""
    is_in_number = word[index] in _DIGITS and word[index - 1] in _DIGITS
    return not is_in_number and display_width(word[index]) > 0


def _families(names: list[_Name]) -> list[list[_Name]]:
    """Group the names that are linked by their first word, their last word, or several words in a row."""
    parents: dict[Hashable, Hashable] = {}

    def root(key: Hashable) -> Hashable:
        while (parent := parents.setdefault(key, key)) != key:
            parents[key] = parents[parent]
            key = parents[key]
        return key

    for name in names:
        host, domain = name.parts
        last_word = (domain or host)[-1]
        links: list[Hashable] = [("last", last_word)] if last_word.isalpha() else []
        in_a_row = 0
        for end, word in enumerate(host, start=1):
            in_a_row = in_a_row + 1 if word.isalpha() else 0
            if in_a_row >= RELATED_WORDS:
                links.append(host[end - RELATED_WORDS : end])
        for link in links:
            parents[root(link)] = root(name.first_word)
    return _group(names, lambda name: root(name.first_word))


def _group(names: list[_Name], key: Callable[[_Name], Hashable]) -> list[list[_Name]]:
    groups: dict[Hashable, list[_Name]] = {}
    for name in names:
        groups.setdefault(key(name), []).append(name)
    return list(groups.values())


def _plan_cuts(family: list[_Name], part: int) -> None:
    """Append to the cuts of each name the words of its host or its domain that it shares with its relatives."""
    names = [name for name in family if name.parts[part]]
    plans = _shared_positions(names, part)
    same_length = _group(names, lambda name: len(name.parts[part]))
    same_form = _group(names, lambda name: (name.first_word, len(name.parts[part])))
    groups = [group for group in same_length + same_form if 1 < len(group) < len(names)]
    forks = _forks({name.parts[part] for name in names}) if groups else {}
    for group in groups:
        for name, positions in _shared_positions(group, part).items():
            excluded = forks[name.parts[part]].union(plans[name])
            plans[name] = plans[name] + [index for index in positions if index not in excluded]
    for name, positions in plans.items():
        if part == _DOMAIN:
            name.cuts += [len(name.parts[_HOST]) + position for position in positions]
            name.domain_cuts = len(positions)
        else:
            name.cuts += positions


def _forks(variants: set[Words]) -> dict[Words, set[int]]:
    """Return the positions at which each variant parts from another one that has begun with the same words."""
    children: list[dict[str | None, int]] = [{}]  # a trie, in which None ends a variant
    paths: dict[Words, list[int]] = {}
    for words in variants:
        path = paths[words] = [0]
        for word in (*words, None):
            path.append(children[path[-1]].setdefault(word, len(children)))
            if path[-1] == len(children):
                children.append({})
    return {words: {at for at, node in enumerate(path) if len(children[node]) > 1} for words, path in paths.items()}


def _shared_positions(names: list[_Name], part: int) -> dict[_Name, list[int]]:
    """Return where each name has the words that all `names` share: first their end, then their start, then the rest."""
    if len(names) < 2:
        return {name: [] for name in names}
    variants = {name.parts[part] for name in names}
    shortest = min(map(len, variants))
    suffix = _common_length([words[::-1] for words in variants])
    prefix = min(_common_length(list(variants)), shortest - suffix)
    if part == _HOST and len(variants) == 1:  # the end of a host says more than its start
        prefix, suffix = suffix, prefix
    middles = [words[prefix : len(words) - suffix] for words in variants]
    middle = {
        word
        for word in set(middles[0]).intersection(*middles)
        if len(word) >= MIDDLE_LENGTH_MIN and not word.isdigit() and _has_one_place(word, middles)
    }
    positions = {
        words: [
            *range(len(words) - 1, len(words) - 1 - suffix, -1),
            *range(prefix),
            *(index for index in range(prefix, len(words) - suffix) if words[index] in middle),
        ]
        for words in variants
    }
    return {name: positions[name.parts[part]] for name in names}


def _has_one_place(word: str, variants: list[Words]) -> bool:
    """Return True if all variants have `word` once, and those of equal length have it at the same position."""
    places: dict[int, int] = {}
    return all(
        words.count(word) == 1 and places.setdefault(len(words), words.index(word)) == words.index(word)
        for words in variants
    )


def _common_length(variants: list[Words]) -> int:
    """Return the number of words with which all variants begin."""
    first = min(variants)
    last = max(variants)
    return next((index for index, word in enumerate(first) if word != last[index]), len(first))


def _distinct(counts: dict[_Name, int]) -> dict[str, str]:
    """Return each name after its number of cuts, and take cuts back from names that would look the same."""
    owners: dict[str, list[_Name]] = {}
    pending = list(counts)
    while pending:  # each round takes back at least one cut, and whole names are distinct
        shorts = [name.after(counts[name]) for name in pending]
        for name, short in zip(pending, shorts, strict=True):
            owners.setdefault(short, []).append(name)
        pending = []
        for short in dict.fromkeys(shorts):
            if len(owners[short]) > 1:
                pending += [name for name in owners[short] if counts[name]]
                owners[short] = [name for name in owners[short] if not counts[name]]
        for name in pending:
            counts[name] -= 1
    return {name.text: name.after(count) for name, count in counts.items()}
