"""Formats tables and the notes below them. On a terminal they fit its width, and elsewhere they are complete."""

from __future__ import annotations

from gossipd.base.text import display_width
from gossipd.ctl.cli.arguments import Arguments
from gossipd.ctl.text.columns import KEEP, TEXT, align, table_width
from gossipd.ctl.text.output import DIM, colored, colors_wanted
from gossipd.ctl.text.table_fitting import fit_table
from gossipd.ctl.text.terminal import PROMPT_ROWS, terminal_size
from gossipd.ctl.text.wrapping import wrap

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence


def table(
    heading: list[str],
    rows: list[list[str]],
    color_column: int | None = None,
    *,
    roles: Sequence[str] = (),
    arguments: Arguments | None = None,
    footer: str = "",
    member_names: Iterable[str] = (),
) -> str:
    """Format a table for standard output, with aligned columns two spaces apart. The cells must be printable.

    On a terminal the heading is bold, the states in `color_column` are colored, and each row takes one line. `roles`
    has one role for each column; by default, only the last one is TEXT. The lines of `footer` follow the rows. If
    anything is cut, a last line says so, and repeats the command line in `arguments` with `| cat`. A name in a NAMES
    column keeps what tells it from the printable `member_names`, even from those that have no row.
    """
    size = terminal_size()
    if size is None or table_width(heading, rows) <= size[0]:
        return align(heading, rows, color_column) + footer
    roles = roles or [*[KEEP] * (len(heading) - 1), TEXT]
    text, losses = fit_table(heading, rows, roles, size[0], color_column, member_names)
    return text + footer + note_on_cuts(losses, size[0], arguments)


def note_on_cuts(losses: str, width: int, arguments: Arguments | None, without: Sequence[str] = ()) -> str:
    """Return the lines that name the `losses` and say how to see everything, or "" if there are none.

    The command in them leaves out the options with the keys in `without`.
    """
    if not losses:
        return ""
    from gossipd.ctl.cli.quoting import command_line

    command = command_line(arguments, without) if arguments else ""
    if command and display_width(f"{command} | cat") <= width:
        lines = wrap(f"{losses}; to see all, run:", width, command=f"{command} | cat")
    else:
        lines = wrap(f"{losses}; to see all, add '| cat' to the command", width)
    return "".join(f"{colored(line, DIM) if colors_wanted() else line}\n" for line in lines)


def is_taller_than_screen(rows: int) -> bool:
    """Return True if standard output is a terminal from which the heading of a table with so many rows scrolls."""
    size = terminal_size()
    return size is not None and 1 + rows + PROMPT_ROWS > size[1]


def count_states(subject: str, states: list[str], order: Sequence[str]) -> str:
    """Return a line such as "300 members: 268 alive, 32 failed". States that are not in `order` come last."""
    counts = [f"{states.count(state)} {state}" for state in dict.fromkeys([*order, *states]) if state in states]
    return f"{subject}: {', '.join(counts)}"
