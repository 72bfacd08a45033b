"""Reads the values of --node, and writes them for the command that resumes a run."""

from __future__ import annotations

from gossipd.client.blocking import Client
from gossipd.ctl.cli.arguments import UsageError
from gossipd.ctl.text.names import PLAIN_NAMES_MAX
from gossipd.model.ranges import RangeError, fold, is_range, names_for

WORD_LENGTH_MAX = 30_000  # Linux limits one argument to 128 KiB, and a character may have four bytes


def expand_nodes(texts: list[str], client: Client) -> list[str]:
    """Return the names that the values of --node stand for, each once. Raises UsageError or ClientError.

    A value that is the name of a member stands for that member, even if it looks like a range.
    """
    known = _member_names(client) if any(map(is_range, texts)) else set()
    names: list[str] = []
    for text in texts:
        try:
            names += names_for(text, known)
        except RangeError as error:
            raise UsageError(
                f"option --node: {text!r} is neither a member nor a range like 'web[1-3],db1': {error}"
            ) from None
    return list(dict.fromkeys(names))


def unmatched_nodes(texts: list[str], known: set[str]) -> list[str]:
    """Return the names in those values of --node that stand for no `known` name. `expand_nodes` must accept them."""
    values = [names_for(text, known) for text in texts]
    return [name for names in values if known.isdisjoint(names) for name in names]


def node_values(names: list[str], known: set[str], prefer_ranges: bool) -> list[str]:
    """Return values of --node from which `expand_nodes` gets exactly `names`, if the members are those in `known`."""
    if prefer_ranges or len(names) > PLAIN_NAMES_MAX:
        ranges = fold(names)
        if ranges not in known and len(ranges) <= WORD_LENGTH_MAX:
            return [ranges]
    return [name if name in known else fold([name]) for name in names]


def _member_names(client: Client) -> set[str]:
    return {member.name for member in client.members(unlisted=True)}
