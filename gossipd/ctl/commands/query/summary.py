"""A query's target members, and the result for each."""

from __future__ import annotations

from time import time

from gossipd.client.blocking import Client, Member, Query
from gossipd.client.filters import anchored
from gossipd.model.ranges import fold
from gossipd.text import printable

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Iterable

REBOOT_S = 15 * 60  # a member that left more recently than this may be rebooting, and is expected back
LABEL_WIDTH_MIN = 8  # the minimum width of the first column of the summary
RANGES_LABEL_WIDTH = len("unsupported")  # the width of that column if the names are folded


class QuerySummary:
    """The names of a query's members, grouped by result and accumulated over all batches.

    `acked` lists every member that acknowledged the query. Apart from that, each member is in one list only.
    """

    def __init__(self) -> None:
        self.acked: list[str] = []
        self.answered: list[str] = []  # sent a response
        self.done: list[str] = []  # succeeded without a response that fits a packet
        self.failed: list[str] = []
        self.no_result: list[str] = []  # its handlers were still running at the end, or its machine went down
        self.no_handler: list[str] = []
        self.unsupported: list[str] = []  # ran nothing, because its version cannot receive large or signed queries
        self.unknown: list[str] = []  # acknowledged and reported nothing else, as members that run Serf do
        self.no_ack: list[str] | None = []  # None if it is unknown which members should have acknowledged
        self.not_alive: list[str] = []
        self.unlisted: list[str] = []  # those of `not_alive` that `gossipctl members` does not show
        self.not_asked: list[str] = []  # belongs to a batch that was not sent
        # With --wait, what kept the run from going on. These members are in one of the lists above as well.
        self.not_back: list[dict[str, object]] = []

    def add(self, query: Query, expected: list[str] | None) -> None:
        """Record the results of one finished query or batch.

        Those of the `expected` members from which nothing arrived go into `no_ack`. Pass None if it is unknown which
        members should have responded.
        """
        self.acked += query.acked
        assigned: set[str] = set()
        # A member that is in several of the query's lists counts only for the first.
        for group, names in (
            (self.failed, query.failed),
            (self.no_result, query.running),
            (self.answered, query.answered),
            (self.done, query.done),
            (self.no_handler, query.declined),
            (self.unsupported, query.unsupported),
            (self.unknown, query.acked),
        ):
            group += [name for name in names if name not in assigned]
            assigned.update(names)
        if expected is None:
            self.no_ack = None
        else:
            self.no_ack = (self.no_ack or []) + [name for name in expected if name not in assigned]

    def add_not_alive(self, names: list[str], unlisted: Iterable[str] = ()) -> None:
        """Record the members that were not alive when the query started, except those that responded after all."""
        reached = {*self.acked, *self.answered, *self.done, *self.failed, *self.no_result}
        self.not_alive += [name for name in names if name not in reached]
        self.unlisted += [name for name in unlisted if name not in reached]

    def add_not_asked(self, names: list[str]) -> None:
        """Record the members that were not queried, because the run stopped before their batch."""
        self.not_asked += names

    def unsuccessful(self, require_handler: bool) -> list[str]:
        """Return the sorted names of the queried members that are not known to have succeeded.

        A member without a handler is included only if `require_handler` is set.
        """
        without_handler = self.no_handler if require_handler else []
        return sorted(
            [*self.failed, *self.no_result, *self.unsupported, *self.unknown, *(self.no_ack or ()), *without_handler]
        )

    def has_live_members(self) -> bool:
        """Return True if any list other than `not_alive` has a member."""
        groups = (self.acked, self.answered, self.done, self.failed, self.no_result, self.no_handler, self.unknown)
        return any(groups) or bool(self.unsupported or self.no_ack or self.not_asked)

    def to_text(self, acks_requested: bool, fetched: set[str]) -> str:
        """Format the summary with one row per result. Empty rows are omitted, except for the basic ones.

        The members in `fetched` are shown as answered instead of done, because their long outputs have arrived whole.
        """
        rows = self.text_rows(acks_requested, fetched)
        width = max(LABEL_WIDTH_MIN, *map(len, rows))
        lines = []
        for label, names in rows.items():
            count = "  ?" if names is None else f"{len(names):3}"
            lines.append(f"{label:{width}}  {count}  {printable(', '.join(sorted(names or ())))}".rstrip() + "\n")
        return "".join(lines)

    def text_rows(self, acks_requested: bool, fetched: set[str]) -> dict[str, list[str] | None]:
        """Return the names in each row of `to_text`, by its label."""
        # Each row is a label, the names, and whether the row is shown even if it is empty.
        all_rows = (
            ("acked", self.acked, acks_requested),
            ("answered", self.answered + [name for name in self.done if name in fetched], True),
            ("done", [name for name in self.done if name not in fetched], False),
            *((label, names, names is self.no_ack) for label, names in self._other_rows(acks_requested)),
        )
        return {label: names for label, names, always in all_rows if names or always}

    def to_ranges(self, acks_requested: bool) -> str:
        """Format the rows that have names, with the names folded into ranges. "ok" stands for answered and done."""
        rows = self.range_rows(acks_requested)
        width = max([3, *(len(str(len(names))) for names in rows.values())])
        return "".join(
            f"{label:{RANGES_LABEL_WIDTH}}  {len(names):{width}}  {printable(fold(names))}\n"
            for label, names in rows.items()
        )

    def range_rows(self, acks_requested: bool) -> dict[str, list[str]]:
        """Return the names in each row of `to_ranges`, by its label."""
        all_rows = (("ok", self.answered + self.done), *self._other_rows(acks_requested))
        return {label: names for label, names in all_rows if names}

    def _other_rows(self, acks_requested: bool) -> tuple[tuple[str, list[str] | None], ...]:
        """Return the label and the names of each row whose members are not known to have succeeded."""
        not_asked = set(self.not_asked)
        return (
            ("failed", self.failed),
            ("no result", self.no_result),
            ("no handler", self.no_handler),
            ("unsupported", self.unsupported),
            ("unknown", self.unknown),
            ("no ack" if acks_requested else "no reply", self.no_ack),
            ("not alive", self.not_alive),
            ("not back", [str(entry["node"]) for entry in self.not_back if entry["node"] not in not_asked]),
            ("not asked", self.not_asked),
        )

    def to_json(self) -> dict[str, object]:
        """Return the lists under the JSON keys that docs/json.md describes. Keys may be added, but never removed."""
        return {
            "acked": self.acked,
            "answered": self.answered,
            "done": self.done,
            "failed": self.failed,
            "no_result": self.no_result,
            "no_handler": self.no_handler,
            "unsupported": self.unsupported,
            "unknown": self.unknown,
            "not_alive": self.not_alive,
            "not_asked": self.not_asked,
            "not_back": self.not_back,
            "silent": self.no_ack,
        }


