"""`-o fold`: prints each different output once, under the names of the members that sent it."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from gossipd.base.text import display_width, printable, to_bytes, to_text
from gossipd.client.blocking import Answer
from gossipd.client.operations.arrivals import Arrival
from gossipd.client.operations.query_summary import QuerySummary
from gossipd.client.operations.targets import Targets
from gossipd.ctl.commands.query.output.member_lines import MemberLines, lines_for
from gossipd.ctl.commands.query.output.summary_text import ALL_NAMES, format_briefly, format_with_ranges, range_rows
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
from gossipd.ctl.text.redrawn_lines import flatten, output_text
from gossipd.model.ranges import fold, name_order

MARGIN = "  "
HEADING_LINES_MAX = 3  # on a terminal, how many lines the names above an output may fill, unless it is a failure

_Key = tuple[str, bytes | str, int, bool]


class _Group:
    """The members whose handlers ended in the same way, and whose outputs look the same. `answer` is the first."""

    def __init__(self, answer: Answer) -> None:
        self.answer = answer
        self.failure = describe_failure(answer) if answer.failed else ""
        self.output = answer.payload or b""
        self.shown = self.output
        if b"\r" in self.output:  # a result that has grown, because its tabs became spaces, is not kept in memory
            self.shown = min(to_bytes(flatten(to_text(self.output))), self.output, key=len)
        self.has_crlf = b"\r\n" in self.output  # between copies of a file, this difference matters
        self.names: set[str] = set()

    def key(self) -> _Key:
        """Return a value that is equal for the answers that belong together."""
        if self.answer.reference:
            # The output was not fetched. Its hash identifies it, whereas the length of its end varies with the name.
            return self.failure, self.answer.reference, self.answer.left_out + len(self.output), False
        return self.failure, self.shown, self.answer.left_out, self.has_crlf

    def may_differ(self) -> bool:
        """Return True if the members are not known to agree in the part of the output that is left out."""
        compared_bytes = self.answer.kept_bytes or len(self.output)
        return len(self.names) > 1 and self.answer.left_out + len(self.output) > compared_bytes

    def text(self) -> str:
        return output_text(self.shown)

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
        self._groups: dict[_Key, _Group] = {}
        self._has_printed = False
        self._lines: MemberLines | None = None  # the layout for many members on a terminal

    def expect(self, targets: Targets) -> None:
        self._lines = lines_for(targets)

    def add(self, arrival: Arrival) -> None:
        if not arrival.answer.ack:
            group = _Group(arrival.answer)
            self._groups.setdefault(group.key(), group).names.add(arrival.answer.node)

    def flush(self, summary: QuerySummary) -> None:
        for group in sorted(self._groups.values(), key=_Group.order):
            write_pieces(self._format(group))
            self._has_printed = True
        self._groups.clear()

    def format_rows(self, rows: Mapping[str, list[str]]) -> str:
        if self._lines:
            return format_briefly(rows, self._lines.columns, has_shown_failures=True)
        return format_with_ranges(rows, has_shown_failures=True)

    def finish(self, summary: QuerySummary, duration_ms: float) -> None:
        self.flush(summary)
        write_pieces(["\n" if self._has_printed else "", self.format_rows(range_rows(summary, self._acks_requested))])
        explain_unknown(summary)

    def _format(self, group: _Group) -> Iterator[str]:
        remarks = self._remarks(group)
        if self._lines and len(group.names) == 1 and not group.answer.left_out and not remarks:
            notes = [f"failed, {group.failure}"] if group.failure else []
            yield from self._lines.format(group.answer.node, notes, group.text(), bool(group.failure))
            return
        for line in self._heading(group):
            yield (colored(line, RED if group.failure else BOLD) if colors_wanted() else line) + "\n"
        if group.answer.left_out:
            caveat = " (they may differ from member to member)" if group.may_differ() else ""
            yield f"{MARGIN}{describe_left_out(group.answer)}{caveat}\n"
        if not group.shown:
            return
        yield MARGIN
        yield from printable_pieces(group.text(), MARGIN)
        yield "\n"
        for remark in remarks:
            yield f"{MARGIN}[{remark}]\n"

    def _remarks(self, group: _Group) -> list[str]:
        """Return what tells a group from others that would look the same."""

        def exists(shown: bytes, has_crlf: bool) -> bool:
            return (group.failure, shown, group.answer.left_out, has_crlf) in self._groups

        remarks = []
        if group.has_crlf and exists(group.shown, has_crlf=False):
            remarks.append("CRLF line endings")
        if not group.shown.endswith(b"\n") and any(exists(group.shown + b"\n", each) for each in (False, True)):
            remarks.append("no final newline")
        return remarks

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
