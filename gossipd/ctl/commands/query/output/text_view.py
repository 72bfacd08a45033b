"""`-o text`, the default of `gossipctl query`: prints each acknowledgement, response and result as it arrives."""

from __future__ import annotations

from collections.abc import Iterator

from gossipd.base.text import printable
from gossipd.client.blocking import Answer
from gossipd.client.operations.arrivals import Arrival
from gossipd.client.operations.query_summary import QuerySummary
from gossipd.client.operations.targets import Targets
from gossipd.ctl.commands.query.output.member_lines import MemberLines, lines_for
from gossipd.ctl.commands.query.output.summary_text import Rows, format_briefly, format_with_names, text_rows
from gossipd.ctl.commands.query.views import (
    View,
    describe_failure,
    describe_left_out,
    explain_unknown,
    printable_pieces,
    write_pieces,
)
from gossipd.ctl.text.progress import Progress
from gossipd.ctl.text.redrawn_lines import output_text


class TextView(View):
    """On a terminal, unless the members are few, this view prints no acknowledgements, and each name once."""

    def __init__(self, progress: Progress, acks_requested: bool) -> None:
        super().__init__()
        self._progress = progress
        self._acks_requested = acks_requested
        self._fetched: set[str] = set()  # the members whose long output has been shown as an answer
        self._lines: MemberLines | None = None  # the layout for many members on a terminal
        self._shown: set[str] = set()  # the members that have appeared in that layout

    def expect(self, targets: Targets) -> None:
        self._lines = lines_for(targets)

    def add(self, arrival: Arrival) -> None:
        answer = arrival.answer
        if answer.whole and not arrival.is_response:
            self._fetched.add(answer.node)
        if self._lines is None:
            self._progress.print(_answer_text(answer))
            return
        output = output_text(answer.payload)
        notes = [f"failed, {describe_failure(answer)} after {answer.duration_s or 0.0:.1f} s"] if answer.failed else []
        notes += [f"{answer.left_out} bytes left out"] if answer.left_out else []
        if not answer.ack and (output or notes or answer.node not in self._shown):
            self._shown.add(answer.node)
            self._progress.print(self._lines.format(answer.node, notes, output, answer.failed))

    def format_rows(self, rows: Rows) -> str:
        if self._lines is None:
            return format_with_names(rows)
        return format_briefly(rows, self._lines.columns, has_shown_failures=True)

    def finish(self, summary: QuerySummary, duration_ms: float) -> None:
        rows = text_rows(summary, self._acks_requested, self._fetched)
        if self._lines:
            rows.pop("acked", None)  # the other rows say what has become of those members
        write_pieces(["\n" if self._shown or self._lines is None else "", self.format_rows(rows)])
        explain_unknown(summary)


def _answer_text(answer: Answer) -> Iterator[str]:
    """Format an acknowledgement, response or result, with further payload lines indented under the first."""
    name = printable(answer.node)
    if answer.ack:
        yield f"ack     {name}\n"
        return
    if answer.whole:
        label = "answer"
    elif answer.failed:
        label = "failed"
    else:
        label = "done"
    text = output_text(answer.payload)
    if answer.left_out:
        text = f"{describe_left_out(answer)}\n{text}"
    first_line = text.partition("\n")[0]
    first = "".join(printable_pieces(first_line, margin=""))
    if answer.failed:
        first = f"{describe_failure(answer)} after {answer.duration_s or 0.0:.1f} s: {first}".removesuffix(": ")
    yield f"{label:6}  {name}  {first}".rstrip()
    yield from printable_pieces(text[len(first_line) :], margin=" " * (len(name) + 10))
    yield "\n"
