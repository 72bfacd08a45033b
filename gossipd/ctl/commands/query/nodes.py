"""Reads the values of --node and --exclude, and writes them for the command that resumes a run."""

from __future__ import annotations

from gossipd.ctl.cli.arguments import UsageError
from gossipd.ctl.text.names import PLAIN_NAMES_MAX
from gossipd.model.ranges import RangeError, expand, fold, split_list, validate_size

WILDCARD_NAMES_MAX = 1000  # each name with a wildcard is compared with every member
WORD_LENGTH_MAX = 30_000  # Linux limits one argument to 128 KiB, and a character may have four bytes


class NodeList:
    """The values of --node or --exclude: names, ranges and wildcards, separated by commas, spaces or line breaks.

    A value that is the name of a member stands for that member, whatever else it looks like.

    * `names`: what the values stand for, each once and in the typed order. The matches of a wildcard are sorted.
    * `named`: those that do not come from a wildcard. A wildcard without a match counts as an unknown name.
    * `unmatched`: the names of each word that stands for no member. A range with gaps is not among them.
    """

    def __init__(self, option: str, texts: list[str], known: set[str]) -> None:
        """Read the values of `option`, given the names of all members. Raises UsageError."""
        self._option = option
        self._known = known
        self._name_count = 0
        self._character_count = 0
        self._wildcard_count = 0
        self.names: list[str] = []
        self.named: set[str] = set()
        self.unmatched: list[str] = []
        for text in texts:
            try:
                self._add_value(text)
            except RangeError as error:
                raise UsageError(
                    f"option {option}: {text!r} is neither a member nor a range like 'web[1-3],db1': {error}"
                ) from None
        self.names = list(dict.fromkeys(self.names))
        # Other tools exclude a member with !web2, -web2 and the like. Skipping such a word would run the script there.
        if len(self.names) > 1 or any("!" in name for name in self.unmatched):
            self._reject([name for name in self.unmatched if self._could_exclude(name)])

    def _add_value(self, text: str) -> None:
        if text in self._known:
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
                start = len(self.names)
                for word in words:
                    self._add_names(expand(word))
                # In "web* and not web2", each word could be a name.
                if len(words) > 1 and not self._known.isdisjoint(self.names[start:]):
                    self._reject(self.unmatched[count:])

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
        self.names += names

    def _match(self, name: str) -> list[str]:
        """Return the members that `name` matches if it has a wildcard, and otherwise []."""
        if name in self._known or not ("*" in name or "?" in name):
            return []
        import fnmatch  # it imports `re`, which is slow

        self._wildcard_count += 1
        if self._wildcard_count > WILDCARD_NAMES_MAX:
            raise RangeError(f"it stands for more than {WILDCARD_NAMES_MAX} names with wildcards")
        return sorted(fnmatch.filter(self._known, name.replace("[", "[[]")))

    def _could_exclude(self, name: str) -> bool:
        """Return True if an unknown name could be an operator, or the name of a member with one, unlike `app@old`."""
        if _could_be_host(name):
            return False
        is_operator = name.isalpha() or not (name[:1] + name[-1:]).isalnum() or any(sign in name for sign in "!&^*?=")
        return is_operator or name.lower().startswith("not:") or name.endswith(tuple(self._known))

    def _reject(self, unknown: list[str]) -> None:
        """Raise UsageError if there are `unknown` names, which may be the operators of another tool."""
        if unknown:
            raise UsageError(
                f"option {self._option}: no member is named {unknown[0]!a}. Correct or remove it, or "
                "if it is meant to leave a member out, write",
                "--exclude NAME",
            )


def _could_be_host(name: str) -> bool:
    """Return True if `name` could be a host name or an IP address, apart from wildcards."""
    if ":" in name:
        return all(character in "0123456789abcdef:.*?" for character in name)
    is_plain = all(character.isalnum() or character in ".-_*?" for character in name)
    return is_plain and name == name.strip("-") and name.lower() not in ("not", "except")


def node_values(names: list[str], known: set[str], prefer_ranges: bool) -> list[str]:
    """Return values of --node from which `NodeList` gets exactly `names`, if the members are those in `known`."""
    if prefer_ranges or len(names) > PLAIN_NAMES_MAX:
        ranges = fold(names)
        if ranges.isprintable() and ranges not in known and len(ranges) <= WORD_LENGTH_MAX:
            return [ranges]
    return [name if name in known else fold([name]) for name in names]
