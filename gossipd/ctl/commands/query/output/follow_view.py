"""`exec --follow`: prints each line of output after its member's name, while the command runs."""

from __future__ import annotations

import sys
from codecs import getincrementaldecoder
from collections import defaultdict
from itertools import chain
from threading import Lock
from time import monotonic

from gossipd.base.text import printable
from gossipd.client.operations.arrivals import Arrival, Omission
from gossipd.client.operations.follow import Follower
from gossipd.client.operations.query_sender import QuerySender
from gossipd.client.operations.query_summary import QuerySummary
from gossipd.client.operations.targets import Targets
from gossipd.ctl.commands.query.output.member_lines import NAME_SHARE
from gossipd.ctl.commands.query.output.summary_text import range_rows
from gossipd.ctl.commands.query.views import View, clause, describe_failure, printable_pieces, write_pieces
from gossipd.ctl.text.names import names_in_sentence
from gossipd.ctl.text.progress import Progress
from gossipd.ctl.text.redrawn_lines import compact, flatten, flatten_unfinished
from gossipd.ctl.text.short_names import shorten_names
from gossipd.ctl.text.terminal import terminal_size
from gossipd.model.commands.live_output import CANNOT_FOLLOW, Piece

HELD_CHARACTERS_MAX = 1 << 15  # an unfinished line that is longer than this, without what is overwritten, is printed
HELD_S = 1.5  # on a terminal, so is one that has waited this long, such as "Building... "
OVERLAP_BYTES = 64  # how much of a result is compared with what has been received


class _Lines:
    """Joins the pieces of one output into lines. Each method returns those that are due, with their newlines."""

    def __init__(self) -> None:
        self.has_gap = False
        self.held_since = 0.0
        self._offset = 0
        self._last_bytes = b""
        self._held = ""
        self._shown: str | None = None  # if the line was printed early, what that has covered of `_held`
        self._decoder = getincrementaldecoder("utf-8")("surrogateescape")

    def add(self, piece: Piece) -> str:
        text = ""
        if piece.offset > self._offset:
            text = f"{self.end()}[{piece.offset - self._offset} bytes left out]\n"
            self.has_gap = True
            self._offset = piece.offset
        if data := piece.data[self._offset - piece.offset :]:
            self._offset += len(data)
            self._last_bytes = data[-OVERLAP_BYTES:]
            text += self._split(self._decoder.decode(data))
        if len(self._held) > HELD_CHARACTERS_MAX:
            self._held = compact(self._held)
        return text + self._break_line() if len(self._held) > HELD_CHARACTERS_MAX else text

    def _split(self, text: str) -> str:
        lines, newline, rest = (self._held + text).rpartition("\n")
        if newline or not self._held:
            self.held_since = monotonic()
        self._held = rest
        lines = flatten(lines + newline)
        if newline and self._shown is not None:
            lines = lines.removeprefix(f"{self._shown}\n")
            self._shown = None
        return lines

    def add_result(self, result: Piece) -> str:
        """Take the output in the member's result, which is an error message instead if the script's end is unknown."""
        known = max(self._offset - result.offset, 0)
        overlap = min(known, len(self._last_bytes))
        if overlap and result.data[known - overlap : known] != self._last_bytes[-overlap:]:
            return self.end() + self.add(Piece(self._offset, result.data)) + self.end()
        return self.add(result) + self.end()

    def release(self) -> str:
        """Return the unfinished line. One that is being redrawn is kept, and returned again when it has changed."""
        if "\r" not in self._held:
            return self._break_line()
        self.held_since = monotonic()
        return self._show(flatten_unfinished(self._held))

    def _break_line(self) -> str:
        """Return the unfinished line, and let its rest begin a new one."""
        if not self._held:
            return ""
        text = self._show(flatten(self._held))
        self._held = self._shown = ""
        return text

    def _show(self, line: str) -> str:
        if not line or line == self._shown:
            return ""
        self._shown = line
        return f"{line}\n"

    def end(self) -> str:
        """Return the unfinished line, including an unfinished character."""
        self._held += self._decoder.decode(b"", final=True)
        return self._break_line()


class FollowView(View):
    """Prints what a `Follower` finds, and then the rest of each output from its member's result."""

    def __init__(self, progress: Progress) -> None:
        super().__init__()
        self._progress = progress
        self._follower: Follower | None = None
        self._lock = Lock()
        self._short_names: dict[str, str] = {}
        self._lines: defaultdict[str, _Lines] = defaultdict(_Lines)
        self._ended: set[str] = set()
        self._has_printed = False
        self._is_finished = False

    def expect(self, targets: Targets) -> None:
        if size := terminal_size():
            self._short_names = shorten_names(map(printable, targets.member_names), size[0] // NAME_SHARE)

    def start(self, sender: QuerySender) -> None:
        self._follower = Follower(sender, self)
        self._follower.start()

    def add_piece(self, node: str, piece: Piece) -> None:
        with self._lock:
            if self._is_finished or node in self._ended:
                return
            lines = self._lines[node]
            self._print(node, lines.add(piece))
            if sys.stdout.isatty() and monotonic() - lines.held_since > HELD_S:
                self._print(node, lines.release())

    def cannot_follow(self, nodes: list[str], reason: str) -> None:
        if reason == CANNOT_FOLLOW:
            self._progress.warn(
                f"{clause(nodes, 'has', 'have')} a handler without signers, and can be neither "
                "followed nor cancelled; the output comes when the command ends"
            )
        else:
            self._progress.warn(f"cannot follow {names_in_sentence(nodes)} at the moment: {reason}")

    def add(self, arrival: Arrival) -> None:
        answer = arrival.answer
        if answer.ack:
            return
        with self._lock:
            self._ended.add(answer.node)
            lines = self._lines.pop(answer.node, None) or _Lines()
            self._print(answer.node, lines.add_result(Piece(answer.left_out, answer.payload or b"")))
            if answer.failed:
                self._print(answer.node, f"[failed, {describe_failure(answer)}]\n")
        # What the result lacks may have been printed already.
        arrival.omission = (arrival.omission or Omission.TOO_LONG) if lines.has_gap else ""

    def finish(self, summary: QuerySummary, duration_ms: float) -> None:
        if self._follower:
            self._follower.stop()
        with self._lock:
            self._is_finished = True
            for node, lines in self._lines.items():
                self._print(node, lines.end())
        rows = self.format_rows(range_rows(summary, acks_requested=True))
        write_pieces(["\n" if self._has_printed else "", rows])

    def _print(self, node: str, text: str) -> None:
        if text:
            self._has_printed = True
            prefix = f"{self._short_names.get(printable(node), printable(node))}: "
            self._progress.print(chain([prefix], printable_pieces(text[:-1], prefix), ["\n"]))
