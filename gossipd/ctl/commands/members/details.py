"""Shows one member in detail: all its fields, the reason for its state, and its recent events."""

from __future__ import annotations

from time import time

from gossipd.base.text import display_width, format_age, printable
from gossipd.client.blocking import Member
from gossipd.ctl.cli.arguments import Arguments
from gossipd.ctl.connection import is_local_daemon
from gossipd.ctl.text.columns import GAP, align, table_width
from gossipd.ctl.text.output import COLORS, colored, colors_wanted, fit_prose
from gossipd.ctl.text.terminal import terminal_size
from gossipd.ctl.text.wrapping import fill_lines, wrap

RECENT_CHANGES_MAX = 10  # how many of the member's events are read from the journal


def format_fields(heading: list[str], row: list[str], member: Member, width: int) -> str:
    """Format one member completely: as a table if that fits, or else with lines of its own for each field."""
    if table_width(heading, [row]) <= width:
        return align(heading, [row], heading.index("STATUS"))
    indent = " " * max(map(len, heading)) + GAP
    lines = []
    for title, cell in zip(heading, row, strict=True):
        first = title.ljust(len(indent))
        if title == "TAGS" and member.tags:
            tags = [printable(f"{key}={member.tags[key]}") for key in sorted(member.tags)]
            lines += fill_lines(tags, width, first, GAP)
        elif title == "STATUS" and cell in COLORS and colors_wanted():
            lines.append(first + colored(cell, COLORS[cell]))
        elif title == "REASON":
            lines += wrap(cell, width, indent, first)
        elif display_width(first + cell) > width:
            lines += [title, cell]  # on a line of its own, it is more likely to fit, and can be copied in one piece
        else:
            lines.append(first + cell)
    return "".join(f"{line.rstrip()}\n" for line in lines)


def format_details(member: Member, arguments: Arguments) -> str:
    """Format the reason for a member's state and, if the daemon is local, its recent events from the journal."""
    duration = "" if member.since is None else f" for {format_age(time() - member.since, member.may_be_older)}"
    text = fit_prose(f"\n{member.shown_status}{duration}: {printable(member.reason or 'no reason known')}\n")
    if not is_local_daemon(arguments):
        return text
    from gossipd.ctl.event_lines import change_line, history_lines, journal_change
    from gossipd.ctl.journal import daemon_match, read_events

    changes = read_events("--quiet", f"--lines={RECENT_CHANGES_MAX}", daemon_match(arguments), member=member.name)
    size = terminal_size()
    try:
        history = "".join(
            history_lines(journal_change(*change), size[0]) if size else change_line(*change) for change in changes
        )
    except (FileNotFoundError, ValueError):
        return text
    return f"{text}\n{history}" if history else text
