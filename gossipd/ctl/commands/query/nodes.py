"""Validates the values of --node and --exclude, and writes them for the command that resumes a run."""

from __future__ import annotations

from gossipd.ctl.cli.arguments import UsageError
from gossipd.ctl.member_names import MemberList
from gossipd.ctl.text.names import PLAIN_NAMES_MAX
from gossipd.model.ranges import RangeError, fold

WORD_LENGTH_MAX = 30_000  # Linux limits one argument to 128 KiB, and a character may have four bytes


class NodeList(MemberList):
    """The members that --node or --exclude names. Words that may be the operators of another tool are errors."""

    def __init__(self, option: str, texts: list[str], known: set[str]) -> None:
        """Read the values of `option`, given the names of all members. Raises UsageError."""
        super().__init__(known, wildcards=True)
        self._option = option
        for text in texts:
            try:
                self.add(text)
            except RangeError as error:
                raise UsageError(
                    f"option {option}: {text!r} is neither a member nor a range like 'web[1-3],db1': {error}"
                ) from None
            self._reject(self.stray)
        # Other tools exclude a member with !web2, -web2 and the like. Skipping such a word would run the script there.
        if len(self.names) > 1 or any("!" in name for name in self.unmatched):
            self._reject([name for name in self.unmatched if self._could_exclude(name)])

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
