"""Reads the names of members on the command line for all commands, and suggests the ones that may be meant.

A list consists of names, ranges (model/ranges.py) and wildcards, separated by commas, spaces or line breaks. A text
that is the name of a member stands for that member, whatever else it looks like.

A suggestion is only text. No command acts on a part of a name, because tomorrow it may match another member.
"""

from __future__ import annotations

import sys
from bisect import bisect_left

from gossipd.ctl.cli.arguments import Arguments
from gossipd.ctl.text.names import names_in_lines
from gossipd.ctl.text.output import CommandFailed, Exit
from gossipd.model.ranges import RangeError, expand, split_list, validate_size

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Collection, Iterable

WILDCARD_NAMES_MAX = 1000  # each name with a wildcard is compared with every member
SUGGESTION_WIDTH_MAX = 200  # further names are only counted
GUESSED_NAMES_MAX = 3  # only so many unknown names are compared with every member, which is slow
CLOSE_CANDIDATES_MAX = 100  # how many members difflib compares with a name; it would take seconds for 10,000
CLOSEST_NAMES_MAX = 5  # how many of the most similar names are examined for a typing error
TYPO_CHARACTERS_MAX = 3  # names that differ in more characters are different names, however much they share
TYPO_SIMILARITY_MIN = 0.6  # difflib's ratio for the names without their common domain
NAME_LENGTH_MAX = 1024  # a longer word is not close to any name


def names_for(text: str, known: set[str], *, wildcards: bool = False) -> list[str]:
    """Return the names that one argument stands for, of which there is at least one. Raises RangeError."""
    members = MemberList(known, wildcards=wildcards)
    members.add(text)
    return members.names


def is_range(text: str) -> bool:
    """Return True if `text` has the brackets or commas of a range, whether or not it is well-formed."""
    return any(character in text for character in "[],")


class MemberList:
    """What some texts stand for, given the `known` names. Without `wildcards`, * and ? are ordinary characters.

    * `named`: the names that do not come from a wildcard. A wildcard without a match counts as an unknown name.
    * `unmatched`: the names of each word that stands for no member. A range with gaps is not among them.
    * `stray`: those of them that only spaces separate from members, as in "web* and not web2".
    """

    def __init__(self, known: set[str], *, wildcards: bool) -> None:
        self._known = known
        self._has_wildcards = wildcards
        self._name_count = 0
        self._character_count = 0
        self._wildcard_count = 0
        self._names: list[str] = []
        self.named: set[str] = set()
        self.unmatched: list[str] = []
        self.stray: list[str] = []

    @property
    def names(self) -> list[str]:
        """All names, each once and in the typed order. The matches of a wildcard are sorted."""
        return list(dict.fromkeys(self._names))

    def add(self, text: str) -> None:
        """Add the names in `text`. Raises RangeError if it is malformed, or if the list becomes too large."""
        if text in self._known or not text:
            self._add_names([text])
            return
        for item in split_list(text.removeprefix("\ufeff"), ",".__eq__):
            if not item.strip():
                raise RangeError("a name is empty")
            for line in item.splitlines():
                words = [word for word in split_list(line, str.isspace) if word]
                if words != [line] and self._names_a_member(line):
                    words = [line]
                count = len(self.unmatched)
                start = len(self._names)
                for word in words:
                    self._add_names(expand(word))
                if len(words) > 1 and not self._known.isdisjoint(self._names[start:]):
                    self.stray += self.unmatched[count:]

    def _names_a_member(self, text: str) -> bool:
        try:
            return not self._known.isdisjoint(expand(text))
        except RangeError:
            return False

    def _add_names(self, expanded: list[str]) -> None:
        """Add the names of one word."""
        self._name_count += len(expanded)
        self._character_count += sum(map(len, expanded))
        validate_size(self._name_count, self._character_count)
        names = []
        for name in expanded:
            if matches := self._match(name):
                names += matches
            else:
                names.append(name)
                self.named.add(name)
        if self._known.isdisjoint(names):
            self.unmatched += names
        self._names += names

    def _match(self, name: str) -> list[str]:
        """Return the members that `name` matches if it has a wildcard, and otherwise []."""
        if not self._has_wildcards or name in self._known or not ("*" in name or "?" in name):
            return []
        import fnmatch  # it imports `re`, which is slow

        self._wildcard_count += 1
        if self._wildcard_count > WILDCARD_NAMES_MAX:
            raise RangeError(f"it stands for more than {WILDCARD_NAMES_MAX} names with wildcards")
        return sorted(fnmatch.filter(self._known, name.replace("[", "[[]")))


def require_member(name: str, known: Collection[str], arguments: Arguments) -> None:
    """Raise CommandFailed, with suggestions if there are any, unless `name` is among the `known` names."""
    if name in known:
        return
    reject_range(name, known, arguments)
    raise CommandFailed(Exit.NO_MATCH, f"no member is named {name!r}{suggest_members([name], known)}")


