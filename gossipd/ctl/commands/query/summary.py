"""Which members a query is for, and what became of them."""

from __future__ import annotations

from time import time

from gossipd.client.blocking import Client, Member, Query
from gossipd.client.filters import whole
from gossipd.ctl.output import printable

REBOOT_S = 15 * 60  # a member that left less than this ago is expected back


class QuerySummary:
    """Names in the order of the output, over all batches of a query. After `acked`, a member is in one list."""

    def __init__(self) -> None:
        self.acked: list[str] = []
        self.answered: list[str] = []
        self.done: list[str] = []
        self.failed: list[str] = []
        self.no_result: list[str] = []
        self.no_handler: list[str] = []
        self.unknown: list[str] = []
        self.no_ack: list[str] | None = []  # None: nobody knows which members match
        self.not_alive: list[str] = []
        self.not_asked: list[str] = []

    def add(self, query: Query, silent: list[str] | None) -> None:
        """`silent`: members that have not responded, but for those that `query` names."""
        self.acked += query.acked
        named: set[str] = set()
        for names, found in (
            (self.failed, query.failed),
            (self.no_result, query.running),
            (self.answered, query.answered),
            (self.done, query.done),
            (self.no_handler, query.declined),
            (self.unknown, query.acked),
        ):
            names += [name for name in found if name not in named]
            named.update(found)
        self.no_ack = None if silent is None else [*(self.no_ack or ()), *(one for one in silent if one not in named)]

    def without_success(self, needs_handler: bool = False) -> list[str]:
        """Those where the work has to be done again, or looked at."""
        without_handler = self.no_handler if needs_handler else []
        return sorted([*self.failed, *self.no_result, *self.unknown, *(self.no_ack or ()), *without_handler])

    def text(self, acks: bool) -> str:
        """A row for each list with names, and for those that have always been there."""
        always = ("acked", "answered", "no_ack") if acks else ("answered", "no_ack")
        rows = {word: names for word, names in vars(self).items() if names or word in always}
        width = max(8, *map(len, rows))
        lines = []
        for word, names in rows.items():
            shown = "no reply" if word == "no_ack" and not acks else word.replace("_", " ")
            count = "  ?" if names is None else f"{len(names):3}"
            lines.append(f"{shown:{width}}  {count}  {printable(', '.join(sorted(names or ())))}".rstrip() + "\n")
        return "\n" + "".join(lines)

    def json(self) -> dict[str, object]:
        """As documented in docs/json.md; keys are only ever added."""
        lists = {**vars(self)}
        silent = lists.pop("no_ack")
        return {**lists, "silent": silent}


class Targets:
    """Those that a query is for, as the daemon lists them before. At the end gossipd says which did not reply, but not
    if it restarts meanwhile, and Serf's agent never does."""

    def __init__(self, client: Client, nodes: list[str], tags: dict[str, str]) -> None:
        listed = [member for member in client.members(unlisted=True) if not nodes or member.name in nodes]
        self.unknown_names = sorted(set(nodes) - {member.name for member in listed})
        listed, self.unknown_why = _matching(listed, tags) if tags else (listed, "")
        self.filtered_out = sorted(set(nodes) - {*self.unknown_names, *(member.name for member in listed)})
        self.alive = sorted(member.name for member in listed if member.status == "alive")
        gone = [member for member in listed if member.status != "alive"]
        self.not_alive = [member.name for member in gone] + self.unknown_names
        self.expected_back = [member.name for member in gone if not _left_long_ago(member)]


def _left_long_ago(member: Member) -> bool:
    return member.status == "left" and member.since is not None and time() - member.since > REBOOT_S


def _matching(members: list[Member], tags: dict[str, str]) -> tuple[list[Member], str]:
    """Or why it is unknown which match: other members may interpret an expression in another way."""
    from gossipd.re2.machine import Regex
    from gossipd.re2.parser import RegexError

    for tag, expression in tags.items():
        try:
            regex = Regex(whole(expression))
            members = [member for member in members if regex.search(member.tags.get(tag, ""))]
        except RegexError as error:
            return [], f"expression {expression!r}: {error}"
    return members, ""
