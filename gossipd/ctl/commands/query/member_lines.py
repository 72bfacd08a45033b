"""Shows the outputs of many members on a terminal: one line for each, with a name that leaves room for the output."""

from __future__ import annotations

from gossipd.ctl.commands.query.summary import QuerySummary, Targets
from gossipd.ctl.commands.query.terminal_summary import format_summary
from gossipd.ctl.commands.query.views import (
    Arrival,
    TextView,
    describe_failure,
    explain_unknown,
    printable_pieces,
    write_pieces,
)
from gossipd.ctl.text.names import PLAIN_WIDTH_MAX
from gossipd.ctl.text.output import BOLD, RED, colored, colors_wanted
from gossipd.ctl.text.progress import Progress
from gossipd.ctl.text.short_names import NameShortener, whole_where_fitting
from gossipd.ctl.text.terminal import terminal_size
from gossipd.text import display_width, printable, to_text

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Iterator

FEW_MEMBERS_MAX = 5  # up to so many members with short names, a terminal shows what a pipe gets
NAME_SHARE = 3  # a name that takes more than a third of the width loses its domain,
AMPLE_OUTPUT_WIDTH = 64  # unless it leaves so many columns for the output
GAP = "  "  # between a name and its output, and before each line of a longer output
SPARE_COLUMNS = 4  # later outputs may be a little longer than the first, which decides how short the names are
MEASURED_CHARACTERS_MAX = 1000  # a longer output does not fit on a line of any terminal


class TerminalTextView(TextView):
    """Like TextView, but unless the members are few, it prints no acknowledgements, and each name once."""

    def __init__(self, progress: Progress, acks_requested: bool) -> None:
        super().__init__(progress, acks_requested)
        self._lines: MemberLines | None = None
        self._shown: set[str] = set()

    def expect(self, targets: Targets) -> None:
        self._lines = lines_for(targets)

    def add(self, arrival: Arrival) -> None:
        answer = arrival.answer
        if self._lines is None:
            super().add(arrival)
            return
        output = to_text(answer.payload or b"").removesuffix("\n")
        notes = [f"failed, {describe_failure(answer)} after {answer.duration_s or 0.0:.1f} s"] if answer.failed else []
        notes += [f"{answer.left_out} bytes left out"] if answer.left_out else []
        if answer.ack or (answer.node in self._shown and not output and not notes):
            return
        if answer.whole and not arrival.is_response:
            self._fetched.add(answer.node)
        self._shown.add(answer.node)
        self._lines.make_room([output], SPARE_COLUMNS)
        self._progress.print(self._lines.format(answer.node, notes, output, answer.failed))

    def finish(self, summary: QuerySummary, duration_ms: float) -> None:
        if self._lines is None:
            super().finish(summary, duration_ms)
            return
        rows = summary.text_rows(self._acks_requested, self._fetched)
        rows.pop("acked", None)  # the other rows say what has become of those members
        text = format_summary(rows, self._lines.columns, ["failed"], unlisted=summary.unlisted)
        write_pieces(["\n" if self._shown else "", text])
        explain_unknown(summary)


def lines_for(targets: Targets) -> MemberLines | None:
    """Return the layout for the targets, or None if they are few and have short names, or if there is no terminal."""
    size = terminal_size()
    names = targets.member_names if targets.filter_error else targets.alive
    if size is None or (len(names) <= FEW_MEMBERS_MAX and display_width(", ".join(names)) <= PLAIN_WIDTH_MAX):
        return None
    return MemberLines(names, targets.member_names, size[0])


