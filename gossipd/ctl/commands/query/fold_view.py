"""`-o fold`: prints each different output once, under the names of the members that sent it."""

from __future__ import annotations

from gossipd.client.blocking import Answer
from gossipd.ctl.commands.query.summary import QuerySummary
from gossipd.ctl.commands.query.views import (
    Arrival,
    View,
    describe_failure,
    describe_left_out,
    explain_unknown,
    printable_pieces,
    write_pieces,
)
from gossipd.ctl.output import BOLD, RED, colored, colors_wanted, printable
from gossipd.ctl.ranges import fold, name_order
from gossipd.text import to_text

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Iterator

MARGIN = "  "


class _Group:
    """The members whose handlers ended in the same way, with the same output. `answer` is that of the first."""

    def __init__(self, answer: Answer) -> None:
        self.answer = answer
        self.failure = describe_failure(answer) if answer.failed else ""
        self.output = answer.payload or b""
        self.names: set[str] = set()

    def key(self) -> tuple[str, bytes | str, int]:
        """Return a value that is equal for the answers that belong together."""
        if self.answer.reference:
            # The output was not fetched. Its hash identifies it, whereas the length of its end varies with the name.
            return self.failure, self.answer.reference, self.answer.left_out + len(self.output)
        return self.failure, self.output, self.answer.left_out

    def may_differ(self) -> bool:
        """Return True if the members are not known to agree in the part of the output that is left out."""
        compared_bytes = self.answer.kept_bytes or len(self.output)
        return len(self.names) > 1 and self.answer.left_out + len(self.output) > compared_bytes

    def order(self) -> tuple[object, ...]:
        """Return a key that sorts successes first, then larger groups, then by name."""
        return bool(self.failure), -len(self.names), min(map(name_order, self.names))


class FoldView(View):
    """Groups the answers, and prints the groups at the end."""

    holds_outputs = True
    folds_outputs = True

    def __init__(self, acks_requested: bool) -> None:
        self._acks_requested = acks_requested
        self._groups: dict[tuple[str, bytes | str, int], _Group] = {}

    def add(self, arrival: Arrival) -> None:
        if not arrival.answer.ack:
            group = _Group(arrival.answer)
            self._groups.setdefault(group.key(), group).names.add(arrival.answer.node)

    def finish(self, summary: QuerySummary, duration_ms: float) -> None:
        for group in sorted(self._groups.values(), key=_Group.order):
            write_pieces(self._format(group))
        rows = summary.to_ranges(self._acks_requested)
        write_pieces(["\n" + rows if self._groups else rows])
        explain_unknown(summary)

    def _format(self, group: _Group) -> Iterator[str]:
        heading = f"{printable(fold(group.names))} ({len(group.names)})"
        if group.failure:
            heading += f" failed, {group.failure}"
        yield (colored(heading, RED if group.failure else BOLD) if colors_wanted() else heading) + "\n"
        if group.answer.left_out:
            caveat = " (they may differ from member to member)" if group.may_differ() else ""
            yield f"{MARGIN}{describe_left_out(group.answer)}{caveat}\n"
        if not group.output:
            return
        yield MARGIN
        yield from printable_pieces(to_text(group.output).removesuffix("\n"), MARGIN)
        yield "\n"
        has_twin = (group.failure, group.output + b"\n", group.answer.left_out) in self._groups
        if has_twin and not group.output.endswith(b"\n"):  # the two groups would look the same
            yield f"{MARGIN}[no final newline]\n"
