"""What all ways of showing a query's answers have in common."""

from __future__ import annotations

import sys
from collections.abc import Iterable, Iterator, Mapping

from gossipd.base.text import printable
from gossipd.client.blocking import Answer
from gossipd.client.operations.arrivals import Arrival, Omission, Receiver
from gossipd.client.operations.outputs import FAILURES_MAX_S, HELD_BYTES_MAX, KEPT_BYTES_MAX, MIB
from gossipd.client.operations.query_sender import QuerySender
from gossipd.client.operations.query_summary import QuerySummary
from gossipd.client.operations.targets import Targets
from gossipd.ctl.commands.query.output.summary_text import format_with_ranges
from gossipd.ctl.text.names import names_in_sentence
from gossipd.ctl.text.output import Exit, warn, warn_verbatim
from gossipd.ctl.text.stdout import is_output_lost

PIECE_CHARACTERS = 1 << 13  # how much of an output is escaped and indented at a time


class View(Receiver):
    """Shows the answers of one command, over all its batches."""

    can_finish_early = True  # whether the members that are not back may follow the summary, in a row of their own

    def __init__(self) -> None:
        self.more_keys: dict[str, object] = {}  # what a command adds to the summary in JSON
        self._incomplete: dict[str, list[str]] = {}  # the members whose output is incomplete, by the reason

    def expect(self, targets: Targets) -> None:
        """Prepare for the answers of these members."""

    def start(self, sender: QuerySender) -> None:
        """Prepare for the queries of `sender`, the first of which is about to be sent."""

    def wants_outputs(self) -> bool:
        """Return False if long outputs need not be fetched any more, because they cannot be shown."""
        return not is_output_lost()

    def receive(self, arrival: Arrival) -> None:
        self.add(arrival)
        if arrival.omission:
            self._incomplete.setdefault(describe_omission(arrival), []).append(arrival.answer.node)

    def add(self, arrival: Arrival) -> None:
        """Show or keep an answer whose output has been fetched, as far as that is possible."""
        raise NotImplementedError

    def flush(self, summary: QuerySummary) -> None:
        """Show what has been kept so far, because this machine may shut down before `finish`."""

    def format_rows(self, rows: Mapping[str, list[str]]) -> str:
        """Format rows of the summary."""
        return format_with_ranges(rows, has_shown_failures=False)

    def finish(self, summary: QuerySummary, duration_ms: float) -> None:
        """Print what has been kept, and the summary."""
        raise NotImplementedError

    def exit_status(self) -> int:
        """Return the status with which the command fails because outputs were not stored, or else Exit.OK."""
        return Exit.OK

    def explain_incomplete_outputs(self) -> None:
        """Warn of the outputs whose beginning is missing."""
        for reason, names in self._incomplete.items():
            warn_verbatim(printable(f"output of {names_in_sentence(names)} is incomplete: {reason}"))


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
    if not summary.unknown or summary.answered or summary.done or summary.interruption:
        return
    if summary.no_handler and not (summary.failed or summary.no_result):
        replied = " that replied" if summary.no_ack or summary.unsupported or summary.not_asked else ""
        warn(
            f"no gossipd member{replied} has a handler for this query; "
            "the members listed as unknown run Serf, which does not report whether it has one"
        )
    else:
        warn("no answer: the members listed as unknown have no handler for this query, or it failed (see their logs)")


def clause(names: list[str], singular: str, plural: str) -> str:
    """Return the names, followed by what is said about one member or about several: "web1, web2 have no handler"."""
    return f"{names_in_sentence(names)} {singular if len(names) == 1 else plural}"


def describe_omission(arrival: Arrival) -> str:
    """Return why the beginning of an output is missing, or "" if there is no `omission`."""
    if not arrival.omission:
        return ""
    return {
        Omission.TOO_LONG: f"a member keeps only the last {KEPT_BYTES_MAX // MIB} MiB of an output",
        Omission.CUT_BY_MEMBER: "the member kept only the end, because it held too many other outputs",
        Omission.NO_ROOM: (
            f"this format holds at most {HELD_BYTES_MAX // MIB} MiB of output in all; use --output-dir or -o jsonl"
        ),
        Omission.FETCH_FAILED: f"cannot fetch it: {arrival.fetch_error}",
        Omission.GAVE_UP: f"it was not fetched, because {FAILURES_MAX_S:.0f} s had been spent on fetches that failed",
        Omission.INTERRUPTED: "the command was interrupted before it was fetched",
    }[arrival.omission]


def describe_failure(answer: Answer) -> str:
    """Describe how a member's handler failed, such as "status 1"."""
    status = answer.status or 0
    if answer.timed_out:
        return "timed out"
    return f"signal {-status}" if status < 0 else f"status {status}"


def describe_left_out(answer: Answer) -> str:
    return f"[{answer.left_out} bytes left out]"
