"""`gossipctl rtt`: estimates the round-trip time between two members from their network coordinates."""

from __future__ import annotations

from gossipd.base.text import printable
from gossipd.client.daemon_state import DaemonState
from gossipd.ctl.cli.arguments import Arguments
from gossipd.ctl.connection import connect
from gossipd.ctl.member_names import reject_range, suggest_members
from gossipd.ctl.text.output import CommandFailed, Exit, show
from gossipd.ctl.text.terminal import terminal_size
from gossipd.ctl.text.wrapping import fill_lines


def run(arguments: Arguments) -> int:
    """Show the estimate and return the exit status. With a single name, the other member is this node."""
    names = list(arguments.words)
    coordinates = []
    with connect(arguments) as client:
        if len(names) == 1:
            names.append(DaemonState(client.stats()).name)
        for name in names:
            coordinate = client.coordinate(name)
            if coordinate is None:
                known = [member.name for member in client.members()]
                reject_range(name, known, arguments)
                suggestion = "" if name in known else suggest_members([name], known)
                error = f"no coordinate for {name!r}: unknown member, or not measured yet"
                raise CommandFailed(Exit.NO_MATCH, error + suggestion)
            coordinates.append(coordinate)
    rtt_ms = coordinates[0].rtt_s(coordinates[1]) * 1000
    show(arguments, {"nodes": names, "rtt_ms": round(rtt_ms, 6)}, _format_estimate(names, rtt_ms))
    return Exit.OK


def _format_estimate(names: list[str], rtt_ms: float) -> str:
    """Format the estimate as one line. If that is too wide for the terminal, it is broken between its parts."""
    parts = [printable(names[0]), f"<-> {printable(names[1])}:", f"{rtt_ms:.3f} ms"]
    size = terminal_size()
    return "".join(f"{line}\n" for line in (fill_lines(parts, size[0], "") if size else [" ".join(parts)]))
