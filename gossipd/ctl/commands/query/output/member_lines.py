"""Shows the outputs of many members on a terminal: beside each name if there is room, and otherwise below it."""

from __future__ import annotations

from collections.abc import Collection, Iterator

from gossipd.base.text import display_width, printable
from gossipd.client.operations.targets import Targets
from gossipd.ctl.commands.query.views import printable_pieces
from gossipd.ctl.text.output import BOLD, RED, colored, colors_wanted
from gossipd.ctl.text.short_names import shorten_names
from gossipd.ctl.text.terminal import terminal_size

FEW_MEMBERS_MAX = 5  # up to so many members, a terminal shows what a pipe gets,
FEW_NAMES_WIDTH_MAX = 40  # if the list of their names is no wider than this
NAME_SHARE = 3  # a name that takes more than a third of the width loses its domain
GAP = "  "  # between a name and its output, and before each line of a longer output
MEASURED_CHARACTERS_MAX = 1000  # a longer output does not fit on a line of any terminal


def lines_for(targets: Targets) -> MemberLines | None:
    """Return the layout for the targets, or None if they are few and have short names, or if there is no terminal."""
    size = terminal_size()
    names = targets.member_names if targets.filter_error else targets.alive
    if size is None or (len(names) <= FEW_MEMBERS_MAX and display_width(", ".join(names)) <= FEW_NAMES_WIDTH_MAX):
        return None
    return MemberLines(names, targets.member_names, size[0])


class MemberLines:
    """Formats the outputs of the `selected` members. Their short names are distinct among all `member_names`."""

    def __init__(self, selected: Collection[str], member_names: Collection[str], columns: int) -> None:
        self.columns = columns
        share = columns // NAME_SHARE
        self._short_names = shorten_names(map(printable, member_names), share)
        widths = (display_width(self._short_name(member)) for member in selected)
        self._name_width = max((width for width in widths if width <= share), default=0)  # longer names stick out

    def _short_name(self, member: str) -> str:
        return self._short_names.get(printable(member), printable(member))

    def format(self, member: str, notes: list[str], output: str, has_failed: bool) -> Iterator[str]:
        """Yield a member's name, the `notes` in brackets, and its whole output: beside them, or else below them."""
        name = self._short_name(member)
        padding = " " * (self._name_width - display_width(name)) + GAP
        room = self.columns - display_width(name + padding)
        heading = " ".join(f"[{note}]" for note in notes or ([] if output else ["no output"]))
        before_output = f"{heading} " if heading and output else heading
        output_width = display_width(printable(output[:MEASURED_CHARACTERS_MAX].expandtabs()))
        is_below = bool(output) and ("\n" in output or len(before_output) + output_width > room)
        if colors_wanted() and (has_failed or is_below):
            name = colored(name, RED if has_failed else BOLD)
        yield name
        if heading:
            yield padding + heading if len(heading) <= room else f"\n{GAP}{heading}"
        if is_below:
            yield "\n" + GAP
        elif output:
            yield " " if heading else padding
        yield from printable_pieces(output, GAP)
        yield "\n"
