"""Filters the member list by status, name and tags, for the `members-filtered` command."""

from __future__ import annotations

from collections.abc import Callable

from gossipd.core.serf.tags import decode_tags
from gossipd.core.swim.table import SUSPECT, Member
from gossipd.re2.machine import Regex, Work
from gossipd.re2.parser import RegexError

TAGS_MAX = 16
"""The limit on tag expressions in one request."""
PATTERN_CHARS_MAX = 4096
"""The limit on the total length of one request's expressions. Parsing this much takes about 30 ms."""
WORK_MAX = 100_000
"""The limit on the work to compile and match one request's expressions: about 25 ms. See `gossipd.re2.machine`."""


def member_filter(tags: dict[str, str], status: str, name: str, own_view: bool) -> Callable[[Member], bool]:
    """Return a function that tells whether a member matches all of the given regular expressions.

    As in Serf, an expression E is searched for as `^E$`, and a missing tag counts as empty. An empty `status` or `name`
    matches every member. In gossipd's own view, a suspect member matches both the status "alive" and "suspect".

    Both functions raise RegexError: if an expression is invalid, or if the expressions exceed this module's limits.
    """
    if len(tags) > TAGS_MAX:
        raise RegexError(f"more than {TAGS_MAX} tags")
    if len(status) + len(name) + sum(map(len, tags.values())) > PATTERN_CHARS_MAX:
        raise RegexError(f"expressions longer than {PATTERN_CHARS_MAX} characters together")
    work = Work(WORK_MAX)
    tag_regexes = [(tag, Regex(f"^{expression}$", work)) for tag, expression in tags.items()]
    status_regex = Regex(f"^{status}$", work) if status else None
    name_regex = Regex(f"^{name}$", work) if name else None

    def matches(member: Member) -> bool:
        if name_regex is not None and not name_regex.search(member.name):
            return False
        if status_regex is not None and not status_regex.search(member.status):
            shown_as_suspect = own_view and member.state == SUSPECT and member.status == "alive"
            if not (shown_as_suspect and status_regex.search("suspect")):
                return False
        return all(expression.search(decode_tags(member.meta).get(tag, "")) for tag, expression in tag_regexes)

    return matches
