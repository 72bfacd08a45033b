"""Reads the names of members on the command line, for every command and option that takes them.

A list consists of names, ranges (model/ranges.py) and wildcards, separated by commas, spaces or line breaks. A text
that is the name of a member stands for that member, whatever else it looks like.
"""

from __future__ import annotations

from gossipd.model.ranges import RangeError, expand, split_list, validate_size

WILDCARD_NAMES_MAX = 1000  # each name with a wildcard is compared with every member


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
