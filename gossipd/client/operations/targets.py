"""Determines which members a query's names and tag filters select."""

from __future__ import annotations

from time import time

from gossipd.client.blocking import Client, Member
from gossipd.client.filters import anchored
from gossipd.errors import GossipdError

REBOOT_S = 15 * 60  # a member that left more recently than this may be rebooting, and is expected back


class UnknownTargets(GossipdError):
    """A query is signed or sent in batches, which needs the names of its targets, but a filter cannot be evaluated."""

    def __init__(self, filter_error: str) -> None:
        super().__init__(f"cannot determine which members match: {filter_error}")
        self.filter_error = filter_error


class Targets:
    """The members that have one of the names in `nodes`, if there are any, and match all expressions in `tags`.

    gossipd reports the silent members at the end of a query, but not if it restarts in the meantime, and Serf's agent
    never does. The targets are therefore taken from the member list before the query is sent. All lists hold names:

    * `alive`: the selected members that are alive, in the order of their batches. That is the order of code points,
      in which web10 precedes web2. Administrators rely on it, so it must not follow the order in which names are shown.
    * `not_alive`: the other selected members, and the `unknown_names`.
    * `expected_back`: the selected members that are not alive, except those that left long ago.
    * `unknown_names`: those of `nodes` that name no member.
    * `filtered_out`: those of `nodes` that `tags` excludes.

    `member_names` is the set of all members, selected or not.
    `filter_error` is "" unless an expression cannot be evaluated here, in which case no member is selected.
    """

    def __init__(self, client: Client, nodes: list[str], tags: dict[str, str]) -> None:
        self.nodes = nodes
        self.tags = tags
        members = client.members(unlisted=True)
        self.member_names = {member.name for member in members}
        if named := set(nodes):
            members = [member for member in members if member.name in named]
        self.unknown_names = sorted(named - self.member_names)
        self.filter_error = ""
        if tags:
            members, self.filter_error = _filter_by_tags(members, tags)
        self.filtered_out = sorted(named - {*self.unknown_names, *(member.name for member in members)})
        self.alive = sorted(member.name for member in members if member.status == "alive")
        absent = [member for member in members if member.status != "alive"]
        self.not_alive = [member.name for member in absent] + self.unknown_names
        self.expected_back = [member.name for member in absent if not left_long_ago(member)]

    def require_known(self) -> None:
        """Raise UnknownTargets if there is a `filter_error`."""
        if self.filter_error:
            raise UnknownTargets(self.filter_error)


def left_long_ago(member: Member) -> bool:
    """Return True if the member left more than REBOOT_S ago."""
    return member.status == "left" and member.since is not None and time() - member.since > REBOOT_S


def _filter_by_tags(members: list[Member], tags: dict[str, str]) -> tuple[list[Member], str]:
    """Return the members that match all tag expressions and "", or no members and the error in an expression.

    Such an error is not raised, because other members may be able to interpret the expression.
    """
    from gossipd.re2.machine import Regex
    from gossipd.re2.parser import RegexError

    for tag, expression in tags.items():
        try:
            regex = Regex(anchored(expression))
            members = [member for member in members if regex.search(member.tags.get(tag, ""))]
        except RegexError as error:
            return [], f"expression {expression!r}: {error}"
    return members, ""
