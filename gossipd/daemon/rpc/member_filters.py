"""The members that a client asks for: filters by status, name and tags."""

from __future__ import annotations

from gossipd.core.serf.tags import decode_tags
from gossipd.core.swim.table import SUSPECT, Member
from gossipd.re2.machine import Regex, Work
from gossipd.re2.parser import RegexError

TAGS_MAX = 16
"""Expressions on tags in one request."""
PATTERN_CHARS_MAX = 4096
"""Of all expressions of one request together: about 30 ms to parse."""
WORK_MAX = 100_000
"""Of all expressions of one request together: about 25 ms to compile and match (see `gossipd.re2.machine`)."""


def select_members(
    members: list[Member],
    tags: dict[str, str],
    status: str,
    name: str,
    own_view: bool,
) -> list[Member]:
    """The members that match every expression E, searched for as `^E$`. Raises RegexError.

    In gossipd's own view the status of a suspect is both "alive" and "suspect".
    """
    if len(tags) > TAGS_MAX:
        raise RegexError(f"more than {TAGS_MAX} tags")
    if len(status) + len(name) + sum(map(len, tags.values())) > PATTERN_CHARS_MAX:
        raise RegexError(f"expressions longer than {PATTERN_CHARS_MAX} characters together")
    work = Work(WORK_MAX)
    by_tag = [(tag, Regex(f"^{expression}$", work)) for tag, expression in tags.items()]
    by_status = Regex(f"^{status}$", work) if status else None
    by_name = Regex(f"^{name}$", work) if name else None

    def selected(member: Member) -> bool:
        if by_name is not None and not by_name.search(member.name):
            return False
        if by_status is not None and not by_status.search(member.status):
            if not (own_view and member.state == SUSPECT and member.status == "alive" and by_status.search("suspect")):
                return False
        return all(expression.search(decode_tags(member.meta).get(tag, "")) for tag, expression in by_tag)

    return [member for member in members if selected(member)]
