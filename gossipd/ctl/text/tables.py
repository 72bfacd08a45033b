"""Formats tables with aligned columns. On a terminal they fit its width, and elsewhere they are complete."""

from __future__ import annotations

from gossipd.ctl.cli.arguments import Arguments, options_of
from gossipd.ctl.text.output import BOLD, COLORS, DIM, colored, colors_wanted, wrap_lines
from gossipd.ctl.text.terminal import terminal_size
from gossipd.text import display_width

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from gossipd.ctl.text.table_columns import Column

GAP = "  "  # separates the columns
NUMBER_DIGITS = 20  # numbers of up to so many digits are sorted by their value
PROMPT_ROWS = 1  # the rows of a screen that the shell's next prompt takes

# The roles of columns, which decide how they give way on a narrow terminal.
KEEP = "keep"  # is cut only if nothing else helps
NAMES = "names"  # the names of members, which lose what they share
TEXT = "text"  # loses its end
REASON = "reason"  # says what is wrong, so names and addresses give way first
PATH = "path"  # loses its start
WHOLE = "whole"  # is shown whole or not at all, like an address
MINOR = "minor"  # the same, but is hidden sooner

_DIGITS = "0123456789"
_SAFE_IN_SHELL = frozenset("abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-_=.,:/@+")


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
    columns = [
        column_for(role, heading[index], [row[index] for row in rows], member_names) for index, role in enumerate(roles)
    ]
    text, losses = fitted_table(columns, size[0], color_column)
    return text + footer + note_on_cuts(losses, size[0], arguments)


def table_width(heading: list[str], rows: list[list[str]]) -> int:
    """Return the number of terminal columns that the complete table takes."""
    return sum(_widths([heading, *rows])) + len(GAP) * (len(heading) - 1)


def _widths(lines: list[list[str]]) -> list[int]:
    return [max(map(display_width, column)) for column in zip(*lines, strict=True)]


def align(heading: list[str], rows: list[list[str]], color_column: int | None = None) -> str:
    """Format a table as `table` does, but whatever the width of the terminal."""
    lines = [heading, *rows]
    widths = _widths(lines)
    use_color = colors_wanted()
    text = []
    for number, line in enumerate(lines):
        cells = [cell + " " * (widths[i] - display_width(cell)) for i, cell in enumerate(line[:-1])] + line[-1:]
        if use_color and number == 0:
            cells = [colored(cell, BOLD) for cell in cells]
        elif use_color and color_column is not None and line[color_column] in COLORS:
            state = line[color_column]
            cells[color_column] = colored(state, COLORS[state]) + cells[color_column].removeprefix(state)
        text.append(GAP.join(cells).rstrip() + "\n")
    return "".join(text)


def column_for(role: str, heading: str, cells: list[str], member_names: Iterable[str] = ()) -> Column:
    """Return the column for a role."""
    from gossipd.ctl.text.table_columns import Column, NameColumn, ReasonColumn, Stage, TextColumn, WholeColumn

    if role == KEEP:
        return Column(heading, cells)
    if role == NAMES:
        return NameColumn(heading, cells, member_names)
    if role == REASON:
        from gossipd.ctl.text.reasons import gist_of

        return ReasonColumn(heading, cells, [gist_of(cell) for cell in cells])
    if role in (TEXT, PATH):
        return TextColumn(heading, cells, keep_end=role == PATH)
    return WholeColumn(heading, cells, Stage.MINOR_COLUMNS if role == MINOR else Stage.WHOLE_COLUMNS)


def fitted_table(columns: list[Column], width: int, color_column: int | None) -> tuple[str, str]:
    """Return the table that fits `width`, and a phrase that says what it lacks, or "" if it is complete."""
    from gossipd.ctl.text.table_columns import fit_columns

    shown = fit_columns(columns, width, len(GAP))
    cut = [column.heading for column, cells in shown.items() if cells != column.cells]
    hidden = [column.heading for column in columns if column not in shown and any(column.cells)]
    losses = "; ".join(_clause(headings, state) for headings, state in ((cut, "cut"), (hidden, "hidden")) if headings)
    colored_at = next(
        (at for at, column in enumerate(shown) if color_column is not None and column is columns[color_column]), None
    )
    rows = [list(row) for row in zip(*shown.values(), strict=True)]
    return align([column.heading for column in shown], rows, colored_at), losses