class Targets:
    """The members that --node and --tag select, according to the member list before the query is sent.

    gossipd reports the silent members at the end of a query, but not if it restarts in the meantime, and Serf's agent
    never does. gossipctl therefore works out the targets itself. All lists hold names:

    * `alive`: the selected members that are alive.
    * `not_alive`: the other selected members, and the `unknown_names`.
    * `unlisted`: those of `not_alive` that are unknown, or have not been seen since the daemon started.
    * `expected_back`: the selected members that are not alive, except those that left long ago.
    * `unknown_names`: the values of --node that name no member.
    * `filtered_out`: the values of --node that --tag excludes.

    `member_names` is the set of all members, selected or not.
    `filter_error` is "" unless gossipctl cannot evaluate a --tag expression, in which case no member is selected.
    """

    def __init__(self, client: Client, nodes: list[str], tags: dict[str, str]) -> None:
        members = client.members(unlisted=True)
        self.member_names = {member.name for member in members}
        if named := set(nodes):
            members = [member for member in members if member.name in named]
        self.unknown_names = sorted(set(nodes) - {member.name for member in members})
        self.filter_error = ""
        if tags:
            members, self.filter_error = _filter_by_tags(members, tags)
        self.filtered_out = sorted(set(nodes) - {*self.unknown_names, *(member.name for member in members)})
        self.alive = sorted(member.name for member in members if member.status == "alive")
        absent = [member for member in members if member.status != "alive"]
        self.not_alive = [member.name for member in absent] + self.unknown_names
        self.unlisted = [member.name for member in absent if member.incarnation == 0] + self.unknown_names
        self.expected_back = [member.name for member in absent if not _left_long_ago(member)]


def _left_long_ago(member: Member) -> bool:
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