def reject_range(word: str, known: Collection[str], arguments: Arguments) -> None:
    """Raise CommandFailed if `word`, where a command takes exactly one name, is a range or list."""
    members = set(known)
    try:
        names = names_for(word, members)
    except RangeError:
        return
    if names == [word.strip()]:
        return
    example = next((name for name in names if name in members), None)
    if not is_range(word) and (
        example is None or arguments.flag("force")
    ):  # The name of a future member may have spaces.
        return
    advice = f"; run it for one member at a time, such as {example!r}" if example else ", and it matches no member"
    raise CommandFailed(Exit.NO_MATCH, f"{arguments.name} needs one name, but {word!r} is a range or list{advice}")


def suggest_members(unknown: Iterable[str], known: Collection[str]) -> str:
    """Return "; did you mean NAMES?" with the `known` names that the `unknown` ones may stand for, or "".

    A name stands for the members that differ from it only in case or in their domain, and for those that begin with
    it. Failing that, it stands for the member with the closest name. The text is printable, and a few lines long at
    most.
    """
    members = _NameIndex(known)
    names = [name for name in dict.fromkeys(unknown) if 0 < len(name) <= NAME_LENGTH_MAX]
    same: set[str] = set()
    similar: set[str] = set()
    guesses = 0
    for name in names:
        same_hosts = members.with_host(name)
        same.update(same_hosts)
        if same_hosts and len(names) > 1:
            continue  # someone who lists web1 and web2 without their domain does not mean web10
        longer = members.beginning_with(name)
        similar.update(longer)
        if not same_hosts and not longer and guesses < GUESSED_NAMES_MAX:
            guesses += 1
            similar.update(members.shortened_to(name) or members.closest_to(name))
    groups = [group for group in (same, similar - same) if group]
    if not groups:
        return ""
    width = SUGGESTION_WIDTH_MAX // len(groups)
    return f"; did you mean {' or '.join(_describe(group, width) for group in groups)}?"


def _describe(names: set[str], width: int) -> str:
    """Return one name in quotes, or several as ranges that can be pasted in its place."""
    if len(names) == 1:
        return repr(min(names))
    lines, _ = names_in_lines(names, width, lines_max=1)
    return " ".join(lines)


class _NameIndex:
    """The names of the members, indexed so that looking up a thousand names takes little longer than one."""

    def __init__(self, names: Collection[str]) -> None:
        self._sorted = sorted((name.casefold(), name) for name in names)
        self._by_folded: dict[str, list[str]] = {}
        for folded, name in self._sorted:
            self._by_folded.setdefault(folded, []).append(name)

    def with_host(self, name: str) -> list[str]:
        """Return the members that differ from `name` only in case, or else in a missing, extra or other domain."""
        folded = name.casefold()
        if found := self._by_folded.get(folded) or self.beginning_with(folded + "."):
            return found
        while "." in folded:
            folded = folded.rpartition(".")[0]
            if found := self._by_folded.get(folded, []):
                return found
        # If several members share the first label, it is not a host name, and the rest is not a domain.
        start, end = self._span(folded + ".")
        return [self._sorted[start][1]] if end - start == 1 else []

    def beginning_with(self, name: str) -> list[str]:
        start, end = self._span(name.casefold())
        return [other for _, other in self._sorted[start:end]]

    def _span(self, beginning: str) -> tuple[int, int]:
        """Return the slice of the sorted names that have this beginning."""
        return bisect_left(self._sorted, (beginning,)), bisect_left(self._sorted, (beginning + chr(sys.maxunicode),))

    def shortened_to(self, name: str) -> list[str]:
        """Return the members that `name` may stand for if it was copied from a table, with its ellipses."""
        first, *rest = name.casefold().replace("...", "…").split("…")
        if not rest or not (first or any(rest)):
            return []
        return [other for folded, other in self._sorted if folded.startswith(first) and _has_parts(folded, rest)]

    def closest_to(self, name: str) -> list[str]:
        """Return a list with the member whose name is most like `name`, or an empty one unless it may be a typo."""
        from difflib import get_close_matches

        candidates = [other for _, other in self._sorted]
        if len(candidates) > CLOSE_CANDIDATES_MAX:
            pieces = {name[start : start + size] for size in (2, 4) for start in range(len(name))}
            candidates.sort(key=lambda other: (-sum(map(other.__contains__, pieces)), abs(len(other) - len(name))))
        closest = get_close_matches(name, candidates[:CLOSE_CANDIDATES_MAX], n=CLOSEST_NAMES_MAX)
        return [other for other in closest if _may_be_typo(name, other)][:1]


def _may_be_typo(name: str, other: str) -> bool:
    """Return True if two names differ little. Their common domain does not count, as it makes any two look alike."""
    from difflib import SequenceMatcher

    ours = name.casefold().split(".")
    theirs = other.casefold().split(".")
    while len(ours) > 1 and len(theirs) > 1 and ours[-1] == theirs[-1]:
        del ours[-1], theirs[-1]
    first = ".".join(ours)
    second = ".".join(theirs)
    matcher = SequenceMatcher(None, first, second, autojunk=False)
    differing = max(len(first), len(second)) - sum(block.size for block in matcher.get_matching_blocks())
    return differing <= TYPO_CHARACTERS_MAX and matcher.ratio() >= TYPO_SIMILARITY_MIN


def _has_parts(name: str, parts: list[str]) -> bool:
    """Return True if `name` contains all the `parts`, and ends with the last."""
    return name.endswith(parts[-1]) and all(part in name for part in parts)