class MemberLines:
    """Formats the outputs of the `selected` members. Their short names are distinct among all `member_names`."""

    def __init__(self, selected: Collection[str], member_names: Collection[str], columns: int) -> None:
        self._selected = [printable(name) for name in selected]
        self._member_names = member_names
        self.columns = columns
        self._short_names: dict[str, str] | None = None
        self._name_width = 0
        self._gap = GAP

    def make_room(self, outputs: Iterable[str], spare: int = 0) -> None:
        """Shorten the names so that those `outputs` that are single lines fit beside them, with `spare` columns left.

        Only the first call has an effect, because a member's name must not change in the middle of a column.
        """
        if self._short_names is not None:
            return
        lines = [text for text in outputs if len(text) <= MEASURED_CHARACTERS_MAX and "\n" not in text]
        rooms = [self.columns - len(GAP) - display_width(printable(text.expandtabs())) for text in lines]
        room = min((room for room in rooms if room > 0), default=self.columns) - spare
        share = max(self.columns // NAME_SHARE, self.columns - len(GAP) - AMPLE_OUTPUT_WIDTH)
        width = min(share, room)
        short_names = {name: name for name in self._selected}
        if self._column_width(short_names, width) > width:
            shortener = NameShortener(map(printable, self._member_names))
            short_names = shortener.without_domains()
            if self._column_width(short_names, width) > room:
                short_names = self._cut_hosts(shortener, width, max(rooms, default=self.columns) + spare + 1)
        self._name_width = self._column_width(short_names, width)
        narrow = [one for name in self._selected if (one := display_width(short_names.get(name, name))) <= share]
        if 2 * len(narrow) >= len(self._selected):  # the others stick out, rather than take the room of all lines
            self._name_width = min(self._name_width, max(narrow, default=0))
        self._short_names = whole_where_fitting(short_names, min(self._name_width, room))
        if room < self._name_width:  # one more column may keep lines from wrapping
            self._gap = " "

    def _cut_hosts(self, shortener: NameShortener, width: int, useful_width: int) -> dict[str, str]:
        """Return names of about `width`. Lines wrap anyway beside more than `useful_width`, so such hosts are kept."""
        shorter = shortener.without_domains(width)
        taken = set(shorter.values())
        for name, end in shortener.ends(width).items():
            if end not in taken and display_width(shorter[name]) > max(width, display_width(end)):
                shorter[name] = end
        if self._column_width(shorter, width) <= useful_width:
            return shorter
        hosts = shortener.without_domains()
        taken = set(hosts.values())
        return hosts | {
            name: one for name, one in shorter.items() if one not in taken and display_width(one) <= useful_width
        }

    def _column_width(self, short_names: dict[str, str], width: int) -> int:
        """Return the width of the column of names. A few that are wider than `width` do not count, and stick out."""
        widths = sorted(display_width(short_names.get(name, name)) for name in self._selected) or [0]
        usual = widths[len(widths) * 9 // 10]
        return max(one for one in widths if one <= max(width, usual + len(GAP)))

    def format(self, member: str, notes: list[str], output: str, has_failed: bool) -> Iterator[str]:
        """Yield a member's name, the `notes` in brackets, and its whole output: beside them, or else below them."""
        assert self._short_names is not None
        name = self._short_names.get(printable(member), printable(member))
        heading = " ".join(f"[{note}]" for note in notes or ([] if output else ["no output"]))
        room = self.columns - display_width(name) - len(self._gap)
        is_below = "\n" in output
        if not is_below:
            output_width = display_width(printable(output[:MEASURED_CHARACTERS_MAX].expandtabs()))
            needed = len(heading) + bool(heading and output) + output_width
            # An output that would wrap beside the name takes no more rows below it, where it stays in one piece.
            is_below = bool(output) and needed > room and len(GAP) + output_width <= self.columns
        if is_below:
            needed = len(heading)
        padding = " " * min(self._name_width - display_width(name), room - needed if needed <= room else room)
        if colors_wanted() and (has_failed or is_below):
            name = colored(name, RED if has_failed else BOLD)
        if not heading:
            yield name if is_below else f"{name}{padding}{self._gap}"
        elif len(heading) > room:
            yield f"{name}\n{GAP}{heading}"
        else:
            yield f"{name}{padding if needed <= room else ''}{self._gap}{heading}"
        if is_below:
            yield "\n" + GAP
        elif heading and output:
            yield " "
        yield from printable_pieces(output, GAP)
        yield "\n"
