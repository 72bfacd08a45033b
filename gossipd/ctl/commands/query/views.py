"""What all ways of showing a query's answers have in common, and the default one: lines of text."""

from __future__ import annotations

import sys

from gossipd.client.blocking import Answer
from gossipd.ctl.commands.query.summary import QuerySummary, Targets
from gossipd.ctl.text.output import warn
from gossipd.ctl.text.progress import Progress
from gossipd.ctl.text.stdout import is_output_lost
from gossipd.ctl.text.terminal import terminal_size
from gossipd.text import display_width, printable, to_text

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Iterator, Mapping

PIECE_CHARACTERS = 1 << 13  # how much of an output is escaped and indented at a time
INTERRUPTED = "the command was interrupted before it was fetched"  # a value of `left_out_why`


class Arrival:
    """An acknowledgement, response or result on its way to a view.

    `after_ms` is the time of its arrival, which does not include the fetch of a long output. `left_out_why` is the
    reason for `answer.left_out`, or "" if nothing is left out. `is_response` is True for a complete response that has
    needed no fetch.
    """

    __slots__ = ("answer", "after_ms", "is_response", "left_out_why")

    def __init__(self, answer: Answer, after_ms: float) -> None:
        self.answer = answer
        self.after_ms = after_ms
        self.is_response = answer.whole
        self.left_out_why = ""


class View:
    """Shows the answers of one command, over all its batches. Its methods are called by one thread at a time."""

    holds_outputs = False  # whether it keeps the outputs in memory until the end
    folds_outputs = False  # whether equal outputs count once towards the limit on those
    failed = False  # whether it could not store an output

    def expect(self, targets: Targets) -> None:
        """Prepare for the answers of these members."""

    def wants_outputs(self) -> bool:
        """Return False if long outputs need not be fetched any more, because they cannot be shown."""
        return not is_output_lost()

    def add(self, arrival: Arrival) -> None:
        """Show or keep an answer whose output has been fetched, as far as that is possible."""
        raise NotImplementedError

    def finish(self, summary: QuerySummary, duration_ms: float) -> None:
        """Print what has been kept, and the summary."""
        raise NotImplementedError


class TextView(View):
    """Prints each acknowledgement, response and result as it arrives."""

    def __init__(self, progress: Progress, acks_requested: bool) -> None:
        self._progress = progress
        self._acks_requested = acks_requested
        self._fetched: set[str] = set()  # the members whose long output has been shown as an answer

    def add(self, arrival: Arrival) -> None:
        if arrival.answer.whole and not arrival.is_response:
            self._fetched.add(arrival.answer.node)
        self._progress.print(_answer_text(arrival.answer))

    def finish(self, summary: QuerySummary, duration_ms: float) -> None:
        text = summary.to_text(self._acks_requested, self._fetched)
        rows = summary.text_rows(self._acks_requested, self._fetched)
        write_pieces(["\n", fit_summary(text, rows, ["failed"], summary.unlisted)])
        explain_unknown(summary)


def fit_summary(
    text: str, rows: Mapping[str, list[str] | None], shown: Collection[str], unlisted: Collection[str]
) -> str:
    """Return the summary `text`, or on a terminal that it does not fit, the result of `format_summary`."""
    size = terminal_size()
    if size is None or all(display_width(line) <= size[0] for line in text.splitlines()):
        return text
    from gossipd.ctl.commands.query.terminal_summary import format_summary

    return format_summary(rows, size[0], shown, unlisted=unlisted)


def write_pieces(pieces: Iterable[str]) -> None:
    """Write text to standard output without joining it, and flush it so that it precedes any warning."""
    for piece in pieces:
        sys.stdout.write(piece)
    sys.stdout.flush()


def printable_pieces(text: str, margin: str) -> Iterator[str]:
    """Yield `text` in printable pieces, with its tabs and newlines, and with `margin` after each newline.

    Escapes and margins can make a long output a hundred times as large, so the result is never built as a whole.
    """
    for start in range(0, len(text), PIECE_CHARACTERS):
        piece = text[start : start + PIECE_CHARACTERS]
        if not piece.replace("\n", "").replace("\t", "").isprintable():
            piece = piece.translate({ord(character): printable(character) for character in set(piece) - {"\n", "\t"}})
        yield piece.replace("\n", "\n" + margin)


def explain_unknown(summary: QuerySummary) -> None:
    """Warn if no member is known to have succeeded, and some do not report their results."""
    if not summary.unknown or summary.answered or summary.done:
        return
    if summary.no_handler and not (summary.failed or summary.no_result):
        replied = " that replied" if summary.no_ack or summary.unsupported or summary.not_asked else ""
        warn(
            f"no gossipd member{replied} has a handler for this query; "
            "the members listed as unknown run Serf, which does not report whether it has one"
        )
    else:
        warn("no answer: the members listed as unknown have no handler for this query, or it failed (see their logs)")


def describe_failure(answer: Answer) -> str:
    """Describe how a member's handler failed, such as "status 1"."""
    status = answer.status or 0
    if answer.timed_out:
        return "timed out"
    return f"signal {-status}" if status < 0 else f"status {status}"


def describe_left_out(answer: Answer) -> str:
    return f"[{answer.left_out} bytes left out]"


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
    text = to_text(answer.payload or b"").removesuffix("\n")
    if answer.left_out:
        text = f"{describe_left_out(answer)}\n{text}"
    first_line = text.partition("\n")[0]
    first = "".join(printable_pieces(first_line, margin=""))
    if answer.failed:
        first = f"{describe_failure(answer)} after {answer.duration_s or 0.0:.1f} s: {first}".removesuffix(": ")
    yield f"{label:6}  {name}  {first}".rstrip()
    yield from printable_pieces(text[len(first_line) :], margin=" " * (len(name) + 10))
    yield "\n"
