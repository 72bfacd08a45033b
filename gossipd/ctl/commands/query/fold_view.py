"""`-o fold`: prints each different output once, under the names of the members that sent it."""

from __future__ import annotations

from gossipd.client.blocking import Answer
from gossipd.client.operations.arrivals import Arrival
from gossipd.client.operations.query_summary import QuerySummary
from gossipd.client.operations.targets import Targets
from gossipd.ctl.commands.query.member_lines import MemberLines, lines_for
from gossipd.ctl.commands.query.summary_text import ALL_NAMES, format_briefly, format_with_ranges, range_rows
from gossipd.ctl.commands.query.views import (
    View,
    describe_failure,
    describe_left_out,
    explain_unknown,
    printable_pieces,
    write_pieces,
)
from gossipd.ctl.text.names import names_in_lines
from gossipd.ctl.text.output import BOLD, RED, colored, colors_wanted
from gossipd.model.ranges import fold, name_order
from gossipd.text import display_width, printable, to_text

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Iterator

MARGIN = "  "
HEADING_LINES_MAX = 3  # on a terminal, how many lines the names above an output may fill, unless it is a failure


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

    def text(self) -> str:
        return to_text(self.output).removesuffix("\n")

    def order(self) -> tuple[object, ...]:
        """Return a key that sorts successes first, then larger groups, then by name."""
        return bool(self.failure), -len(self.names), min(map(name_order, self.names))


class FoldView(View):
    """Groups the answers, and prints the groups at the end."""

    holds_outputs = True
    folds_outputs = True

    def __init__(self, acks_requested: bool) -> None:
        super().__init__()
        self._acks_requested = acks_requested
        self._groups: dict[tuple[str, bytes | str, int], _Group] = {}
        self._lines: MemberLines | None = None  # the layout for many members on a terminal

    def expect(self, targets: Targets) -> None:
        self._lines = lines_for(targets)

    def add(self, arrival: Arrival) -> None:
        if not arrival.answer.ack:
            group = _Group(arrival.answer)
            self._groups.setdefault(group.key(), group).names.add(arrival.answer.node)

    def finish(self, summary: QuerySummary, duration_ms: float) -> None:
        groups = sorted(self._groups.values(), key=_Group.order)
        for group in groups:
            write_pieces(self._format(group))
        rows = range_rows(summary, self._acks_requested)
        if self._lines:
            text = format_briefly(rows, self._lines.columns, has_shown_failures=True)
        else:
            text = format_with_ranges(rows, has_shown_failures=True)
        write_pieces(["\n" + text if groups else text])
        explain_unknown(summary)

    def _format(self, group: _Group) -> Iterator[str]:
        has_twin = (group.failure, group.output + b"\n", group.answer.left_out) in self._groups
        needs_remark = has_twin and not group.output.endswith(b"\n")  # the two groups would look the same
        if self._lines and len(group.names) == 1 and not group.answer.left_out and not needs_remark:
            notes = [f"failed, {group.failure}"] if group.failure else []
            yield from self._lines.format(group.answer.node, notes, group.text(), bool(group.failure))
            return
        for line in self._heading(group):
            yield (colored(line, RED if group.failure else BOLD) if colors_wanted() else line) + "\n"
        if group.answer.left_out:
            caveat = " (they may differ from member to member)" if group.may_differ() else ""
            yield f"{MARGIN}{describe_left_out(group.answer)}{caveat}\n"
        if not group.output:
            return
        yield MARGIN
        yield from printable_pieces(group.text(), MARGIN)
        yield "\n"
        if needs_remark:
            yield f"{MARGIN}[no final newline]\n"

    def _heading(self, group: _Group) -> list[str]:
        """Return the lines with the names of a group, their number, and how they have failed."""
        end = f"({len(group.names)}) failed, {group.failure}" if group.failure else f"({len(group.names)})"
        if self._lines is None:
            return [f"{printable(fold(group.names))} {end}"]
        lines_max = None if group.failure else HEADING_LINES_MAX
        lines, _ = names_in_lines(group.names, self._lines.columns, lines_max, remark=f"; {ALL_NAMES}")
        if display_width(f"{lines[-1]} {end}") > self._lines.columns:
            return [*lines, end]
        return [*lines[:-1], f"{lines[-1]} {end}"]