def _clause(headings: list[str], state: str) -> str:
    *others, last = headings
    return f"{', '.join(others)} and {last} are {state}" if others else f"{last} is {state}"


def note_on_cuts(losses: str, width: int, arguments: Arguments | None, without: Sequence[str] = ()) -> str:
    """Return the lines that name the `losses` and say how to see everything, or "" if there are none.

    The command in them leaves out the options with the keys in `without`.
    """
    if not losses:
        return ""
    command = command_line(arguments, without) if arguments else ""
    if command and display_width(f"{command} | cat") <= width:
        advice = f"run: {command} | cat"
    else:
        advice = "add '| cat' to the command"
    lines = wrap_lines(f"{losses}; to see all, {advice}", width)
    return "".join(f"{colored(line, DIM) if colors_wanted() else line}\n" for line in lines)


def fill_lines(items: list[str], width: int, first: str, separator: str = " ") -> list[str]:
    """Fill lines with whole items, after `first` and aligned below it. The terminal wraps an item that is too long."""
    lines = [first + items[0]]
    for item in items[1:]:
        if display_width(lines[-1] + separator + item) <= width:
            lines[-1] += separator + item
        else:
            lines.append(" " * (len(first) if len(first) + display_width(item) <= width else 0) + item)
    return lines


def command_line(arguments: Arguments, without: Sequence[str] = ()) -> str:
    """Return the command line for a shell, or "" if it has a secret or cannot be shown as it is."""
    if arguments.text("rpc_auth"):
        return ""
    options = {option.key: option for option in options_of(arguments.command).values()}
    words = []
    for key, value in arguments.values.items():
        if key in without or key not in options:
            continue
        name = options[key].names[0]
        if isinstance(value, bool):
            words.append(name)
            continue
        for text in value if isinstance(value, list) else [value]:
            words += [f"{name}={text}"] if text.startswith("-") else [name, text]
    if any(word.startswith("-") for word in arguments.words):
        words = [*words, "--", *arguments.words]
    else:
        words = [*arguments.words, *words]
    line = " ".join(["gossipctl", arguments.name, *map(_quote, words)])
    return line if line.isprintable() else ""


def _quote(word: str) -> str:
    """Quote a word for a shell. `shlex` would import `re`."""
    if word and _SAFE_IN_SHELL.issuperset(word):
        return word
    return "'" + word.replace("'", "'\\''") + "'"


def is_taller_than_screen(rows: int) -> bool:
    """Return True if standard output is a terminal from which the heading of a table with so many rows scrolls."""
    size = terminal_size()
    return size is not None and 1 + rows + PROMPT_ROWS > size[1]


def count_states(subject: str, states: list[str], order: Sequence[str]) -> str:
    """Return a line such as "300 members: 268 alive, 32 failed". States that are not in `order` come last."""
    counts = [f"{states.count(state)} {state}" for state in dict.fromkeys([*order, *states]) if state in states]
    return f"{subject}: {', '.join(counts)}"


def natural_order(name: str) -> tuple[str, str]:
    """Return a key that sorts names alphabetically, except that web9 comes before web10.

    Unlike `ranges.name_order`, it keeps names with a common start together if they end with random identifiers.
    """
    pieces = []
    digits = ""
    for character in (*name, ""):  # the empty string ends a final number
        if character and character in _DIGITS:
            digits += character
        elif digits:
            pieces.append(digits.zfill(NUMBER_DIGITS) + character)
            digits = ""
        else:
            pieces.append(character)
    return "".join(pieces), name
